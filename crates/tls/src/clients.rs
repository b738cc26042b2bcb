//! TLS connections between clients and servers. The server can require a client certificate.

use std::io::{Error, ErrorKind};
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::certificates::{Facts, Identity, Unusable, authorities, certificates, provider, unusable};
use crate::peers::facts_of;
use crate::self_signed::SelfSignedVerifier;

/// The TLS configuration of a server's client port. It can be replaced while the server runs.
pub struct ServerTls {
    current: RwLock<Arc<Current>>,
}

struct Current {
    acceptor: TlsAcceptor,
    asks: bool,
    facts: Facts,
}

impl std::fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let current = self.current();
        f.debug_struct("ServerTls").field("asks", &current.asks).field("facts", &current.facts).finish_non_exhaustive()
    }
}

impl ServerTls {
    /// Creates a configuration from PEM. With `authorities`, each client must show a certificate that one of them
    /// signed and that is not also valid for servers or members.
    ///
    /// # Errors
    /// The certificate, the key or an authority is invalid, or the key does not match the certificate.
    pub fn new(certificate: &[u8], key: &[u8], authorities: Option<&[u8]>) -> Result<ServerTls, Unusable> {
        Ok(ServerTls { current: RwLock::new(Arc::new(Current::new(certificate, key, authorities)?)) })
    }

    /// Replaces the configuration for new connections. Open connections are not affected.
    ///
    /// # Errors
    /// As [`ServerTls::new`]. The previous configuration stays in use.
    pub fn replace(&self, certificate: &[u8], key: &[u8], authorities: Option<&[u8]>) -> Result<(), Unusable> {
        let next = Arc::new(Current::new(certificate, key, authorities)?);
        *self.current.write() = next;
        Ok(())
    }

    fn current(&self) -> Arc<Current> {
        self.current.read().clone()
    }

    /// Returns the properties of the server's certificate.
    pub fn facts(&self) -> Facts {
        self.current().facts.clone()
    }

    /// Performs the TLS handshake on an accepted connection.
    ///
    /// # Errors
    /// The handshake failed or the client's certificate is not valid here.
    pub async fn accept(&self, stream: TcpStream) -> std::io::Result<TlsStream<TcpStream>> {
        let current = self.current();
        let stream: TlsStream<TcpStream> = current.acceptor.accept(stream).await?.into();
        if !current.asks {
            return Ok(stream);
        }
        let (stream, facts) = facts_of(stream)?;
        if facts.serves {
            return Err(Error::new(
                ErrorKind::PermissionDenied,
                "the client shows a server certificate; a client certificate is required",
            ));
        }
        Ok(stream)
    }
}

impl Current {
    fn new(certificate: &[u8], key: &[u8], clients: Option<&[u8]>) -> Result<Current, Unusable> {
        let Identity { chain, key, facts } = Identity::read(certificate, key)?;
        let provider = provider();
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(unusable)?;
        let builder = match clients {
            Some(pem) => {
                let (roots, _) = authorities(pem)?;
                let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
                builder.with_client_cert_verifier(verifier.map_err(unusable)?)
            }
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_single_cert(chain, key).map_err(unusable)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Current { acceptor: TlsAcceptor::from(Arc::new(config)), asks: clients.is_some(), facts })
    }
}

/// The TLS configuration of a client.
#[derive(Clone)]
pub struct ClientTls(Arc<ClientConfig>);

impl std::fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientTls").finish_non_exhaustive()
    }
}

impl ClientTls {
    /// Creates a configuration from PEM. The client trusts servers whose certificate one of the authorities signed, and
    /// shows its own certificate if the server requests it.
    ///
    /// # Errors
    /// The certificate, the key or an authority is invalid, or the key does not match the certificate.
    pub fn new(trusted: &[u8], own: Option<(&[u8], &[u8])>) -> Result<ClientTls, Unusable> {
        ClientTls::build(&[&rustls::version::TLS13], authorities(trusted)?.0, own)
    }

    pub(crate) fn build(
        versions: &[&'static SupportedProtocolVersion],
        roots: Arc<RootCertStore>,
        own: Option<(&[u8], &[u8])>,
    ) -> Result<ClientTls, Unusable> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(versions)
            .map_err(unusable)?
            .with_root_certificates(roots);
        let config = match own {
            Some((certificate, key)) => {
                let Identity { chain, key, .. } = Identity::read(certificate, key)?;
                builder.with_client_auth_cert(chain, key).map_err(unusable)?
            }
            None => builder.with_no_client_auth(),
        };
        Ok(ClientTls(Arc::new(config)))
    }

