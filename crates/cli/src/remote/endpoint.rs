//! The server options of a command: endpoints, authentication and time limits, and the client that they configure.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use client::{Builder, Client};
use config::Inputs;
use config::kinds::Value;
use parking_lot::Mutex;
use tls::ClientTls;

use crate::remote::dev_cluster::running;
use crate::remote::profile;
use crate::remote::tokens::{Side, Tokens, non_blank, variable};

/// Help heading of the options that select a server.
pub(crate) const HEADING: &str = "Server options";

/// The variables that name servers, in the order of their precedence.
pub(crate) const SERVER_VARIABLES: [&str; 2] = ["CODEQ_ENDPOINTS", "CODEQ_BASE_URL"];

/// The variables that supply a token.
pub(crate) const TOKEN_VARIABLES: [&str; 4] =
    ["CODEQ_TOKEN", "CODEQ_PRODUCER_TOKEN", "CODEQ_WORKER_TOKEN", "CODEQ_TOKEN_FILE"];

/// Options that select a server and authenticate the client.
#[derive(Args, Clone)]
pub(crate) struct EndpointArgs {
    /// Server URLs, separated by commas; the command uses the first server that responds. Default: the endpoints of the
    /// profile, or else the server on this machine, through the socket in its data directory (unix:PATH) or its HTTP
    /// port. Environment: `CODEQ_ENDPOINTS`.
    #[arg(help_heading = HEADING, long, value_name = "URL,…", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// Time limit for a response.
    #[arg(
        help_heading = HEADING,
        long,
        value_name = "DURATION",
        default_value = "5s",
        value_parser = crate::duration::duration
    )]
    pub(super) timeout: Duration,
    /// File that contains the access token. Default: CODEQ_TOKEN, the file that CODEQ_TOKEN_FILE names, or else the
    /// token file of the profile.
    #[arg(help_heading = HEADING, long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Profile with `endpoints`, `token-file` and `ca`, from profiles.toml in ~/.config/codeq or in CODEQ_CONFIG_DIR.
    /// The variables for servers and tokens do not apply to a named profile.
    #[arg(help_heading = HEADING, long, value_name = "NAME", env = "CODEQ_PROFILE", hide_env_values = true)]
    profile: Option<String>,
    /// Tenant of the tasks and queues, for operators of the cluster. With `*`, lists of tasks, dead letters and queues
    /// show all tenants. Without a token, the command uses the socket of the server on this machine. Default: the
    /// tenant of the token, or else all. Environment: `CODEQ_TENANT`.
    #[arg(help_heading = HEADING, long = "tenant", value_name = "NAME")]
    acting_tenant: Option<String>,
    #[arg(skip = variable("CODEQ_TENANT"))]
    tenant_variable: Option<String>,
    #[command(flatten)]
    trust: TrustArgs,
    #[arg(skip)]
    is_in_order: bool,
    /// A pipe, such as that of `<(command)`, has its token only once.
    #[arg(skip)]
    piped_token: Arc<OnceLock<String>>,
}

/// The flags of [`EndpointArgs`]; each takes a value.
pub(crate) const FLAGS: [&str; 8] =
    ["--endpoints", "--timeout", "--token-file", "--profile", "--tenant", "--ca", "--cert", "--key"];

/// Moves the options of [`FLAGS`] from before the command name to the end of the arguments, where clap expects them.
pub(crate) fn move_options_after_command(args: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut args: Vec<OsString> = args.collect();
    let mut end = args.len().min(1);
    while let Some(arg) = args.get(end).and_then(|arg| arg.to_str()) {
        let (flag, is_whole) = arg.split_once('=').map_or((arg, false), |(flag, _)| (flag, true));
        if !FLAGS.contains(&flag) {
            break;
        }
        end += if is_whole { 1 } else { 2 };
    }
    let moved: Vec<OsString> = args.drain(args.len().min(1)..end.min(args.len())).collect();
    // The arguments after `--` belong to another program.
    let place = args.iter().position(|arg| arg == "--").unwrap_or(args.len());
    args.splice(place..place, moved);
    args
}

