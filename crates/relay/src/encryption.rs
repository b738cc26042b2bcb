//! The parameters `sslmode`, `sslrootcert`, `sslcert` and `sslkey`, with the meaning that they have in libpq.

use std::path::{Path, PathBuf};

use tls::{ClientTls, Verification};
use tokio_postgres::config::SslMode;

use crate::error::Error;

/// How a connection is encrypted. By default, it is not.
#[derive(Clone, Default)]
pub(crate) struct Encryption {
    mode: Mode,
    authorities: Authorities,
    /// The files of the client's certificate and its key.
    own: Option<(PathBuf, PathBuf)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

#[derive(Clone, Default)]
enum Authorities {
    #[default]
    None,
    System,
    File(PathBuf),
}

impl Encryption {
    /// Reads each of its parameters once from `parameter`. `home` is the user's folder.
    pub(crate) fn new(
        mut parameter: impl FnMut(&str) -> Option<String>,
        home: Option<String>,
    ) -> Result<Encryption, &'static str> {
        let usual_file = || Some(Path::new(&home?).join(".postgresql/root.crt")).filter(|path| path.exists());
        let authorities = match parameter("sslrootcert") {
            Some(name) if name == "system" => Authorities::System,
            name => name.map(PathBuf::from).or_else(usual_file).map_or(Authorities::None, Authorities::File),
        };
        let mode = match (parameter("sslmode").as_deref(), &authorities) {
            (None | Some("verify-full"), Authorities::System) => Mode::VerifyFull,
            (_, Authorities::System) => return Err("sslrootcert=system requires sslmode=verify-full"),
            (Some("verify-ca" | "verify-full"), Authorities::None) => {
                return Err("this sslmode requires sslrootcert=FILE, or sslrootcert=system with verify-full");
            }
            (Some("disable"), _) => Mode::Disable,
            (None | Some("prefer"), _) => Mode::Prefer,
            (Some("require"), _) => Mode::Require,
            (Some("verify-ca"), _) => Mode::VerifyCa,
            (Some("verify-full"), _) => Mode::VerifyFull,
            (Some(_), _) => return Err("sslmode must be disable, prefer, require, verify-ca or verify-full"),
        };
        let own = match (parameter("sslcert"), parameter("sslkey")) {
            (Some(certificate), Some(key)) => Some((certificate.into(), key.into())),
            (None, None) => None,
            _ => return Err("set both sslcert and sslkey, or neither"),
        };
        Ok(if mode == Mode::Disable { Encryption::default() } else { Encryption { mode, authorities, own } })
    }

    /// Whether the connection must, may or must not use TLS.
    pub(crate) fn ssl_mode(&self) -> SslMode {
        match self.mode {
            Mode::Disable => SslMode::Disable,
            Mode::Prefer => SslMode::Prefer,
            Mode::Require | Mode::VerifyCa | Mode::VerifyFull => SslMode::Require,
        }
    }

    /// Reads the certificates. Each connection does so, and thus follows their renewal.
    pub(crate) fn tls(&self) -> Result<ClientTls, Error> {
        let own = match &self.own {
            Some((certificate, key)) => Some((read("sslcert", certificate)?, read("sslkey", key)?)),
            None => None,
        };
        let own = own.as_ref().map(|(certificate, key)| (certificate.as_slice(), key.as_slice()));
        let tls = match &self.authorities {
            Authorities::None => ClientTls::to_database(Verification::Nothing, own),
            Authorities::System => ClientTls::to_others_with(None, own),
            Authorities::File(path) => {
                let verification = match self.mode {
                    Mode::VerifyFull => Verification::IssuerAndName,
                    _ => Verification::Issuer,
                };
                ClientTls::to_database(verification(&read("sslrootcert", path)?), own)
            }
        };
        tls.map_err(|why| Error::Setup(format!("cannot use sslrootcert, sslcert or sslkey: {why}")))
    }
}

fn read(parameter: &str, path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|why| Error::Setup(format!("cannot read {parameter} {}: {why}", path.display())))
}