    /// Returns the same configuration for connections on which the client speaks HTTP/2.
    #[must_use]
    pub fn for_http2(&self) -> ClientTls {
        let mut config = ClientConfig::clone(&self.0);
        config.alpn_protocols = vec![b"h2".to_vec()];
        ClientTls(Arc::new(config))
    }

    /// Creates a configuration for servers that do not belong to codeq, with TLS 1.2 or 1.3. The client trusts the
    /// system's certificate authorities, or those that the environment variables `SSL_CERT_FILE` and `SSL_CERT_DIR`
    /// name.
    ///
    /// # Errors
    /// The system has no certificate authorities.
    pub fn to_others() -> Result<ClientTls, Unusable> {
        ClientTls::to_others_with(None, None)
    }

    /// Like [`ClientTls::to_others`], but the authorities in `trusted` replace those of the system, and the client
    /// shows the certificate in `own`, with its key. All are PEM.
    ///
    /// # Errors
    /// There are no authorities, or a certificate or the key is invalid.
    pub fn to_others_with(trusted: Option<&[u8]>, own: Option<(&[u8], &[u8])>) -> Result<ClientTls, Unusable> {
        let roots = match trusted {
            Some(pem) => authorities(pem)?.0,
            None => Arc::new(system_authorities()?),
        };
        ClientTls::build(rustls::DEFAULT_VERSIONS, roots, own)
    }

    /// Like [`ClientTls::to_others`], but the certificates in `trusted`, PEM, replace the system's authorities. A
    /// server can also show one of them as its own.
    ///
    /// # Errors
    /// There is no certificate, or one is invalid.
    pub fn trusting(trusted: &[u8]) -> Result<ClientTls, Unusable> {
        ClientTls::trusting_beside(trusted, RootCertStore::empty())
    }

    /// Like [`ClientTls::trusting`], but the system's authorities, if it has any, are trusted too.
    ///
    /// # Errors
    /// As [`ClientTls::trusting`].
    pub fn trusting_also(trusted: &[u8]) -> Result<ClientTls, Unusable> {
        ClientTls::trusting_beside(trusted, system_authorities().unwrap_or_else(|_| RootCertStore::empty()))
    }

    fn trusting_beside(trusted: &[u8], mut roots: RootCertStore) -> Result<ClientTls, Unusable> {
        roots.extend(authorities(trusted)?.0.roots.iter().cloned());
        let roots = Arc::new(roots);
        let usual = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider()).build().map_err(unusable)?;
        let verifier = SelfSignedVerifier { trusted: certificates(trusted)?, usual };
        Ok(ClientTls::build(rustls::DEFAULT_VERSIONS, roots, None)?.verifying(verifier))
    }

    /// Returns the same configuration with another check of the server's certificate.
    pub(crate) fn verifying(&self, verifier: impl ServerCertVerifier + 'static) -> ClientTls {
        let mut config = self.configuration();
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
        ClientTls(Arc::new(config))
    }

    /// Creates a configuration that trusts no server, for a library that requires one although it does not encrypt.
    ///
    /// # Errors
    /// The cryptography supports no version of TLS.
    pub fn without_authorities() -> Result<ClientTls, Unusable> {
        ClientTls::build(rustls::DEFAULT_VERSIONS, Arc::new(RootCertStore::empty()), None)
    }

    /// Returns the configuration for a library that makes its own connections.
    pub fn configuration(&self) -> ClientConfig {
        ClientConfig::clone(&self.0)
    }

    /// Performs the TLS handshake on an outgoing connection. `host` is the name or address that the server's
    /// certificate must contain.
    ///
    /// # Errors
    /// The handshake failed. If the server refuses the client's certificate, only the first read reports it.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> std::io::Result<TlsStream<TcpStream>> {
        let bad = |_| Error::new(ErrorKind::InvalidInput, format!("{host} is not a valid server name"));
        let name = ServerName::try_from(host.to_owned()).map_err(bad)?;
        Ok(TlsConnector::from(self.0.clone()).connect(name, stream).await?.into())
    }
}

fn system_authorities() -> Result<RootCertStore, Unusable> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    // Old certificate stores contain a few certificates that are not valid today.
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let why = found.errors.first().map(|error| format!(": {error}")).unwrap_or_default();
        return Err(unusable(format!("this machine has no certificate authorities{why}; install ca-certificates")));
    }
    Ok(roots)
}
