//! Warnings: the parts of an accepted request that the server has changed or ignored.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use tokio::time::Instant;
use tracing::warn;

use crate::lock::lock;

/// Minimum time between two lines in the log about the same field.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A difference between a request and its effect. See [`Builder::on_warning`](crate::Builder::on_warning).
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Warning {
    /// The field of the request, such as `maxAttempts`. In a request with several tasks, a path may precede it.
    pub field: String,
    /// What the server has done instead, and why.
    pub detail: String,
}

impl Warning {
    /// Returns the warnings in the body of a response.
    pub(crate) fn all_in(body: &[u8]) -> Vec<Warning> {
        #[derive(Deserialize)]
        struct Body {
            warnings: Vec<Warning>,
        }
        // Few responses have warnings, and a search costs less than parsing.
        let text = str::from_utf8(body).ok().filter(|text| text.contains("\"warnings\""));
        text.and_then(|text| serde_json::from_str(text).ok()).map_or(Vec::new(), |Body { warnings }| warnings)
    }

    /// Parses the form `FIELD: DETAIL` that streams use.
    pub(crate) fn of_text(text: &str) -> Warning {
        let (field, detail) = text.split_once(": ").unwrap_or(("", text));
        Warning { field: field.into(), detail: detail.into() }
    }
}

/// The function that receives the warnings of a client.
#[derive(Clone)]
pub(crate) struct OnWarning(pub(crate) Arc<dyn Fn(&Warning) + Send + Sync>);

impl OnWarning {
    /// Returns a function that logs warnings, each field once in [`LOG_INTERVAL`].
    pub(crate) fn log() -> OnWarning {
        let logged = Mutex::new(BTreeMap::<String, Instant>::new());
        OnWarning(Arc::new(move |Warning { field, detail }| {
            let name = field.rsplit('.').next().unwrap_or_default();
            let mut logged = lock(&logged);
            logged.retain(|_, at| at.elapsed() < LOG_INTERVAL);
            if !logged.contains_key(name) {
                logged.insert(name.into(), Instant::now());
                warn!(name: "client.request_adjusted", field, detail, "the server has changed a request");
            }
        }))
    }
}

impl fmt::Debug for OnWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnWarning")
    }
}
