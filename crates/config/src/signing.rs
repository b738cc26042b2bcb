//! Signatures of HTTP calls as [Standard Webhooks](https://www.standardwebhooks.com/) specifies them.

use std::fmt;

use data_encoding::{BASE64, BASE64_NOPAD};
use ring::hmac;

/// Marks a secret whose key follows in Base64.
pub(crate) const PREFIX: &str = "whsec_";

/// The shortest key that the specification allows.
pub(crate) const KEY_BYTES_MIN: usize = 24;

/// A secret as a user writes it: `whsec_` and Base64, padded or not, or any other text.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Returns the secret with this text.
    pub fn new(text: &str) -> Secret {
        Secret(text.to_owned())
    }

    /// Returns the text, which is also the key of codeQ's signature.
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Returns a `whsec_` secret for `name`, which reveals neither this secret nor that of another name.
    pub fn derive(&self, name: &str) -> Secret {
        let key = digest(self.0.as_bytes(), &[b"codeq-webhook-tenant", name.as_bytes()]);
        Secret(format!("{PREFIX}{}", BASE64.encode(key.as_ref())))
    }

    /// Returns the keys that a receiver may take from the text. The libraries of the specification decode Base64 with
    /// or without prefix and padding. Our SDKs decode it only with both, and otherwise use the text.
    fn keys(&self) -> Vec<Vec<u8>> {
        let encoded = self.0.strip_prefix(PREFIX);
        if let Some(key) = encoded.and_then(|encoded| BASE64.decode(encoded.as_bytes()).ok()) {
            return vec![key];
        }
        let decoded = decode(encoded.unwrap_or(&self.0)).filter(|key| encoded.is_some() || key.len() >= KEY_BYTES_MIN);
        [self.0.as_bytes().to_vec()].into_iter().chain(decoded).collect()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Returns `webhook-id`, `webhook-timestamp` and, if there is a secret, `webhook-signature` with a signature for each
/// key. All tries of a call have the same `id`.
pub fn headers(secrets: &[Secret], id: &str, unix_seconds: u64, body: &[u8]) -> Vec<(&'static str, String)> {
    let time = unix_seconds.to_string();
    let sign =
        |key: Vec<u8>| format!("v1,{}", BASE64.encode(digest(&key, &[id.as_bytes(), time.as_bytes(), body]).as_ref()));
    let signatures: Vec<String> = secrets.iter().flat_map(Secret::keys).map(sign).collect();
    let mut headers = vec![("webhook-id", id.to_owned()), ("webhook-timestamp", time)];
    headers.extend((!signatures.is_empty()).then(|| ("webhook-signature", signatures.join(" "))));
    headers
}

/// Returns the headers of codeQ's signature, which has room for one secret.
pub fn codeq_headers(secret: &Secret, unix_seconds: u64, body: &[u8]) -> [(&'static str, String); 2] {
    let time = unix_seconds.to_string();
    let signature = data_encoding::HEXLOWER.encode(digest(secret.0.as_bytes(), &[time.as_bytes(), body]).as_ref());
    [("x-codeq-timestamp", time), ("x-codeq-signature", signature)]
}

/// HMAC-SHA-256 of the parts, joined with dots.
fn digest(key: &[u8], parts: &[&[u8]]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &parts.join(&b'.'))
}

/// Decodes Base64 whatever its padding and its unused last bits are.
fn decode(text: &str) -> Option<Vec<u8>> {
    let mut lenient = BASE64_NOPAD.specification();
    lenient.check_trailing_bits = false;
    lenient.encoding().ok()?.decode(text.trim_end_matches('=').as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The vector is that of the reference libraries of the specification.
    #[test]
    fn signatures_have_their_known_values() {
        let secrets = [Secret::new("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")];
        let signed = headers(&secrets, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
        assert_eq!(signed[2], ("webhook-signature", "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=".into()));
        assert_eq!(headers(&[], "id", 1, b"{}"), [("webhook-id", "id".into()), ("webhook-timestamp", "1".into())]);
    }

    /// Goal: the key of our SDKs comes first, and that of the libraries follows if it differs.
    #[test]
    fn every_reading_of_a_secret_is_a_key() {
        let (key, keys) = (vec![7; 32], |text: &str| Secret::new(text).keys());
        let padded = BASE64.encode(&key);
        assert_eq!(keys(&format!("whsec_{padded}")), [&key[..]]);
        for text in [&*format!("whsec_{}", padded.trim_end_matches('=')), &*padded] {
            assert_eq!(keys(text), [text.as_bytes(), &key[..]]);
        }
        for text in ["a secret of at least 24 characters", "word", "whsec_!"] {
            assert_eq!(keys(text), [text.as_bytes()]);
        }
    }
}
