//! Fetches the key sets of all issuers, apart from requests: a slow key server delays only those that need its keys.

use std::sync::Arc;

use futures_util::future::join_all;

use crate::authenticator::AuthSettings;
use crate::issuer::Issuer;

/// Keeps the key sets up to date.
pub struct KeyFetcher {
    issuers: Vec<Arc<Issuer>>,
}

impl KeyFetcher {
    /// Returns `None` if the settings have no issuer.
    pub fn new(settings: &AuthSettings) -> Option<KeyFetcher> {
        let issuers: Vec<_> = settings.issuers().cloned().collect();
        (!issuers.is_empty()).then_some(KeyFetcher { issuers })
    }

    /// Fetches each set whenever it is due, and never returns. After each fetch, `set_alarm` receives a text if a key
    /// server is away.
    pub async fn run(&self, set_alarm: impl Fn(Option<String>)) {
        let on_fetched = || {
            let texts: Vec<String> = self.issuers.iter().filter_map(|issuer| issuer.alarm()).collect();
            set_alarm((!texts.is_empty()).then(|| texts.join("; ")));
        };
        join_all(self.issuers.iter().map(|issuer| issuer.follow_keys(&on_fetched))).await;
    }
}
