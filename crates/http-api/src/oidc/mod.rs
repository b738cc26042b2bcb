//! The server as a client of an OpenID Connect provider: the authorisation code flow with PKCE (RFC 7636).
//!
//! These modules obtain tokens. They verify no signature and grant no right: the `Authenticator` does both, as for any
//! other token.

pub(crate) mod attempt;
pub(crate) mod claims;
pub(crate) mod provider;
