//! Decides who can access the server, from `auth.mode`, `insecure`, `env`, `http.addr` and the authentication
//! providers.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use crate::codeq::names_of;
use crate::files::{HttpFiles, TokensFile};
use crate::kinds::Address;
use crate::notice::Notice;
use crate::sources::read_by_others;
use crate::values::Values;
use auth::{AuthSettings, Issuer, OpenMode, Provider, Rules, read_issuers};

const ISSUERS: &str = "auth.issuers";
const ADDR: &str = "http.addr";
const CLIENT_ADDR: &str = "http.clientAddr";
const GRPC_ADDRS: [&str; 2] = ["grpc.workerAddr", "grpc.producerAddr"];

/// The result of the access settings.
pub(crate) struct Access {
    /// Listen address.
    pub(crate) addr: SocketAddr,
    /// Additional listen address.
    pub(crate) client_addr: Option<SocketAddr>,
    /// Listen addresses for gRPC alone.
    pub(crate) grpc_addrs: Vec<SocketAddr>,
    pub(crate) auth: AuthSettings,
    /// TLS files of the HTTP port.
    pub(crate) encryption: Option<HttpFiles>,
    /// File of the tokens with a cluster role.
    pub(crate) roles: Option<TokensFile>,
}

/// Decides who can access the server, and on which addresses.
pub(crate) fn decide(values: &Values, notices: &mut Vec<Notice>, problems: &mut Vec<String>) -> Access {
    let before = problems.len();
    let rules = Rules {
        default_tenant: values.maybe_text("auth.defaultTenant").map(str::to_owned),
        admin_is_operator: values.flag("auth.adminIsOperator"),
        wide_reads: values
            .maybe_flag("auth.wideReads")
            .unwrap_or(values.text("http.dialect") == "codeq" && !values.flag("auth.strict")),
        clock_skew: values.duration("auth.clockSkew"),
    };
    let issuers = issuers(values, &rules, problems);
    let mut producer = side(values, "producer", &rules, problems);
    let mut worker = side(values, "worker", &rules, problems);
    if let Some(tenant) = shared_tenant(values, producer.as_ref(), worker.as_ref()) {
        worker = side(values, "worker", &Rules { default_tenant: Some(tenant.clone()), ..rules }, problems);
        let text =
            format!("workers use the producers' token; without a tenant claim, it belongs to their tenant {tenant}");
        notices.push(Notice::info(text));
    }
    let roles = values.maybe_text("auth.tokensFile").map(TokensFile::open).transpose();
    let roles = roles.map_err(|why| problems.push(why)).ok().flatten();
    let encryption = encryption(values, notices, problems);
    let has_credentials = producer.is_some() || worker.is_some() || roles.is_some() || !issuers.is_empty();
    // An invalid provider still shows that the operator wants authentication.
    let is_certain = problems.len() == before
        && !values.get(ISSUERS).is_broken
        && !["producer", "worker"].iter().any(|side| {
            let parts = ["provider", "config", "jwks.url", "jwks.issuer", "jwks.audience"];
            parts.iter().any(|part| values.get(&format!("auth.{side}.{part}")).is_broken)
        });
    let is_insecure = values.flag("insecure");
    let mut listen = |name: &str, given: &Address| {
        resolve(given, has_credentials || is_insecure).unwrap_or_else(|| {
            problems.push(format!("{}: cannot resolve the host name", values.told(name)));
            SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), given.port)
        })
    };
    // If `http.addr` is not set, the server listens only on `http.clientAddr`.
    let client = values.maybe_addr(CLIENT_ADDR);
    let (first, second) = match client {
        Some(client) if !values.is_given(ADDR) => ((CLIENT_ADDR, client), None),
        client => ((ADDR, values.addr(ADDR)), client),
    };
    let addr = listen(first.0, first.1);
    let is_covered = |other: &SocketAddr| addr.port() == other.port() && (addr.ip().is_unspecified() || addr == *other);
    let client_addr = second.map(|given| listen(CLIENT_ADDR, given)).filter(|other| !is_covered(other));
    let mut grpc_addrs: Vec<(&str, SocketAddr)> = Vec::new();
    for name in GRPC_ADDRS {
        let Some(given) = values.maybe_addr(name) else { continue };
        let other = listen(name, given);
        if other.port() == 0 || grpc_addrs.iter().all(|(_, known)| *known != other) {
            grpc_addrs.push((name, other));
        }
    }
    let (on_http_ports, grpc_addrs): (Vec<_>, Vec<_>) =
        grpc_addrs.into_iter().partition(|(_, other)| other.port() != 0 && is_covered(other));
    let grpc_addrs: Vec<SocketAddr> = grpc_addrs.into_iter().map(|(_, other)| other).collect();
    for (name, _) in on_http_ports.iter().filter(|_| !values.flag("grpc.onHttpPort")) {
        problems.push(format!("{} is an HTTP address; set grpc.onHttpPort, or use another port", values.told(name)));
    }
    let beyond = client_addr.filter(|other| !other.ip().is_loopback());
    let is_local =
        addr.ip().is_loopback() && beyond.is_none() && grpc_addrs.iter().all(|other| other.ip().is_loopback());
    tell_of_tokens(producer.as_ref(), worker.as_ref(), notices);
    notices.extend(issuers.iter().filter_map(|issuer| weakness_of(issuer, "tokens")));
    for side in [&mut producer, &mut worker].into_iter().filter(|_| !issuers.is_empty()) {
        side.get_or_insert_default().add_issuers(&issuers);
    }
    let mut auth = AuthSettings {
        producer,
        worker,
        roles: roles.as_ref().map(|file| file.tokens.clone()),
        open: None,
        allow_producer_as_worker: values.flag("auth.allowProducerAsWorker"),
    };
    if !is_certain {
        return Access { addr, client_addr, grpc_addrs, auth, encryption, roles };
    }
    let listener = if beyond.is_some() && addr.ip().is_loopback() { CLIENT_ADDR } else { first.0 };
    let about = ["auth.mode", "insecure", "env", listener];
    let mode = values.text("auth.mode");
    let is_dev = values.text("env") == "dev";
    let told = |name: &str| values.told(name);
    let providers = "set auth.producer.provider and auth.worker.provider";
    let open = |names: Vec<String>| Some(OpenMode { names });
    match (mode, has_credentials) {
        ("open", true) => values.refuse_if(true, &about, problems, || {
            let names = [
                ISSUERS,
                "auth.producer.provider",
                "auth.producer.jwks.url",
                "auth.worker.provider",
                "auth.worker.jwks.url",
            ];
            let name = names.into_iter().find(|name| values.is_given(name)).unwrap_or("auth.tokensFile");
            format!("{} conflicts with configured credentials: {}; remove one", told("auth.mode"), told(name))
        }),
        (_, true) => {}
        ("configured", false) => values.refuse_if(true, &about, problems, || {
            format!("{} requires credentials, but none are configured; {providers}", told("auth.mode"))
        }),
        _ if mode == "open" || is_insecure => {
            let name = if mode == "open" { "auth.mode" } else { "insecure" };
            values.refuse_if(!is_dev, &about, problems, || {
                format!("{} disables authentication, which {} does not allow; {providers}", told(name), told("env"))
            });
            // An operator who disables authentication on an address also allows requests under the name of that
            // address.
            let given = std::iter::once(first.1).chain(second).filter(|address| !address.is_unspecified());
            let names = given.map(|address| address.host.clone()).collect();
            auth.open = open(names);
            notices.push(Notice::warning(format!(
                "{}: authentication is disabled; every client that can connect to {addr} can read and change all data",
                told(name)
            )));
        }
        _ if is_local && is_dev => {
            auth.open = open(Vec::new());
            let text = "no credentials are configured; the server accepts requests without a token, only from this \
                        machine";
            notices.push(Notice::info(text));
        }
        _ => values.refuse_if(true, &about, problems, || {
            format!(
                "no credentials are configured, which is allowed only on loopback with env = dev, not with {}, {}; \
                 {providers}, or insecure = true for a demonstration",
                told(listener),
                told("env")
            )
        }),
    }
    Access { addr, client_addr, grpc_addrs, auth, encryption, roles }
}

