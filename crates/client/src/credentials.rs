//! The token of a client: a fixed text, or a function or a file whose token changes.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use data_encoding::BASE64;
use hyper::header::HeaderValue;
use tracing::warn;

use crate::error::Error;
use crate::lock::lock;

type TokenFunction = dyn Fn() -> Result<String, String> + Send + Sync;

/// Where a client gets its token.
#[derive(Clone)]
pub(crate) enum TokenSource {
    Fixed(String),
    Function(Arc<TokenFunction>),
}

/// The header `Authorization` of a client.
pub(crate) struct Credentials {
    source: TokenSource,
    /// The user of HTTP basic authentication.
    user: Option<String>,
    /// The latest valid header. It serves while the source fails.
    latest: Mutex<HeaderValue>,
}

impl Credentials {
    /// Fails if the source has no valid token now.
    pub(crate) fn new(source: TokenSource, user: Option<String>) -> Result<Credentials, Error> {
        let latest = Mutex::new(source.header(user.as_deref())?);
        Ok(Credentials { source, user, latest })
    }

    pub(crate) fn is_renewable(&self) -> bool {
        matches!(self.source, TokenSource::Function(_))
    }

    /// Returns the header for a request that is sent now.
    pub(crate) fn header(&self) -> HeaderValue {
        if self.is_renewable() {
            match self.source.header(self.user.as_deref()) {
                Ok(header) => *lock(&self.latest) = header,
                Err(error) => warn!(name: "client.token_failed", %error, "the client keeps its previous token"),
            }
        }
        lock(&self.latest).clone()
    }
}

impl TokenSource {
    pub(crate) fn file(path: PathBuf) -> TokenSource {
        TokenSource::Function(Arc::new(move || match std::fs::read_to_string(&path) {
            // A file is empty for a moment while it is rewritten.
            Ok(token) if token.trim().is_empty() => Err(format!("{} is empty", path.display())),
            Ok(token) => Ok(token.trim_start_matches('\u{feff}').to_owned()),
            Err(why) => Err(format!("{}: {why}", path.display())),
        }))
    }

    fn header(&self, user: Option<&str>) -> Result<HeaderValue, Error> {
        let token = match self {
            TokenSource::Fixed(token) => token.clone(),
            TokenSource::Function(get) => get().map_err(|why| Error::unusable("cannot get a token", why))?,
        };
        let token = token.trim();
        let text = match user {
            None => format!("Bearer {token}"),
            Some(user) => format!("Basic {}", BASE64.encode(format!("{user}:{token}").as_bytes())),
        };
        let mut value = HeaderValue::try_from(text).map_err(|why| Error::unusable("invalid token", why))?;
        value.set_sensitive(true);
        Ok(value)
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSource")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_token_serves_while_the_source_fails() {
        let tokens =
            Mutex::new(vec![Ok("third\n".into()), Err("away".into()), Ok("second".into()), Ok("first".into())]);
        let source = TokenSource::Function(Arc::new(move || lock(&tokens).pop().expect("there are enough")));
        let credentials = Credentials::new(source, None).expect("there is a first token");
        assert_eq!([(); 3].map(|()| credentials.header()), ["Bearer second", "Bearer second", "Bearer third"]);
    }
}
