//! Finds the principal of a request's credentials, and checks that it may do the action of the route.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::{Code, Problem};
use data_encoding::BASE64;
use futures_util::future::join_all;
use parking_lot::RwLock;
use queue::search::ALL_TENANTS;
use sha2::{Digest, Sha256};

use crate::action::{Action, Side};
use crate::diagnosis::Diagnosis;
use crate::issuer::Issuer;
use crate::jwt::Token;
use crate::open::{OpenMode, is_own_site};
use crate::principal::Principal;
use crate::provider::Provider;
use crate::refusal::Refusal;
use crate::role_tokens::RoleTokens;
use crate::roles::{ClusterRole, is_tenant};
use crate::throttle::Throttle;

/// Interval at which the token of an open stream is checked.
const RECHECK: Duration = Duration::from_secs(5);

/// Authentication settings.
#[derive(Clone, Debug, Default)]
pub struct AuthSettings {
    /// Provider of producers.
    pub producer: Option<Provider>,
    /// Provider of workers.
    pub worker: Option<Provider>,
    /// Open mode: requests need no token. For development.
    pub open: Option<OpenMode>,
    /// Whether worker routes accept producer tokens.
    pub allow_producer_as_worker: bool,
    /// Tokens with cluster roles. Replaced when the file is reloaded.
    pub roles: Option<Arc<RwLock<RoleTokens>>>,
}

impl AuthSettings {
    /// The issuers of accepted tokens. One that both sides share comes once.
    pub fn issuers(&self) -> impl Iterator<Item = &Arc<Issuer>> {
        let [producers, workers] =
            [&self.producer, &self.worker].map(|side| side.as_ref().map_or(&[][..], Provider::issuers));
        let is_new = move |issuer: &&Arc<Issuer>| !producers.iter().any(|known| Arc::ptr_eq(known, issuer));
        producers.iter().chain(workers.iter().filter(is_new))
    }
}

/// The credentials of a request.
#[derive(Clone, Copy, Debug)]
pub struct Credentials<'a> {
    /// The header `Authorization`.
    pub authorization: Option<&'a [u8]>,
    /// The tenant that the request names. The token must have a grant in it.
    pub tenant: Option<&'a str>,
    /// Address of the client.
    pub from: IpAddr,
}

/// The credentials of a stream, which outlive its first request.
#[derive(Clone)]
pub struct Proof {
    /// See [`Credentials::authorization`].
    pub authorization: Option<Box<[u8]>>,
    /// See [`Credentials::tenant`].
    pub tenant: Option<Box<str>>,
    /// Address of the client.
    pub from: IpAddr,
}

impl Proof {
    /// Borrows the credentials.
    pub fn credentials(&self) -> Credentials<'_> {
        Credentials { authorization: self.authorization.as_deref(), tenant: self.tenant.as_deref(), from: self.from }
    }
}

/// Authenticates requests.
#[derive(Debug)]
pub struct Authenticator {
    settings: AuthSettings,
    /// Principal of requests that need no token.
    anybody: Arc<Principal>,
    /// Principal of requests through the socket in the data directory.
    owner: Arc<Principal>,
    throttle: Throttle,
}

impl Authenticator {
    /// Creates an authenticator.
    pub fn new(settings: AuthSettings) -> Authenticator {
        let owner = Arc::new(Principal::with_role("the local socket", ClusterRole::Admin));
        Authenticator { settings, anybody: Arc::new(Principal::anybody()), owner, throttle: Throttle::default() }
    }

    /// Whether requests need no token.
    pub fn is_open(&self) -> bool {
        self.settings.open.is_some()
    }

    /// Refuses cross-site requests to a server in open mode, and those that use a password stored in the browser.
    ///
    /// # Errors
    /// The error response.
    pub fn check_origin(
        &self,
        host: Option<&str>,
        origin: Option<&str>,
        changes: bool,
        authorization: Option<&[u8]>,
    ) -> Result<(), Box<Problem>> {
        match &self.settings.open {
            Some(open) => open.check(host, origin, changes),
            None if changes && is_ambient(authorization) && !is_own_site(host, origin) => {
                let detail = "with Basic authentication, the server accepts changes only from its own pages";
                Err(Box::new(Problem::new(Code::OriginNotAllowed, detail)))
            }
            None => Ok(()),
        }
    }

    /// Authenticates a request. Waits only if no known key of its issuer verifies the token.
    ///
    /// # Errors
    /// The error response.
    pub async fn authenticate(
        &self,
        action: Action,
        credentials: &Credentials<'_>,
    ) -> Result<Arc<Principal>, Box<Problem>> {
        if action == Action::Open {
            return Ok(self.anybody.clone());
        }
        if self.is_open() {
            return within(action, self.anybody.clone(), credentials.tenant);
        }
        within(action, self.identify(action, credentials).await?, credentials.tenant)
    }