/// TLS options for HTTPS servers.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct TrustArgs {
    /// File with the CA certificates that verify the server. Default: that of the profile, or else the certificate
    /// authorities of the system.
    #[arg(help_heading = HEADING, long, value_name = "FILE", env = "CODEQ_CA", hide_env_values = true)]
    ca: Option<PathBuf>,
    /// File with the client certificate.
    #[arg(
        help_heading = HEADING,
        long,
        value_name = "FILE",
        env = "CODEQ_CERT",
        hide_env_values = true,
        requires = "key"
    )]
    cert: Option<PathBuf>,
    /// File with the private key of the client certificate.
    #[arg(help_heading = HEADING, long, value_name = "FILE", env = "CODEQ_KEY", hide_env_values = true)]
    key: Option<PathBuf>,
}

impl TrustArgs {
    /// Reads the certificates. Returns `None` without any; a client then trusts the system's authorities.
    pub(crate) fn read(&self) -> Result<Option<ClientTls>> {
        let read = |path: &PathBuf| std::fs::read(path).with_context(|| format!("cannot read {}", path.display()));
        let own = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => Some((read(cert)?, read(key)?)),
            _ => None,
        };
        let own = own.as_ref().map(|(cert, key)| (cert.as_slice(), key.as_slice()));
        let ca = self.ca.as_ref().map(read).transpose()?;
        Ok((ca.is_some() || own.is_some()).then(|| ClientTls::to_others_with(ca.as_deref(), own)).transpose()?)
    }
}

/// Where the access token is.
enum Token {
    Text(String),
    /// Read for each request, so that a running command follows a renewed token.
    File(PathBuf),
}

pub(crate) fn read_token(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let text = base::text::decode(&bytes).with_context(|| format!("cannot use {}", path.display()))?;
    Ok(text.trim().into())
}

impl EndpointArgs {
    /// The client for task requests. It prefers the socket in the data directory only where that replaces a token: for
    /// the requests of a producer or an administrator that name a tenant.
    ///
    /// # Errors
    /// An address or the token is invalid.
    pub(crate) fn client(&self, side: Side) -> Result<Client> {
        self.client_with_patience(side, self.timeout)
    }

    /// Like [`EndpointArgs::client`], but the client retries a request for `patience`.
    pub(crate) fn client_with_patience(&self, side: Side, patience: Duration) -> Result<Client> {
        let (mut endpoints, tls) = (self.endpoints()?, self.tls()?);
        let is_socket = |endpoint: &String| endpoint.starts_with(SOCKET_PREFIX);
        let has_token = self.has_token(side)?;
        let is_owner = matches!(side, Side::Producer) && self.tenant().is_some() && !has_token;
        if is_owner && endpoints.iter().any(is_socket) {
            endpoints.retain(|endpoint| tls.is_some() || !endpoint.starts_with("https://"));
        } else if !endpoints.iter().all(is_socket) {
            endpoints.retain(|endpoint| !is_socket(endpoint));
        } else if !has_token {
            bail!(
                "this command needs a token at a unix: endpoint: set CODEQ_TOKEN or --token-file. Except for workers, \
                 --tenant replaces the token"
            );
        }
        let builder = self.builder(endpoints, tls, side)?.patience(patience);
        Ok(self.tenant().into_iter().fold(builder, Builder::tenant).build()?)
    }

    /// The tenant that the user has named. Requests about the cluster do not send it.
    pub(crate) fn tenant(&self) -> Option<&str> {
        self.acting_tenant.as_deref().or(self.tenant_variable.as_deref()).filter(|tenant| !tenant.is_empty())
    }

    /// Whether the tenant comes from `--tenant`, and not from the environment.
    pub(crate) fn has_tenant_flag(&self) -> bool {
        self.acting_tenant.is_some()
    }

    /// Whether requests have a token.
    ///
    /// # Errors
    /// The profile cannot be read.
    pub(crate) fn has_token(&self, side: Side) -> Result<bool> {
        Ok(self.token_source(side)?.is_some())
    }

    /// The profile that the user has named. It supplies servers and token together, so their variables do not apply.
    fn named_profile(&self) -> Option<&str> {
        self.profile.as_deref().filter(|name| !name.is_empty())
    }

