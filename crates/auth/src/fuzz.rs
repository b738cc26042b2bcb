//! Parsers of tokens and key sets as functions of bytes, for the fuzz tests (`tools/fuzz`). Not part of the public
//! interface.

use crate::claim::ClaimName;
use crate::jwt::{self, Expected, Token};
use crate::key_set::{self, Algorithm};

/// The header and the claims of a token, with an empty signature.
const TOKEN: &str = "eyJhbGciOiJFZERTQSIsImtpZCI6Im9uZSJ9.eyJpc3MiOiJpZCIsImF1ZCI6InRhc2tzIn0.";

/// A key set, a token, and the claims of a token.
pub fn samples() -> Vec<Vec<u8>> {
    let claims = r#"{
        "iss": "id", "aud": ["x", "tasks"], "exp": 100, "nbf": 1.5, "scope": "a b", "eventTypes": ["*"], "tid": "a1"
    }"#;
    let keys = r#"{"keys": [
        {"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": "AAAA"},
        {"kty": "RSA", "kid": "two", "n": "AAAA", "e": "AQAB", "alg": "RS256"},
        {"kty": "EC"}
    ]}"#;
    [claims, keys, TOKEN].map(|text| text.as_bytes().to_vec()).into()
}

/// Reads bytes as a key set, as a token, and as the claims of a verified token.
pub fn read(bytes: &[u8]) {
    let keys = key_set::read(bytes).unwrap_or_default();
    let expected = Expected {
        issuer: "id".into(),
        audiences: vec!["tasks".into()],
        audience_claims: ["aud", "a.b.c"].map(|name| ClaimName(name.into())).into(),
        algorithms: vec![Algorithm::EdDsa, Algorithm::Rs256],
        clock_skew: 60,
    };
    for token in [TOKEN, std::str::from_utf8(bytes).unwrap_or_default()] {
        let verified = Token::read(token).and_then(|token| token.verify(&expected, &keys, 50));
        assert!(verified.is_err(), "no key of a sample has made a signature");
    }
    if let Ok(until) = jwt::check_claims(&serde_json::from_slice(bytes).unwrap_or_default(), &expected, 50) {
        assert!(until > 50);
    }
}
