//! An issuer of JSON Web Tokens: verifies its tokens with its current keys, and finds their rights.

use std::fmt;
use std::time::{Instant, SystemTime};

use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use url::Url;

use crate::accepted::{Accepted, Rules};
use crate::discovery::Document;
use crate::issuer_client::{IssuerClient, IssuerConnection};
use crate::jwt::{CARRIES, Expected, InvalidToken, Token};
use crate::key_cache::{KeyCache, KeysAway, TokenDigest};
use crate::mapping::Mapping;
use crate::user_info::{Question, UserInfo};

/// Time for which a verified token is remembered, in seconds.
const REMEMBERED: u64 = 60;

/// An issuer of tokens, with its current keys.
pub struct Issuer {
    pub(crate) expected: Expected,
    pub(crate) mapping: Mapping,
    pub(crate) rules: Rules,
    pub(crate) client: IssuerClient,
    pub(crate) cache: KeyCache,
    /// `None`: only the claims of a token count.
    pub(crate) user_info: Option<UserInfo>,
}

impl Issuer {
    /// The claim `iss` of its tokens.
    pub fn name(&self) -> &str {
        &self.expected.issuer
    }

    /// Applies `read` to the rights of a valid token.
    pub(crate) fn accept<T>(&self, token: &str, read: impl Fn(&Accepted) -> T) -> Result<T, InvalidToken> {
        let keys = self.cache.keys().ok_or(InvalidToken::NoKeys)?;
        let (digest, now) = (digest_of(token), now());
        if let Some(known) = keys.recall(&digest, now, &read) {
            return Ok(known);
        }
        let mut token = Token::read(token)?;
        let until = token.verify(&self.expected, &keys.keys, now)?;
        self.add_user_info(&mut token, &digest, now)?;
        let accepted = self.mapping.accept(&token.claims, Some(until), &self.rules);
        let result = read(&accepted);
        keys.remember(digest, accepted, until.min(now + REMEMBERED));
        Ok(result)
    }

    fn add_user_info(&self, token: &mut Token<'_>, digest: &TokenDigest, now: u64) -> Result<(), InvalidToken> {
        match (token.access_token, &self.user_info) {
            (None, _) => Ok(()),
            (Some(_), Some(user_info)) => user_info.add_to(&mut token.claims, digest, now),
            (Some(_), None) => Err(InvalidToken::Other("it carries an access token, which requires userInfo".into())),
        }
    }

    /// Fetches what a token of this issuer lacks: newer keys if the current ones do not verify it, and its UserInfo.
    ///
    /// # Errors
    /// The issuer has not delivered it. The text is for the holder of the token.
    pub(crate) async fn fetch_for(&self, token: &str) -> Result<(), String> {
        let lacks_key = || self.accept(token, |_| ()).is_err_and(|invalid| invalid.depends_on_keys());
        self.cache.settle(digest_of(token), lacks_key).await.map_err(|KeysAway| {
            "the server cannot fetch the keys of the token's issuer; retry later. The alarm keys-away has the reason"
        })?;
        let fetched = self.fetch_user_info(token).await;
        fetched.map_err(|why| format!("the server cannot read the UserInfo of the token's issuer; retry later: {why}"))
    }

    /// Only a verified token causes a call.
    async fn fetch_user_info(&self, token: &str) -> Result<(), String> {
        let (Some(user_info), Some(keys), Ok(read)) = (&self.user_info, self.cache.keys(), Token::read(token)) else {
            return Ok(());
        };
        let (Some(access_token), Ok(until)) = (read.access_token, read.verify(&self.expected, &keys.keys, now()))
        else {
            return Ok(());
        };
        let is_access_token = token.split_once(CARRIES).is_some_and(|(own, _)| own == access_token);
        let question =
            Question { digest: digest_of(token), claims: &read.claims, access_token, is_access_token, until };
        user_info.fetch(&self.client, &question, now()).await
    }

    /// Fetches the keys whenever they are due, calls `on_fetched` after each fetch, and never returns.
    pub(crate) async fn follow_keys(&self, on_fetched: impl Fn()) {
        loop {
            let begun = Instant::now();
            self.cache.on_fetched(self.name(), self.client.fetch_keys().await, begun);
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
        self.client.is_readable(self.url())
    }

    /// The URL of the key set, or of the discovery document that names it.
    pub fn url(&self) -> &Url {
        self.client.keys_url()
    }

    /// Whether rules decide on the rights of its tokens. Otherwise every valid token has rights.
    pub fn has_rules(&self) -> bool {
        self.mapping.has_rules()
    }

    /// Whether it accepts tokens for this audience.
    pub fn has_audience(&self, audience: &str) -> bool {
        self.expected.audiences.iter().any(|known| known == audience)
    }

    /// Reads the discovery document, and returns it with a connection for calls to its endpoints.
    ///
    /// # Errors
    /// The reason why there is no valid document.
    pub async fn discover(&self) -> Result<(IssuerConnection, Document), String> {
        self.client.discover().await
    }

    /// The token with which any node can continue a single sign-on: `token`, which carries `access_token` if the issuer
    /// has claims at its UserInfo endpoint. `None`: it has, and there is no access token.
    pub fn session_token(&self, token: &str, access_token: Option<&str>) -> Option<String> {
        if self.user_info.is_none() {
            return Some(token.into());
        }
        let carried = access_token.filter(|access_token| !access_token.is_empty())?;
        Some(format!("{token}{CARRIES}{}", if carried == token { "" } else { carried }))
    }

    /// The claims of a token, with those that this node has read from UserInfo. For display: nothing is verified.
    pub fn claims_of(&self, token: &str) -> Map<String, Value> {
        let Ok(mut read) = Token::read(token) else { return Map::new() };
        // Without UserInfo, the token's own claims remain.
        let _ = self.add_user_info(&mut read, &digest_of(token), now());
        read.claims
    }
}

fn digest_of(token: &str) -> TokenDigest {
    Sha256::digest(token.as_bytes()).into()
}

/// Seconds since 1970.
fn now() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |now| now.as_secs())
}

impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Issuer { expected, mapping, rules, client, cache: _, user_info } = self;
        f.debug_struct("Issuer")
            .field("expected", expected)
            .field("mapping", mapping)
            .field("rules", rules)
            .field("client", client)
            .field("user_info", &user_info.is_some())
            .finish_non_exhaustive()
    }
}
