//! An issuer of JSON Web Tokens: verifies its tokens with its current keys, and finds their rights.

use std::fmt;
use std::time::{Instant, SystemTime};

use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use url::Url;

use crate::jwt::{Expected, InvalidToken, Token};
use crate::key_cache::{KeyCache, KeysAway};
use crate::key_server::{KeyServer, is_readable};
use crate::mapping::Mapping;
use crate::principal::{Accepted, Rules};

/// Time for which a verified token is remembered, in seconds.
const REMEMBERED: u64 = 60;

/// An issuer of tokens, with its current keys.
pub struct Issuer {
    pub(crate) expected: Expected,
    pub(crate) mapping: Mapping,
    pub(crate) rules: Rules,
    pub(crate) server: KeyServer,
    pub(crate) cache: KeyCache,
}

impl Issuer {
    /// The claim `iss` of its tokens.
    pub fn name(&self) -> &str {
        &self.expected.issuer
    }

    /// Applies `read` to the rights of a valid token.
    pub(crate) fn accept<T>(&self, token: &str, read: impl Fn(&Accepted) -> T) -> Result<T, InvalidToken> {
        let keys = self.cache.keys().ok_or(InvalidToken::NoKeys)?;
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |now| now.as_secs());
        let digest = Sha256::digest(token.as_bytes()).into();
        if let Some(known) = keys.recall(&digest, now, &read) {
            return Ok(known);
        }
        let token = Token::read(token)?;
        let until = token.verify(&self.expected, &keys.keys, now)?;
        let accepted = self.rights_of(&token.claims);
        let result = read(&accepted);
        keys.remember(digest, accepted, until.min(now + REMEMBERED));
        Ok(result)
    }

    fn rights_of(&self, claims: &Map<String, Value>) -> Accepted {
        match self.mapping.apply(claims, self.rules.default_tenant.as_deref()) {
            Ok(claims) => Accepted::of(&claims, &self.rules),
            Err(refusal) => Accepted { principal: Err(refusal), as_worker: None },
        }
    }

    /// Waits for newer keys if the current ones do not verify a token of this issuer.
    pub(crate) async fn await_key(&self, token: &str) -> Result<(), KeysAway> {
        let lacks_key = || self.accept(token, |_| ()).is_err_and(|invalid| invalid.depends_on_keys());
        self.cache.settle(Sha256::digest(token.as_bytes()).into(), lacks_key).await
    }

    /// Fetches the keys whenever they are due, calls `on_fetched` after each fetch, and never returns.
    pub(crate) async fn follow_keys(&self, on_fetched: impl Fn()) {
        loop {
            let begun = Instant::now();
            self.cache.on_fetched(self.name(), self.server.fetch().await, begun);
            on_fetched();
            self.cache.until_due(begun).await;
        }
    }

    /// The text of the alarm while the key server is away.
    pub(crate) fn alarm(&self) -> Option<String> {
        self.cache.alarm(self.name())
    }

    /// Whether the keys pass another machine without encryption.
    pub fn is_readable(&self) -> bool {
        is_readable(self.url())
    }

    /// Whether tokens without an expiry time are accepted.
    pub fn is_endless(&self) -> bool {
        !self.expected.needs_expiry
    }

    /// The URL of the key set, or of the discovery document that names it.
    pub fn url(&self) -> &Url {
        self.server.location.url()
    }
}

impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Issuer { expected, mapping, rules, server, cache: _ } = self;
        f.debug_struct("Issuer")
            .field("expected", expected)
            .field("mapping", mapping)
            .field("rules", rules)
            .field("server", server)
            .finish_non_exhaustive()
    }
}
