//! TLS connections to databases. Their URLs choose how much of the server's certificate the client verifies.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::certificates::{Unusable, provider, unusable};
use crate::clients::ClientTls;
use crate::self_signed::SelfSignedVerifier;

/// What a client verifies of the certificate of a database. The authorities are PEM.
#[derive(Clone, Copy, Debug)]
pub enum Verification<'a> {
    /// The connection is encrypted, but any server can answer.
    Nothing,
    /// One of these authorities has issued it, for any name.
    Issuer(&'a [u8]),
    /// One of these authorities has issued it for the host.
    IssuerAndName(&'a [u8]),
}

impl ClientTls {
    /// Creates a configuration for a database, with TLS 1.2 or 1.3. The client shows the certificate in `own`, with its
    /// key. Both are PEM.
    ///
    /// # Errors
    /// There are no authorities, or a certificate or the key is invalid.
    pub fn to_database(verification: Verification<'_>, own: Option<(&[u8], &[u8])>) -> Result<ClientTls, Unusable> {
        let verifier = DatabaseVerifier {
            issuer: match verification {
                Verification::Nothing => None,
                Verification::Issuer(trusted) | Verification::IssuerAndName(trusted) => Some(trusting(trusted)?),
            },
            checks_name: matches!(verification, Verification::IssuerAndName(_)),
            algorithms: provider().signature_verification_algorithms,
        };
        Ok(ClientTls::build(rustls::DEFAULT_VERSIONS, Arc::new(RootCertStore::empty()), own)?.verifying(verifier))
    }
}

/// Unlike codeq's own files, the bundle of a cloud provider can have more than a hundred authorities.
fn trusting(pem: &[u8]) -> Result<SelfSignedVerifier, Unusable> {
    let trusted: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let trusted = trusted.map_err(|_| unusable("the certificate authorities are not in PEM format"))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    if roots.is_empty() {
        return Err(unusable("there is no valid certificate of an authority"));
    }
    let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build().map_err(unusable)?;
    Ok(SelfSignedVerifier { trusted, usual })
}

#[derive(Debug)]
struct DatabaseVerifier {
    issuer: Option<SelfSignedVerifier>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for DatabaseVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext};
        match self.issuer.as_ref().map(|issuer| issuer.verify_server_cert(shown, chain, host, ocsp, now)) {
            None => Ok(ServerCertVerified::assertion()),
            // The name is the last check, so the others have passed.
            Some(Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })))
                if !self.checks_name =>
            {
                Ok(ServerCertVerified::assertion())
            }
            Some(verified) => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        signed: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(signed, shown, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        signed: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(signed, shown, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, Usage, Validity};

    /// Goal: without the check of the name, the issuer and the validity period still count.
    #[test]
    fn each_verification_checks_what_it_names() {
        let (valid, past) = (Validity { from: -1, to: 1 }, Validity { from: -3, to: -2 });
        let (ours, other) = (Authority::new("ours", valid).unwrap(), Authority::new("other", valid).unwrap());
        let bundle = ours.own().certificate.repeat(150);
        let accepts = |checks_name, authority: &Authority, name, validity| {
            let issued = authority.issue(&[name], Usage::Server, validity).unwrap();
            let shown = CertificateDer::from_pem_slice(issued.certificate.as_bytes()).unwrap();
            let (issuer, algorithms) = (trusting(bundle.as_bytes()).ok(), provider().signature_verification_algorithms);
            let verifier = DatabaseVerifier { issuer, checks_name, algorithms };
            verifier.verify_server_cert(&shown, &[], &"db".try_into().unwrap(), &[], UnixTime::now()).is_ok()
        };
        assert!(accepts(true, &ours, "db", valid));
        assert!(!accepts(true, &ours, "else", valid));
        assert!(accepts(false, &ours, "else", valid));
        assert!(!accepts(false, &other, "else", valid));
        assert!(!accepts(false, &ours, "else", past));
        assert!(ClientTls::to_database(Verification::Issuer(b""), None).is_err());
    }
}