    /// Completes when `proof` no longer gives `principal`: its token has expired, was removed, or has other grants.
    /// Returns the error response. An issuer that is away ends no stream before its token expires.
    pub async fn revoked(&self, action: Action, proof: &Proof, principal: &Principal) -> Box<Problem> {
        loop {
            let left = principal.time_left().unwrap_or(RECHECK);
            if left.is_zero() {
                return Refusal::Expired.problem();
            }
            tokio::time::sleep(left.min(RECHECK)).await;
            match self.authenticate(action, &proof.credentials()).await {
                Ok(current) if *current == *principal => {}
                Ok(_) => return Refusal::Unknown.problem(),
                Err(problem) if problem.code == Code::IssuerUnavailable => {}
                Err(problem) => return problem,
            }
        }
    }

    /// The owner of a token of any kind, or the error response for it, and the details. An invalid token counts as an
    /// attempt, as in any other request.
    pub async fn explain(&self, credentials: &Credentials<'_>) -> (Result<Arc<Principal>, Box<Problem>>, Diagnosis) {
        if self.is_open() {
            return (Ok(self.anybody.clone()), Diagnosis::default());
        }
        let owner = self.identify(Action::Identify, credentials).await;
        let diagnosis = match (&owner, token_of(credentials.authorization)) {
            (_, Err(problem)) => Diagnosis { reason: problem.detail, ..Diagnosis::default() },
            // The diagnosis would show whether a guess is right.
            (Err(problem), Ok(token)) if self.throttle.is_blocked(credentials.from, &token) => {
                Diagnosis { reason: problem.detail.clone(), ..Diagnosis::default() }
            }
            (Err(problem), Ok(token)) if problem.code == Code::IssuerUnavailable => {
                Diagnosis { reason: problem.detail.clone(), ..self.diagnose(&token) }
            }
            (_, Ok(token)) => self.diagnose(&token),
        };
        let in_tenant =
            |owner: Arc<Principal>| within(Action::Identify, owner.clone(), credentials.tenant).unwrap_or(owner);
        (owner.map(in_tenant), diagnosis)
    }

    /// Checks the token of a request, and counts it if it is invalid.
    async fn identify(&self, action: Action, credentials: &Credentials<'_>) -> Result<Arc<Principal>, Box<Problem>> {
        let (token, from) = (&*token_of(credentials.authorization)?, credentials.from);
        if self.throttle.is_blocked(from, token) {
            return Err(throttled());
        }
        let mut checked = self.check(action, token);
        if is_refused(&checked) {
            // The future is large, and most requests do not need it.
            checked = Box::pin(self.check_with_new_keys(action, token)).await;
        }
        match checked.as_ref().map_err(|problem| problem.code) {
            Ok(_) => self.throttle.on_accepted(token),
            Err(code @ (Code::InvalidCredentials | Code::TenantInvalid | Code::RoleRequired)) => {
                let is_excessive = self.throttle.on_refused(from, token, || self.diagnose(token).reason);
                if is_excessive && code == Code::InvalidCredentials {
                    return Err(throttled());
                }
            }
            Err(_) => {}
        }
        checked
    }

    /// Checks a refused token again, after its issuer's keys or UserInfo have been fetched if that can help.
    async fn check_with_new_keys(&self, action: Action, token: &str) -> Result<Arc<Principal>, Box<Problem>> {
        let read = Token::read(token).ok();
        let named = read.as_ref().and_then(Token::issuer);
        let mut waits = Vec::new();
        for issuer in self.settings.issuers() {
            if Some(issuer.name()) == named {
                waits.push(issuer.fetch_for(token));
            }
        }
        let away = join_all(waits).await.into_iter().find_map(Result::err);
        let checked = self.check(action, token);
        if let Some(detail) = away.filter(|_| is_refused(&checked)) {
            return Err(Box::new(Problem::new(Code::IssuerUnavailable, detail).retry_after(1_000)));
        }
        checked
    }

    fn diagnose(&self, token: &str) -> Diagnosis {
        Diagnosis::of(token, &Vec::from_iter(self.settings.producer.iter().chain(&self.settings.worker)))
    }

    /// The owner of a token, whatever its rights.
    pub fn owner_of(&self, authorization: Option<&[u8]>) -> Option<Arc<Principal>> {
        self.anybody_known(&token_of(authorization).ok()?).ok()
    }

    /// Whether these credentials permit `action`, without counting a refusal and without waiting for a key.
    ///
    /// # Errors
    /// The error response that a request would get.
    pub fn allows(&self, action: Action, credentials: &Credentials<'_>) -> Result<(), Box<Problem>> {
        let principal = match self.is_open() {
            true => self.anybody.clone(),
            false => self.check(action, &token_of(credentials.authorization)?)?,
        };
        within(action, principal, credentials.tenant).map(drop)
    }