    /// The options for the requests of an operator about another tenant.
    pub(crate) fn for_tenant(&self, tenant: &str) -> EndpointArgs {
        EndpointArgs { acting_tenant: Some(tenant.into()), ..self.clone() }
    }

    /// The options for a request about the node that receives it. A faster node must not take the first one's place.
    pub(crate) fn in_order(&self) -> EndpointArgs {
        EndpointArgs { is_in_order: true, ..self.clone() }
    }

    /// The client for operator requests.
    ///
    /// # Errors
    /// An address or the token is invalid.
    pub(crate) fn operator(&self) -> Result<Client> {
        let (mut endpoints, tls) = (self.endpoints()?, self.tls()?);
        // The socket of a server needs no certificate, and the system may have no authorities.
        if tls.is_none() && endpoints.iter().any(|endpoint| endpoint.starts_with(SOCKET_PREFIX)) {
            endpoints.retain(|endpoint| !endpoint.starts_with("https://"));
        }
        Ok(self.builder(endpoints, tls, Side::Producer)?.build()?)
    }

    fn tls(&self) -> Result<Option<ClientTls>> {
        let profile = profile::read(self.named_profile())?;
        let is_of_profile = self.named_profile().is_some() || self.endpoints()? == profile.endpoints;
        let ca = self.trust.ca.clone().or(profile.ca.filter(|_| is_of_profile));
        TrustArgs { ca, ..self.trust.clone() }.read()
    }

    fn builder(&self, endpoints: Vec<String>, tls: Option<ClientTls>, side: Side) -> Result<Builder> {
        // A socket grants rights that the port of the same server does not.
        let is_in_order = self.is_in_order || endpoints.iter().any(|endpoint| endpoint.starts_with(SOCKET_PREFIX));
        let builder = Client::builder(endpoints).timeout(self.timeout).connect_timeout(self.timeout);
        let builder = if is_in_order { builder.in_order() } else { builder };
        let builder = match self.token_source(side)? {
            None => builder,
            Some(Token::Text(token)) => builder.token(&token),
            Some(Token::File(path)) => {
                let token = self.piped_token.get().cloned().map_or_else(|| read_token(&path), Ok)?;
                if path.is_file() {
                    // The previous token serves while the file is rewritten.
                    let latest = Mutex::new(token);
                    builder.token_with(move || {
                        let read = read_token(&path).ok().filter(|token| !token.is_empty());
                        let mut latest = latest.lock();
                        *latest = read.unwrap_or_else(|| latest.clone());
                        anyhow::Ok(latest.clone())
                    })
                } else {
                    builder.token(self.piped_token.get_or_init(|| token))
                }
            }
        };
        Ok(tls.into_iter().fold(builder, Builder::tls))
    }

