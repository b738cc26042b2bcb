//! The public keys of an issuer: reads a JWK set (RFC 7517) and verifies signatures.
//!
//! Each key has one type, and each algorithm fits one type, so that a token cannot choose how its signature is checked.
//! Algorithms without a public key, such as `none` and HS256, do not exist here. Neither does ES512, because ring has
//! no P-521.

use data_encoding::BASE64URL_NOPAD;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

/// Maximum number of keys in a set.
const KEYS_MAX: usize = 64;

/// Maximum length of a key id, in bytes.
const KEY_ID_MAX: usize = 128;

/// A signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
pub(crate) enum Algorithm {
    #[serde(rename = "RS256")]
    Rs256,
    #[serde(rename = "RS384")]
    Rs384,
    #[serde(rename = "RS512")]
    Rs512,
    #[serde(rename = "PS256")]
    Ps256,
    #[serde(rename = "PS384")]
    Ps384,
    #[serde(rename = "PS512")]
    Ps512,
    #[serde(rename = "ES256")]
    Es256,
    #[serde(rename = "ES384")]
    Es384,
    #[serde(rename = "EdDSA")]
    EdDsa,
}

impl Algorithm {
    pub(crate) const ALL: [Algorithm; 9] = {
        use Algorithm::{EdDsa, Es256, Es384, Ps256, Ps384, Ps512, Rs256, Rs384, Rs512};
        [Rs256, Rs384, Rs512, Ps256, Ps384, Ps512, Es256, Es384, EdDsa]
    };
}

/// A public key for signatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) id: Option<String>,
    /// The only algorithm of the key, if the set names one.
    algorithm: Option<Algorithm>,
    public: PublicKey,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PublicKey {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// A JWK set. Each key is parsed separately, because sets also contain keys of other kinds.
#[derive(serde::Deserialize)]
struct Set {
    keys: Vec<serde_json::Value>,
}

#[derive(serde::Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    key_ops: Option<Vec<String>>,
    alg: Option<Algorithm>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

/// Reads the signature keys of a JWK set. Skips all other keys.
///
/// # Errors
/// It is not a JWK set, or it has too many keys or no signature key.
pub(crate) fn read(json: &[u8]) -> Result<Vec<Key>, String> {
    let set: Set = serde_json::from_slice(json).map_err(|error| format!("the response is not a key set: {error}"))?;
    if set.keys.len() > KEYS_MAX {
        return Err(format!("the key set has {} keys; the maximum is {KEYS_MAX}", set.keys.len()));
    }
    let jwks = set.keys.into_iter().filter_map(|key| serde_json::from_value(key).ok());
    let keys: Vec<Key> = jwks.filter_map(|jwk| Key::of(&jwk)).collect();
    if keys.is_empty() { Err("the key set has no signature key".into()) } else { Ok(keys) }
}

/// Whether a key id has an accepted length and no control characters.
pub(crate) fn is_key_id(id: &str) -> bool {
    (1..=KEY_ID_MAX).contains(&id.len()) && id.bytes().all(|byte| (0x20..0x7f).contains(&byte))
}

impl Key {
    fn of(jwk: &Jwk) -> Option<Key> {
        let is_for_signatures = jwk.purpose.as_ref().is_none_or(|purpose| purpose == "sig")
            && jwk.key_ops.as_ref().is_none_or(|operations| operations.iter().any(|operation| operation == "verify"));
        if !is_for_signatures || jwk.kid.as_deref().is_some_and(|id| !is_key_id(id)) {
            return None;
        }
        let part = |text: &Option<String>| BASE64URL_NOPAD.decode(text.as_ref()?.as_bytes()).ok();
        // ring accepts no leading zeros, which some issuers send.
        let number = |text: &Option<String>| Some(part(text)?.into_iter().skip_while(|byte| *byte == 0).collect());
        let point = |length: usize| {
            let (x, y) = (part(&jwk.x)?, part(&jwk.y)?);
            (x.len() == length && y.len() == length).then(|| [&[4], &x[..], &y[..]].concat())
        };
        let public = match (jwk.kty.as_str(), jwk.crv.as_deref()) {
            ("RSA", _) => PublicKey::Rsa { n: number(&jwk.n)?, e: number(&jwk.e)? },
            ("EC", Some("P-256")) => PublicKey::P256(point(32)?),
            ("EC", Some("P-384")) => PublicKey::P384(point(48)?),
            ("OKP", Some("Ed25519")) => PublicKey::Ed25519(part(&jwk.x)?),
            _ => return None,
        };
        Some(Key { id: jwk.kid.clone(), algorithm: jwk.alg, public })
    }

    /// Whether this key made the signature with this algorithm. RSA keys need at least 2,048 bits.
    pub(crate) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        if self.algorithm.is_some_and(|only| only != algorithm) {
            return false;
        }
        let rsa = |parameters: &RsaParameters, n: &[u8], e: &[u8]| {
            RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
        };
        let other = |algorithm: &'static dyn VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(algorithm, key).verify(message, signature).is_ok()
        };
        match (&self.public, algorithm) {
            (PublicKey::Rsa { n, e }, Algorithm::Rs256) => rsa(&RSA_PKCS1_2048_8192_SHA256, n, e),
            (PublicKey::Rsa { n, e }, Algorithm::Rs384) => rsa(&RSA_PKCS1_2048_8192_SHA384, n, e),
            (PublicKey::Rsa { n, e }, Algorithm::Rs512) => rsa(&RSA_PKCS1_2048_8192_SHA512, n, e),
            (PublicKey::Rsa { n, e }, Algorithm::Ps256) => rsa(&RSA_PSS_2048_8192_SHA256, n, e),
            (PublicKey::Rsa { n, e }, Algorithm::Ps384) => rsa(&RSA_PSS_2048_8192_SHA384, n, e),
            (PublicKey::Rsa { n, e }, Algorithm::Ps512) => rsa(&RSA_PSS_2048_8192_SHA512, n, e),
            (PublicKey::P256(key), Algorithm::Es256) => other(&ECDSA_P256_SHA256_FIXED, key),
            (PublicKey::P384(key), Algorithm::Es384) => other(&ECDSA_P384_SHA384_FIXED, key),
            (PublicKey::Ed25519(key), Algorithm::EdDsa) => other(&ED25519, key),
            _ => false,
        }
    }
}