/// Reads the TLS files of the HTTP port, if they are set.
fn encryption(values: &Values, notices: &mut Vec<Notice>, problems: &mut Vec<String>) -> Option<HttpFiles> {
    let [certificate, key, authorities] =
        ["http.cert", "http.key", "http.clientCa"].map(|name| values.maybe_text(name));
    let (Some(certificate), Some(key)) = (certificate, key) else {
        let given = ["http.cert", "http.key", "http.clientCa"].into_iter().find(|name| values.is_given(name));
        if let Some(given) = given {
            let missing = if certificate.is_none() { "http.cert" } else { "http.key" };
            problems.push(format!("{} requires {missing}", values.told(given)));
        }
        return None;
    };
    notices.extend(read_by_others(key.as_ref()));
    HttpFiles::open(certificate, key, authorities).map_err(|why| problems.push(why)).ok()
}

/// Reads the issuers that both sides accept.
fn issuers(values: &Values, rules: &Rules, problems: &mut Vec<String>) -> Vec<Arc<Issuer>> {
    let Some(text) = values.maybe_text(ISSUERS) else { return Vec::new() };
    let refuse = |why| problems.push(format!("{ISSUERS} ({}): {why}", values.get(ISSUERS).origin));
    read_issuers(text, rules).map_err(refuse).unwrap_or_default()
}