    /// The principal of a request without a token through the socket in the data directory: an administrator of the
    /// cluster. Requests about the tasks of a tenant must name the tenant.
    ///
    /// # Errors
    /// The route requires a token.
    pub fn owner(&self, action: Action, tenant: Option<&str>) -> Result<Arc<Principal>, Box<Problem>> {
        match action.side() {
            _ if self.is_open() => within(action, self.anybody.clone(), tenant),
            Side::Workers => Err(missing_token()),
            Side::Producers if tenant.is_none() => Err(missing_token()),
            Side::Producers | Side::Either => within(action, self.owner.clone(), tenant),
        }
    }

    /// The principal of a token, as the provider for `action` knows it.
    fn check(&self, action: Action, token: &str) -> Result<Arc<Principal>, Box<Problem>> {
        let (checked, other_side, refusal) = match action.side() {
            Side::Producers => (self.producer_or_operator(token), &self.settings.worker, Refusal::OfWorker),
            Side::Workers => (self.worker(token), &self.settings.producer, Refusal::OfProducer),
            Side::Either => return self.anybody_known(token),
        };
        let is_unknown = checked.as_ref().is_err_and(|problem| *problem == Refusal::Unknown.problem());
        if is_unknown && other_side.as_ref().is_some_and(|provider| provider.find(token).is_ok()) {
            return Err(refusal.problem());
        }
        checked
    }

    /// The principal of a valid token of any kind. A token of both sides has the grants of both.
    fn anybody_known(&self, token: &str) -> Result<Arc<Principal>, Box<Problem>> {
        if let Some(principal) = self.role_of(token) {
            return Ok(principal);
        }
        let worker = self.settings.worker.as_ref().and_then(|workers| workers.find_worker(token).ok());
        let producer = self.settings.producer.as_ref().map_or(Err(Refusal::Unknown), |producers| producers.find(token));
        match (worker.filter(|worker| worker.has_queues()), producer) {
            (Some(worker), Ok(producer)) => Ok(worker.with(&producer)),
            (Some(worker), Err(_)) => Ok(worker),
            (None, producer) => producer.map_err(Refusal::problem),
        }
    }

    /// The principal of a token in the file of cluster tokens.
    fn role_of(&self, token: &str) -> Option<Arc<Principal>> {
        let roles = self.settings.roles.as_ref()?;
        let digest = Sha256::digest(token.as_bytes()).into();
        roles.read().find(&digest)
    }

    fn producer_or_operator(&self, token: &str) -> Result<Arc<Principal>, Box<Problem>> {
        let producer = match &self.settings.producer {
            Some(producers) => producers.find(token).map_err(Refusal::problem),
            None => Err(not_configured("producer validator not configured")),
        };
        producer.or_else(|refused| match self.anybody_known(token) {
            Ok(principal) if principal.may(Action::Operate) => Ok(principal),
            _ => Err(refused),
        })
    }

    /// The principal of a worker token or, with `allow_producer_as_worker`, of a producer token.
    fn worker(&self, token: &str) -> Result<Arc<Principal>, Box<Problem>> {
        let first = match &self.settings.worker {
            Some(workers) => workers.find_worker(token).and_then(Principal::as_worker).map_err(Refusal::problem),
            None => Err(not_configured("worker validator not configured")),
        };
        match (first, &self.settings.producer) {
            (Err(refused), Some(producers)) if self.settings.allow_producer_as_worker => {
                // A token that cannot work as a producer either gets the reason for that.
                let reader = || producers.find(token).ok().filter(|found| found.may(Action::Inspect));
                producers.find_as_worker(token).or_else(reader).ok_or(refused)
            }
            (first, _) => first,
        }
    }
}

/// Whether the token itself was refused, not only its rights.
fn is_refused(checked: &Result<Arc<Principal>, Box<Problem>>) -> bool {
    matches!(checked, Err(problem) if problem.code == Code::InvalidCredentials)
}

