//! The connection URL, with the meaning that it has in libpq.
//!
//! tokio-postgres parses it, except for the parameters about certificates, which that library does not know.

use std::error::Error as _;
use std::fmt;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use crate::encryption::Encryption;
use crate::error::Error;

/// Time limit for reaching one host, unless the URL has `connect_timeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the database is, and how to connect to it. It is displayed without its password.
#[derive(Clone)]
pub struct DatabaseUrl {
    pub(crate) config: Config,
    pub(crate) encryption: Encryption,
}

impl DatabaseUrl {
    /// Parses a URL. `variable` returns environment variables such as `PGPASSWORD`, which supply what the URL omits.
    ///
    /// # Errors
    /// The URL is invalid. The error does not repeat it.
    pub fn parse(url: &str, variable: impl Fn(&str) -> Option<String>) -> Result<DatabaseUrl, Error> {
        let invalid = |why: &str| Error::Setup(format!("invalid database URL: {why}"));
        let rest = url.strip_prefix("postgres://").or_else(|| url.strip_prefix("postgresql://"));
        let rest = rest.ok_or_else(|| invalid("it must begin with postgres:// or postgresql://"))?;
        // Otherwise a part of the password could become the name of the host or the user, which messages show.
        if rest.rsplit_once('@').is_some_and(|(credentials, _)| credentials.contains(['@', '/', '?'])) {
            return Err(invalid("write @ as %40, / as %2F and ? as %3F in the user, the password and the parameters"));
        }
        let (address, query) = url.split_once('?').unwrap_or((url, ""));
        let mut parameters: Vec<&str> = query.split('&').filter(|parameter| !parameter.is_empty()).collect();
        let encryption = Encryption::new(
            |name| {
                let value = |parameter: &str| Some(parameter.strip_prefix(name)?.strip_prefix('=')?.to_owned());
                let given = parameters.extract_if(.., |parameter| value(parameter).is_some()).last().and_then(value);
                let given = given.map(|value| percent_decode_str(&value).decode_utf8_lossy().into_owned());
                given.or_else(|| variable(&format!("PG{}", name.to_uppercase()))).filter(|value| !value.is_empty())
            },
            variable("HOME"),
        );
        let encryption = encryption.map_err(invalid)?;
        let mut config: Config = format!("{address}?{}", parameters.join("&"))
            .parse()
            .map_err(|error: tokio_postgres::Error| invalid(&error.source().unwrap_or(&error).to_string()))?;
        if config.get_hosts().is_empty() {
            return Err(invalid("it has no host; name the folder of a socket as ?host=/var/run/postgresql"));
        }
        if let Some(password) = variable("PGPASSWORD").filter(|_| config.get_password().is_none()) {
            config.password(password);
        }
        if config.get_application_name().is_none() {
            config.application_name("codeq relay");
        }
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(CONNECT_TIMEOUT);
        }
        let is_local = config.get_hosts().iter().all(|host| matches!(host, Host::Unix(_)));
        Ok(DatabaseUrl { config, encryption: if is_local { Encryption::default() } else { encryption } })
    }
}

impl fmt::Display for DatabaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = self.config.get_hosts().iter().map(|host| match host {
            Host::Tcp(name) => name.clone(),
            Host::Unix(folder) => folder.display().to_string(),
        });
        let database = self.config.get_dbname().or(self.config.get_user()).unwrap_or("of the user");
        write!(f, "database {database} at {}", hosts.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use tokio_postgres::config::SslMode;

    use super::*;

    fn parse(url: &str) -> Result<DatabaseUrl, Error> {
        DatabaseUrl::parse(url, |_| None)
    }

    #[test]
    fn a_url_of_a_provider_is_understood() {
        let url = "postgresql://ada:p%40ss@a:6432,b/shop?sslmode=verify-full&sslrootcert=%2Fca.pem&connect_timeout=3";
        let url = parse(url).unwrap();
        assert_eq!(url.to_string(), "database shop at a,b");
        assert_eq!(url.config.get_password(), Some(&b"p@ss"[..]));
        assert_eq!(url.config.get_connect_timeout(), Some(&Duration::from_secs(3)));
        assert_eq!(url.encryption.ssl_mode(), SslMode::Require);
        assert!(url.encryption.tls().unwrap_err().to_string().contains("/ca.pem"));
    }

    #[test]
    fn variables_supply_what_the_url_omits() {
        let variable = |name: &str| match name {
            "PGPASSWORD" => Some("secret".to_owned()),
            "PGSSLMODE" => Some("require".to_owned()),
            _ => None,
        };
        let read = |url| DatabaseUrl::parse(url, variable).unwrap();
        assert_eq!(read("postgres://a@db").config.get_password(), Some(&b"secret"[..]));
        assert_eq!(read("postgres://a:own@db").config.get_password(), Some(&b"own"[..]));
        assert_eq!(read("postgres://db").encryption.ssl_mode(), SslMode::Require);
        assert_eq!(read("postgres://db?sslmode=prefer").encryption.ssl_mode(), SslMode::Prefer);
        assert_eq!(read("postgres:///shop?host=/run/postgresql").encryption.ssl_mode(), SslMode::Disable);
    }

    #[test]
    fn an_error_names_the_mistake_and_not_the_password() {
        for (url, mistake) in [
            ("mysql://a:secret@db/shop", "must begin with postgres://"),
            ("postgres://a:x@secret@db/shop", "%40"),
            ("postgres://a:secret/x@db/shop", "%2F"),
            ("postgres://db/shop?password=secret&user=a@b", "%40"),
            ("postgres://a:secret@db:port/shop", "`port`"),
            ("postgres://a:secret@db/shop?schema=public", "`schema`"),
            ("postgres://a:secret@db/shop?sslmode=yes", "sslmode must be"),
            ("postgres://a:secret@db/shop?sslmode=require&sslrootcert=system", "verify-full"),
            ("postgres://a:secret@db/shop?sslcert=a.pem", "sslkey"),
            ("postgres://a:secret@/shop", "no host"),
        ] {
            let error = parse(url).err().expect(url).to_string();
            assert!(error.contains(mistake) && !error.contains("secret"), "{url}: {error}");
        }
    }
}