/// Reads the authentication provider of one side, `producer` or `worker`: a provider with its configuration, or the
/// short form of `jwks`.
fn side(values: &Values, side: &str, rules: &Rules, problems: &mut Vec<String>) -> Option<Provider> {
    let name = |part: &str| format!("auth.{side}.{part}");
    let (provider, config) = (name("provider"), name("config"));
    let (url, issuer, audience) = (name("jwks.url"), name("jwks.issuer"), name("jwks.audience"));
    let about = [&provider, &config, &url, &issuer, &audience].map(String::as_str);
    // The audience of workers has a default, so it does not configure a provider by itself.
    let given = about[2..].iter().find(|name| values.is_given(name) && **name != "auth.worker.jwks.audience");
    let mut refuse = |text: &dyn Fn() -> String| values.refuse_if(true, &about, problems, text);
    let origin = |name: &str| &values.get(name).origin;
    let (kind, json, place) = match (values.maybe_text(&provider), values.maybe_text(&config), given) {
        (Some(_), _, Some(short)) => {
            refuse(&|| format!("{} conflicts with {}; remove one", values.told(short), values.told(&provider)));
            return None;
        }
        (Some(kind), Some(json), None) => {
            (kind, json.to_owned(), format!("{} with {config} ({})", values.told(&provider), origin(&config)))
        }
        (Some(_), None, None) => {
            refuse(&|| format!("{} requires {config}", values.told(&provider)));
            return None;
        }
        (None, Some(_), _) => {
            refuse(&|| format!("{config} ({}) requires {provider}", origin(&config)));
            return None;
        }
        (None, None, Some(short)) => {
            let parts = [&url, &issuer, &audience].map(|name| values.maybe_text(name));
            let [Some(url), Some(issuer), Some(audience)] = parts else {
                let missing = [&url, &issuer, &audience].into_iter().find(|name| values.maybe_text(name).is_none());
                let missing = missing.expect("one of them has no value");
                let codeq = names_of(missing).into_iter().next().map(|name| format!(" ({name})")).unwrap_or_default();
                refuse(&|| format!("{} requires {missing}{codeq}", values.told(short)));
                return None;
            };
            let json = serde_json::json!({"jwksUrl": url, "issuer": issuer, "audience": audience});
            ("jwks", json.to_string(), values.told(short))
        }
        (None, None, None) => return None,
    };
    Provider::from_config(kind, &json, rules).map_err(|why| problems.push(format!("{place}: {why}"))).ok()
}

/// The tenant of the producers, if the workers have only their tokens and would never receive a task. codeQ's files for
/// development give one token a subject for each side and no tenant, and each subject would be a tenant of its own.
fn shared_tenant(values: &Values, producer: Option<&Provider>, worker: Option<&Provider>) -> Option<String> {
    let (producer, worker) = (producer?, worker?);
    let tenants: BTreeSet<&str> = producer.tokens().tenants().collect();
    let tenant = tenants.first().filter(|_| tenants.len() == 1)?;
    let is_shared = values.text("http.dialect") == "codeq"
        && !values.is_given("auth.defaultTenant")
        && producer.issuers().is_empty()
        && worker.issuers().is_empty()
        && worker.tokens().are_among(producer.tokens())
        && worker.tokens().tenants().all(|other| other != *tenant);
    is_shared.then(|| (*tenant).to_owned())
}