/// The principal in the tenant that the request names, or in its own, if it may do `action` there.
fn within(action: Action, principal: Arc<Principal>, named: Option<&str>) -> Result<Arc<Principal>, Box<Problem>> {
    // An empty list would suggest that no tenant has any tasks.
    let lists_all = action == Action::List && principal.tenant.is_empty() && principal.may(Action::Operate);
    let principal = match named.or(lists_all.then_some(ALL_TENANTS)) {
        Some(named) if *named != *principal.tenant => {
            let there = principal.in_tenant(named);
            if !principal.may(Action::Operate) && !there.may(Action::ReadTask) {
                let detail = match principal.choice_of_tenants().join(", ") {
                    own if own.is_empty() => {
                        "only an operator of the cluster can act in another tenant; send the request without a tenant"
                            .into()
                    }
                    own => format!("the token has no role in this tenant; name one of {own}"),
                };
                return Err(Box::new(Problem::new(Code::OperatorRequired, detail)));
            }
            // Some lists show all tenants. The other reads refuse it later.
            if !is_tenant(named) && (named != ALL_TENANTS || action.changes_a_tenant()) {
                let detail = "a tenant name matches [a-z][a-z0-9-]{1,62}";
                return Err(Box::new(Problem::new(Code::InvalidField, detail).field("tenant")));
            }
            Arc::new(there)
        }
        _ => principal,
    };
    principal.check(action).map(|()| principal)
}

fn not_configured(error: &'static str) -> Box<Problem> {
    let detail = "no authentication provider is configured for this route";
    Box::new(Problem::new(Code::AuthNotConfigured, detail).error(error))
}

fn throttled() -> Box<Problem> {
    let detail = "too many invalid tokens from this address; check the token, and retry in a minute";
    Box::new(Problem::new(Code::AuthThrottled, detail).retry_after(60_000))
}

const SEND_TOKEN: &str = "send the header Authorization: Bearer <token>";

fn missing_token() -> Box<Problem> {
    Box::new(Problem::new(Code::MissingCredentials, SEND_TOKEN).error("missing Authorization header"))
}

/// The token in an `Authorization` header: that of `Bearer`, or the password of `Basic` with any user name.
pub fn token_of(authorization: Option<&[u8]>) -> Result<Cow<'_, str>, Box<Problem>> {
    let malformed =
        || Box::new(Problem::new(Code::InvalidCredentials, SEND_TOKEN).error("invalid Authorization format"));
    let value = authorization.ok_or_else(missing_token)?;
    let value = std::str::from_utf8(value).map_err(|_| malformed())?.trim();
    if value.is_empty() {
        return Err(missing_token());
    }
    match value.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") && !token.trim().is_empty() => {
            Ok(token.trim().into())
        }
        Some((scheme, pair)) if scheme.eq_ignore_ascii_case("basic") => {
            let pair = BASE64.decode(pair.trim().as_bytes()).ok().and_then(|pair| String::from_utf8(pair).ok());
            let password = pair.as_deref().and_then(|pair| pair.split_once(':')).map(|(_, password)| password);
            password.filter(|token| !token.is_empty()).map(|token| token.to_owned().into()).ok_or_else(malformed)
        }
        _ => Err(malformed()),
    }
}

/// Whether a browser sends this header automatically, so that pages of other sites can trigger authenticated requests.
pub fn is_ambient(authorization: Option<&[u8]>) -> bool {
    authorization.is_some_and(|value| value.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"basic ")))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use serde_json::{Value, json};

    use super::*;
    use crate::accepted::Rules;

    /// Whether a token that both providers know, each with these claims, may do `action`.
    fn allows(producer: &Value, worker: &Value, action: Action) -> bool {
        let provider = |mut config: Value, claims: &Value| {
            config["token"] = json!("a-token-of-both-sides");
            config["subject"] = json!("acme");
            config["raw"] = claims.clone();
            Some(Provider::from_config("static", &config.to_string(), &Rules::default()).expect("it is valid"))
        };
        let settings = AuthSettings {
            producer: provider(json!({}), producer),
            worker: provider(json!({ "eventTypes": ["mail"], "scopes": ["codeq:claim"] }), worker),
            ..AuthSettings::default()
        };
        let authorization = Some(&b"Bearer a-token-of-both-sides"[..]);
        let credentials = Credentials { authorization, tenant: None, from: Ipv4Addr::LOCALHOST.into() };
        Authenticator::new(settings).allows(action, &credentials).is_ok()
    }

    /// Goal: a token of both producers and workers has the cluster roles of both sides, and no more.
    #[test]
    fn a_token_of_both_sides_has_both_cluster_roles() {
        let none = json!({});
        let [viewer, admin] = ["viewer", "admin"].map(|role| json!({ "clusterRole": role }));
        for (producer, worker) in [(&admin, &none), (&none, &admin), (&admin, &viewer), (&viewer, &admin)] {
            assert!(allows(producer, worker, Action::AdministerCluster), "{producer} {worker}");
            assert!(allows(producer, worker, Action::Claim), "{producer} {worker}");
        }
        assert!(allows(&viewer, &none, Action::ViewCluster));
        assert!(!allows(&viewer, &none, Action::Operate));
        assert!(!allows(&none, &none, Action::ViewCluster));
        let bound = json!({ "codeq_binding": { "policy": "Subscribe", "topicId": "acme.mail" } });
        assert!(!allows(&admin, &bound, Action::Operate));
    }
}
