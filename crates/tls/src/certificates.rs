//! Parses certificates and keys in PEM form.

use std::fmt;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use sha2::{Digest, Sha256};
use x509_parser::extensions::GeneralName;

/// Limit of certificates in one file.
const CERTIFICATES_MAX: usize = 32;

/// The reason why a certificate, a key or a certificate authority is invalid. The text never contains a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unusable(pub String);

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unusable {}

pub(crate) fn unusable(text: impl fmt::Display) -> Unusable {
    Unusable(text.to_string())
}

/// The SHA-256 fingerprint of a certificate, displayed as 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint(pub [u8; 32]);

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The properties of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The DNS names.
    pub names: Vec<String>,
    /// Whether the extended key usage includes server authentication.
    pub serves: bool,
    /// Whether the extended key usage includes client authentication.
    pub asks: bool,
    /// Start of the validity period, in seconds since 1970.
    pub not_before: i64,
    /// End of the validity period, in seconds since 1970.
    pub not_after: i64,
}

impl Facts {
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Result<Facts, Unusable> {
        let (_, read) =
            x509_parser::parse_x509_certificate(certificate).map_err(|_| unusable("a certificate cannot be parsed"))?;
        let twice = |_| unusable("a certificate has a duplicate or invalid extension");
        let names = read.subject_alternative_name().map_err(twice)?.map_or_else(Vec::new, |found| {
            let dns = |name: &GeneralName<'_>| match name {
                GeneralName::DNSName(name) => Some((*name).to_owned()),
                _ => None,
            };
            found.value.general_names.iter().filter_map(dns).collect()
        });
        let usage = read.extended_key_usage().map_err(twice)?.map(|found| found.value);
        Ok(Facts {
            names,
            serves: usage.is_some_and(|usage| usage.server_auth),
            asks: usage.is_some_and(|usage| usage.client_auth),
            not_before: read.validity().not_before.timestamp(),
            not_after: read.validity().not_after.timestamp(),
        })
    }

    /// Returns true if this is a member's certificate: its extended key usage includes server and client
    /// authentication.
    pub fn is_of_a_member(&self) -> bool {
        self.serves && self.asks
    }
}

/// A certificate with its chain and its private key.
pub(crate) struct Identity {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) facts: Facts,
}

impl Identity {
    pub(crate) fn read(certificate: &[u8], key: &[u8]) -> Result<Identity, Unusable> {
        let chain = certificates(certificate)?;
        let facts = Facts::of(chain.first().ok_or_else(|| unusable("it contains no certificate"))?)?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| unusable("it contains no private key"))?;
        Ok(Identity { chain, key, facts })
    }
}

pub(crate) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Unusable> {
    let mut found = Vec::new();
    for one in CertificateDer::pem_slice_iter(pem) {
        found.push(one.map_err(|_| unusable("it is not in PEM format"))?);
        if found.len() > CERTIFICATES_MAX {
            return Err(unusable(format!("it contains more than {CERTIFICATES_MAX} certificates")));
        }
    }
    Ok(found)
}

/// Parses trusted certificate authorities, at least one, and computes their fingerprints.
pub(crate) fn authorities(pem: &[u8]) -> Result<(Arc<RootCertStore>, Vec<Fingerprint>), Unusable> {
    let found = certificates(pem)?;
    if found.is_empty() {
        return Err(unusable("it contains no certificate"));
    }
    let fingerprints = found.iter().map(|one| Fingerprint(Sha256::digest(one).into())).collect();
    let mut store = RootCertStore::empty();
    for one in found {
        store
            .add(one)
            .map_err(|error| unusable(format!("a certificate is not valid as a certificate authority: {error}")))?;
    }
    Ok((Arc::new(store), fingerprints))
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange, but tokens and webhooks use the same library")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