/// Resolves a listen address. Prefers IPv4. An empty host means all interfaces if `for_everybody`, otherwise loopback.
pub(crate) fn resolve(given: &Address, for_everybody: bool) -> Option<SocketAddr> {
    if given.host.is_empty() {
        let host = if for_everybody { Ipv4Addr::UNSPECIFIED } else { Ipv4Addr::LOCALHOST };
        return Some(SocketAddr::new(IpAddr::V4(host), given.port));
    }
    let found = (given.host.as_str(), given.port).to_socket_addrs().map(Vec::from_iter).unwrap_or_default();
    let best = found.iter().find(|addr| addr.is_ipv4()).or(found.first());
    best.copied()
}

/// Whether `env` was explicitly set to `dev`.
pub(crate) fn is_for_development(values: &Values) -> bool {
    values.is_given("env") && values.text("env") == "dev"
}

/// Refuses each weakness, except in a declared demonstration. Without `env = dev`, it is then a warning.
pub(crate) fn judge_weaknesses(values: &Values, notices: &mut [Notice], problems: &mut Vec<String>) {
    let is_open = values.flag("insecure") || values.text("auth.mode") == "open";
    let is_strict = values.flag("auth.strict");
    for notice in notices.iter_mut().filter(|notice| notice.is_weakness) {
        notice.is_warning = !is_for_development(values);
        if is_strict {
            problems.push(format!("{} (auth.strict)", notice.text));
        } else if notice.is_warning && !is_open {
            problems.push(format!("{} (for a demonstration, set env = dev)", notice.text));
        }
    }
}

/// Returns the weakness of an issuer of `tokens`.
fn weakness_of(issuer: &Issuer, tokens: &str) -> Option<Notice> {
    let what = "sends its keys without encryption, so that others can replace them; use https";
    let text = format!("the issuer of {tokens} with the keys at {} {what}", issuer.url());
    issuer.is_readable().then(|| Notice::weakness(text))
}

/// Adds notices about weak tokens and issuers, and about tenants that do not match.
fn tell_of_tokens(producer: Option<&Provider>, worker: Option<&Provider>, notices: &mut Vec<Notice>) {
    for (side, provider) in [("producer", producer), ("worker", worker)] {
        let Some(provider) = provider else { continue };
        notices.extend(provider.issuers().iter().filter_map(|issuer| weakness_of(issuer, &format!("{side} tokens"))));
        let ignored = Vec::from_iter(provider.tokens().ignored()).join(", ");
        if !ignored.is_empty() {
            notices.push(Notice::warning(format!("members of auth.{side}.config without effect: {ignored}")));
        }
        let mut weaknesses: Vec<&str> = provider.tokens().weaknesses().collect();
        weaknesses.sort_unstable();
        weaknesses.dedup();
        for weakness in weaknesses {
            let text = format!("a token in auth.{side}.config {weakness}; create tokens with codeq credentials create");
            notices.push(Notice::weakness(text));
        }
    }
    if let (Some(producer), Some(worker)) = (producer, worker) {
        let list = |provider: &Provider| {
            let mut tenants: Vec<String> = provider.tokens().tenants().map(str::to_owned).collect();
            tenants.sort_unstable();
            tenants.dedup();
            tenants
        };
        let (producers, workers) = (list(producer), list(worker));
        // The tenants of issued tokens are not known here.
        let are_known = producer.issuers().is_empty() && worker.issuers().is_empty();
        if are_known
            && !producers.is_empty()
            && !workers.is_empty()
            && !producers.iter().any(|tenant| workers.contains(tenant))
        {
            let text = format!(
                "producer tokens belong to tenant {}, worker tokens to {}, so workers receive no tasks; set the same \
                 tenantId in both, or set auth.defaultTenant",
                producers.join(", "),
                workers.join(", ")
            );
            notices.push(Notice::warning(text));
        }
    }
}
