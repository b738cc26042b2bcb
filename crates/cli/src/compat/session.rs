//! Chooses the server and the tokens for one of codeQ's commands.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use client::{AnyRequest, Builder, Client};
use tls::ClientTls;

use crate::compat::options::GlobalArgs;
use crate::remote::codeq_profile::{Profile, profile};
use crate::remote::endpoint::read_token;
use crate::remote::profile as profiles;
use crate::remote::tokens::{Side, Tokens, non_blank, variable};

/// The server that codeQ's commands use by default.
pub(crate) const BASE_URL: &str = "http://localhost:8080";

/// The token that they send by default.
const PRODUCER_TOKEN: &str = "producer-token";

/// codeQ's time limit for a response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The server and the tokens of a command.
pub(super) struct Session {
    endpoints: Vec<String>,
    tokens: Tokens,
    is_admin: bool,
}

impl Session {
    /// Chooses each value from the options, the environment, the profile and codeQ's defaults, in this order.
    /// If none names a server, CODEQ_ENDPOINTS does, and this program's variables for a token apply too.
    ///
    /// # Errors
    /// A profile or a token file cannot be read, or a variable contradicts a named profile.
    pub(super) fn new(global: &GlobalArgs) -> Result<Session> {
        let named = named_profile(global)?;
        let is_named = named.is_some();
        let profile = named.map_or_else(|| profile(None).map(Option::unwrap_or_default), Ok)?;
        let mut known = profile.tokens();
        let choose = |option: &Option<String>, name: &str, known: Option<String>| match (
            option.as_deref().and_then(non_blank),
            variable(name),
            known,
        ) {
            (None, Some(value), Some(known)) if is_named && value != known => {
                bail!("{name} differs from the named profile; unset it, or choose with an option")
            }
            (option, value, known) => Ok(option.or(value).or(known)),
        };
        let base_url = choose(&global.base_url, "CODEQ_BASE_URL", non_blank(&profile.base_url))?;
        let urls = match (base_url, variable("CODEQ_ENDPOINTS")) {
            (Some(urls), _) => urls,
            (None, Some(_)) if is_named => bail!("the named profile has no server; add one, or use --base-url"),
            (None, Some(urls)) => {
                if let Some(token) = own_token()? {
                    known = Tokens { producer: Some(token), worker: None };
                }
                urls
            }
            (None, None) => BASE_URL.into(),
        };
        let endpoints: Vec<String> = urls.split(',').filter_map(non_blank).collect();
        let producer = choose(&global.producer_token, "CODEQ_PRODUCER_TOKEN", known.producer)?;
        let producer = Some(producer.unwrap_or_else(|| PRODUCER_TOKEN.into()));
        let worker = choose(&global.worker_token, "CODEQ_WORKER_TOKEN", known.worker)?;
        let from_variable = variable("CODEQ_ADMIN").map(|text| ["1", "true", "yes"].contains(&&*text.to_lowercase()));
        let are_local = endpoints.iter().map(String::as_str).all(is_local);
        let is_admin = global.admin.or(from_variable).unwrap_or(profile.admin || are_local);
        Ok(Session { endpoints, tokens: Tokens { producer, worker }, is_admin })
    }

    /// Which token a side uses, as codeQ calls it.
    pub(super) fn source(&self, side: Side) -> &'static str {
        if side == Side::Worker && self.tokens.worker.is_some() { "worker" } else { "producer" }
    }

    /// # Errors
    /// The URL or the token is invalid.
    pub(super) fn client(&self, side: Side) -> Result<Client> {
        let builder = builder(&self.endpoints)?.timeout(TIMEOUT);
        Ok(self.tokens.of(side).into_iter().fold(builder, Builder::token).build()?)
    }

    /// Adds the headers of codeQ's command line. Payloads are returned as text.
    pub(super) fn prepared(&self, request: AnyRequest) -> AnyRequest {
        let request = request.header("codeq-payload", "string");
        if self.is_admin { request.header("x-role", "ADMIN") } else { request }
    }
}

/// The profile that `--profile` or CODEQ_PROFILE names, from the file of either program. As in codeQ, the variable may
/// name one that does not exist.
fn named_profile(global: &GlobalArgs) -> Result<Option<Profile>> {
    let flag = global.profile.as_deref();
    let Some(name) = flag.map(str::to_owned).or_else(|| variable("CODEQ_PROFILE")) else { return Ok(None) };
    ensure!(!name.trim().is_empty(), "--profile is empty; if it is a variable, check that it is set");
    let found = match (profile(Some(&name))?, profiles::read(Some(&name))) {
        (Some(found), _) => found,
        (None, Err(_)) if flag.is_none() => return Ok(None),
        (None, own) => {
            let own = own?;
            let token = own.token_file.as_deref().map(read_token).transpose()?;
            Profile::of(own.endpoints.join(","), token.unwrap_or_default())
        }
    };
    let rival =
        ["CODEQ_ENDPOINTS", "CODEQ_TOKEN", "CODEQ_TOKEN_FILE"].into_iter().find(|name| variable(name).is_some());
    match rival.filter(|_| flag.is_none()) {
        Some(rival) => bail!("both CODEQ_PROFILE and {rival} are set; unset one, or choose with --profile {name}"),
        None => Ok(Some(found)),
    }
}

/// The token in CODEQ_TOKEN, or else in the file that CODEQ_TOKEN_FILE names.
fn own_token() -> Result<Option<String>> {
    let of_file = || variable("CODEQ_TOKEN_FILE").map(|path| read_token(path.as_ref()));
    variable("CODEQ_TOKEN").map(Ok).or_else(of_file).transpose()
}

fn is_local(url: &str) -> bool {
    let address = url.split_once("//").map_or(url, |(_, address)| address);
    matches!(address.split([':', '/']).next(), Some("localhost" | "127.0.0.1"))
}

/// Configures a client of the servers at `urls`. With HTTPS, it trusts the certificate authorities in the file that
/// CODEQ_CA names, or else those of the system.
///
/// # Errors
/// There are no valid certificates.
fn builder(urls: &[String]) -> Result<Builder> {
    let builder = Client::builder(urls);
    if !urls.iter().any(|url| url.starts_with("https://")) {
        return Ok(builder);
    }
    let Some(path) = variable("CODEQ_CA") else { return Ok(builder) };
    let pem = std::fs::read(&path).with_context(|| format!("cannot read {path}"))?;
    Ok(builder.tls(ClientTls::new(&pem, None)?))
}
