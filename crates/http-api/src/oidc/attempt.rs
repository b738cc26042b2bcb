//! The values of one attempt to sign in: `state`, `nonce`, and the verifier of PKCE.
//!
//! All three derive from the attempt's random id, which travels in `state`, and from a secret in a cookie. So any node
//! can finish an attempt, only for the browser that started it, and the attempts of several tabs share one cookie.

use data_encoding::BASE64URL_NOPAD;
use sha2::{Digest, Sha256};

/// An attempt to sign in.
pub(crate) struct Attempt<'a> {
    secret: &'a str,
    id: String,
}

impl<'a> Attempt<'a> {
    /// Starts an attempt of the browser that has this secret.
    pub(crate) fn start(secret: &'a str) -> Attempt<'a> {
        Attempt { secret, id: random() }
    }

    /// Returns the attempt with this `state`. `None`: the browser with this secret has not started it.
    pub(crate) fn resume(secret: &'a str, state: &str) -> Option<Attempt<'a>> {
        let (id, _) = state.split_once('.')?;
        Some(Attempt { secret, id: id.into() }).filter(|attempt| attempt.state() == state)
    }

    pub(crate) fn state(&self) -> String {
        format!("{}.{}", self.id, self.derive("state"))
    }

    pub(crate) fn nonce(&self) -> String {
        self.derive("nonce")
    }

    pub(crate) fn verifier(&self) -> String {
        self.derive("verifier")
    }

    /// The challenge for the method `S256`.
    pub(crate) fn challenge(&self) -> String {
        digest(&self.verifier())
    }

    /// The secret comes last, so that a known value cannot be extended to that of another id.
    fn derive(&self, purpose: &str) -> String {
        digest(&format!("{purpose}.{}.{}", self.id, self.secret))
    }
}

/// Returns 256 random bits as text.
pub(crate) fn random() -> String {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).expect("the operating system has random numbers");
    BASE64URL_NOPAD.encode(&bytes)
}

fn digest(text: &str) -> String {
    BASE64URL_NOPAD.encode(&Sha256::digest(text.as_bytes()))
}
