//! The token of a client: a fixed text, or a function or a file whose token changes.
//!
//! A function can choose the token, and so the tenant, by its caller. So no request gets its result for another one.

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
    /// The first header, which a fixed token keeps.
    first: HeaderValue,
}

impl Credentials {
    /// Fails if the source has no valid token now.
    pub(crate) fn new(source: TokenSource, user: Option<String>) -> Result<Credentials, Error> {
        let first = source.header(user.as_deref())?;
        Ok(Credentials { source, user, first })
    }

    pub(crate) fn is_renewable(&self) -> bool {
        matches!(self.source, TokenSource::Function(_))
    }

    /// The header of a token that never changes.
    pub(crate) fn fixed(&self) -> Option<&HeaderValue> {
        (!self.is_renewable()).then_some(&self.first)
    }

    /// Returns the header for a request that is sent now.
    pub(crate) fn header(&self) -> Result<HeaderValue, Error> {
        self.fixed().cloned().map_or_else(|| self.source.header(self.user.as_deref()), Ok)
    }
}

impl TokenSource {
    /// The token of a file is the same for all callers, so the previous one serves while the file is rewritten.
    pub(crate) fn file(path: PathBuf) -> TokenSource {
        let previous = Mutex::new(None);
        TokenSource::Function(Arc::new(move || {
            let error = match std::fs::read_to_string(&path) {
                Ok(token) if token.trim().is_empty() => format!("{} is empty", path.display()),
                Ok(token) => {
                    return Ok(lock(&previous).insert(token.trim_start_matches('\u{feff}').to_owned()).clone());
                }
                Err(why) => format!("{}: {why}", path.display()),
            };
            let token = lock(&previous).clone().ok_or_else(|| error.clone())?;
            warn!(name: "client.token_failed", %error, "the client keeps its previous token");
            Ok(token)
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
    fn the_previous_token_serves_while_the_file_is_empty() {
        let file = tempfile::NamedTempFile::new().expect("a file can be created");
        std::fs::write(&file, "first").expect("it is writable");
        let credentials = Credentials::new(TokenSource::file(file.path().into()), None).expect("it has a token");
        let headers = ["second", "", "third\n"].map(|token| {
            std::fs::write(&file, token).expect("it is writable");
            credentials.header().expect("there is a token")
        });
        assert_eq!(headers, ["Bearer second", "Bearer second", "Bearer third"]);
    }
}
