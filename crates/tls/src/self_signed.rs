//! Accepts a server that shows a trusted certificate itself, as OpenSSL and Go do.
//!
//! `openssl req -x509` marks its certificate as an authority, and rustls refuses an authority as a server's own
//! certificate. Accepting it gives no further trust: the holder of its key could issue a certificate for any name.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

/// Verifies servers as `usual` does, except those that show one of `trusted`, byte for byte.
#[derive(Debug)]
pub(crate) struct SelfSignedVerifier {
    pub(crate) trusted: Vec<CertificateDer<'static>>,
    pub(crate) usual: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for SelfSignedVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.trusted.iter().any(|trusted| trusted[..] == shown[..]) {
            return check_trusted(shown, name, now).map(|()| ServerCertVerified::assertion());
        }
        self.usual.verify_server_cert(shown, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, shown, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, shown, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// Checks the validity period, the usage and the name of a trusted certificate.
fn check_trusted(shown: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<(), Error> {
    let (_, read) = x509_parser::parse_x509_certificate(shown).map_err(|_| CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < read.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > read.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    let usage = read.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    if usage.is_some_and(|usage| !usage.value.server_auth) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    // Without `-addext`, OpenSSL writes the host only into the subject.
    let mut common_names = read.subject().iter_common_name().filter_map(|common| common.as_str().ok());
    let has_only_subject = matches!(read.subject_alternative_name(), Ok(None));
    if has_only_subject && common_names.any(|common| common.eq_ignore_ascii_case(&name.to_str())) {
        return Ok(());
    }
    verify_server_name(&ParsedCertificate::try_from(shown)?, name)
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, date_time_ymd};
    use tokio::net::{TcpListener, TcpStream};

    use crate::{ClientTls, Issued, ServerTls};

    /// A certificate as `openssl req -x509 -subj /CN=id.example` makes it, after `change`.
    fn self_signed(names: &[&str], change: fn(&mut CertificateParams)) -> Issued {
        let mut params = CertificateParams::new(Vec::from_iter(names.iter().map(ToString::to_string))).unwrap();
        params.distinguished_name.push(DnType::CommonName, "id.example");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        Issued { certificate: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem() }
    }

    async fn connects(trusted: &Issued, shown: &Issued, host: &str) -> bool {
        let server = ServerTls::new(shown.certificate.as_bytes(), shown.key.as_bytes(), None).unwrap();
        let client = ClientTls::trusting(trusted.certificate.as_bytes()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        tokio::join!(client.connect(host, stream), server.accept(accepted)).0.is_ok()
    }

    /// Goal: only the trusted certificate itself is accepted, for its names, its period and its purpose.
    #[tokio::test]
    async fn a_server_can_show_the_trusted_certificate() {
        let (plain, named) = (self_signed(&[], |_| ()), self_signed(&["127.0.0.1"], |_| ()));
        assert!(connects(&plain, &plain, "id.example").await);
        assert!(connects(&named, &named, "127.0.0.1").await);
        assert!(!connects(&plain, &plain, "other.example").await);
        assert!(!connects(&named, &named, "id.example").await, "alternative names replace the subject");
        assert!(!connects(&plain, &self_signed(&[], |_| ()), "id.example").await);
        for wrong in [
            self_signed(&[], |params| params.not_after = date_time_ymd(2000, 1, 1)),
            self_signed(&[], |params| params.not_before = date_time_ymd(3000, 1, 1)),
            self_signed(&[], |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]),
        ] {
            assert!(!connects(&wrong, &wrong, "id.example").await);
        }
    }
}