    /// Where the access token is, if one is configured. Only codeQ's names distinguish the sides.
    ///
    /// # Errors
    /// The profile cannot be read.
    fn token_source(&self, side: Side) -> Result<Option<Token>> {
        let profile = profile::read(self.named_profile())?;
        let variable = || std::env::var("CODEQ_TOKEN").ok().filter(|token| !token.is_empty());
        let variable = || variable().or_else(|| Tokens::of_environment().of(side).map(str::to_owned));
        let of_profile = || match profile.token_file {
            Some(path) => Some(Token::File(path)),
            None => profile.tokens.of(side).map(|token| Token::Text(token.into())),
        };
        let named_file = || std::env::var_os("CODEQ_TOKEN_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
        let of_environment = || variable().map(Token::Text).or_else(|| named_file().map(Token::File));
        let of_environment = of_environment().filter(|_| self.named_profile().is_none());
        Ok(self.token_file.clone().map(Token::File).or(of_environment).or_else(of_profile))
    }

    /// The variables that give a child process the servers and the token of a named profile, in place of those that it
    /// would inherit. A variable without a value is removed. A later entry replaces an earlier one.
    ///
    /// # Errors
    /// The profile cannot be read.
    pub(crate) fn variables_of_profile(&self) -> Result<Vec<(&'static str, Option<OsString>)>> {
        if self.named_profile().is_none() {
            return Ok(Vec::new());
        }
        let inherited = SERVER_VARIABLES.into_iter().chain(TOKEN_VARIABLES).chain(["CODEQ_PROFILE"]);
        let mut variables: Vec<_> = inherited.map(|name| (name, None)).collect();
        variables.push(("CODEQ_ENDPOINTS", Some(self.endpoints()?.join(",").into())));
        for (side, name) in [(Side::Producer, "CODEQ_PRODUCER_TOKEN"), (Side::Worker, "CODEQ_WORKER_TOKEN")] {
            variables.extend(match (self.token_source(side)?, self.piped_token.get()) {
                (_, Some(token)) => Some(("CODEQ_TOKEN", Some(token.into()))),
                (Some(Token::File(path)), _) => Some(("CODEQ_TOKEN_FILE", Some(std::path::absolute(path)?.into()))),
                (Some(Token::Text(token)), _) => Some((name, Some(token.into()))),
                (None, _) => None,
            });
        }
        Ok(variables)
    }

    /// The server URLs, in the order in which they are tried.
    ///
    /// # Errors
    /// The profile cannot be read, or it leaves open which server is meant.
    pub(crate) fn endpoints(&self) -> Result<Vec<String>> {
        let given: Vec<String> = self.endpoints.iter().filter_map(|url| non_blank(url)).collect();
        if !given.is_empty() {
            return Ok(given);
        }
        let of_profile = profile::read(self.named_profile())?.endpoints;
        let of_environment = SERVER_VARIABLES.into_iter().find_map(|name| Some((name, variable(name)?)));
        let named = match (of_environment, self.named_profile()) {
            (Some((_, urls)), None) => urls.split(',').filter_map(non_blank).collect(),
            (Some((source, _)), Some(name)) if of_profile.is_empty() => bail!(
                "the profile {name} has no endpoints, and {source} does not apply to a named profile; add them to the \
                 profile, or use --endpoints"
            ),
            _ => of_profile,
        };
        Ok(if named.is_empty() { local_endpoints() } else { named })
    }
}

/// Prefix of an endpoint that is a Unix socket.
const SOCKET_PREFIX: &str = "unix:";

/// The server on this machine: the socket in its data directory, if it exists, and its HTTP address.
fn local_endpoints() -> Vec<String> {
    let named = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
    let values = Inputs { flags: Vec::new(), environment: named.collect() }.read().values;
    let Some(Value::Addr(mut address)) = values.get("http.addr").value.clone() else {
        unreachable!("http.addr is an address with a default");
    };
    if address.is_unspecified() {
        address.host = "127.0.0.1".into();
    }
    let scheme = if values.is_given("http.cert") { "https" } else { "http" };
    let socket = server::socket::path(values.shown("dataDir").as_ref());
    let socket = socket.exists().then(|| format!("{SOCKET_PREFIX}{}", socket.display()));
    let own = format!("{scheme}://{address}");
    // For a test cluster, add the other nodes, because the first one may have failed.
    let nodes = Some(running(address.port)).filter(|nodes| nodes.contains(&own));
    socket.into_iter().chain(nodes.unwrap_or_else(|| vec![own])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(args: &str, expected: &str) {
        let args = args.split(' ').map(OsString::from);
        let moved =
            move_options_after_command(args).iter().map(|arg| arg.to_string_lossy().into_owned()).collect::<Vec<_>>();
        assert_eq!(moved.join(" "), expected);
    }

    /// Goal: server options work before and after the command name. Arguments of an external program do not change.
    #[test]
    fn flags_may_stand_before_the_command() {
        check("codeq --endpoints a,b leader", "codeq leader --endpoints a,b");
        check(
            "codeq --endpoints=a --timeout 1s leader transfer c",
            "codeq leader transfer c --endpoints=a --timeout 1s",
        );
        check("codeq --ca c worker run -- p --key k", "codeq worker run --ca c -- p --key k");
        check("codeq leader --endpoints a", "codeq leader --endpoints a");
        check("codeq --help", "codeq --help");
        check("codeq --endpoints", "codeq --endpoints");
        check("codeq", "codeq");
    }
}
