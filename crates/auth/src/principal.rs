//! The principal of a request.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use base::Millis;
use serde_json::{Map, Value};

use crate::access::Refusal;
use crate::binding::Binding;
use crate::roles::{ClusterRole, ReadOnlyRole};
use crate::scope;

/// The claims that can contain the tenant.
const TENANT_CLAIMS: [&str; 5] = ["tid", "tenantId", "tenant_id", "organizationId", "organization_id"];

/// The sender of a request, with its rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// Tenant whose queues it can access. Empty for tokens with only a cluster role.
    pub tenant: Arc<str>,
    /// Subject of the token. For a worker, the worker id.
    pub subject: Arc<str>,
    /// Queues from which it can claim tasks.
    pub event_types: EventTypes,
    /// Whether it can administer its tenant.
    pub is_admin: bool,
    /// The role that limits it to reading, if it has one.
    pub read_only: Option<ReadOnlyRole>,
    /// Cluster role. An operator of the cluster administers every tenant.
    pub cluster_role: Option<ClusterRole>,
    /// The only queue that it can use, if its issuer has bound it to one.
    pub binding: Option<Binding>,
    /// Whether its only role is `worker`, so that it cannot use the routes of producers.
    pub only_works: bool,
    scopes: BTreeSet<String>,
}

/// Queues from which a worker can claim tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventTypes {
    /// All.
    Any,
    /// Only these.
    Listed(BTreeSet<String>),
}

impl EventTypes {
    /// Whether no queue is allowed.
    pub fn is_empty(&self) -> bool {
        matches!(self, EventTypes::Listed(listed) if listed.is_empty())
    }

    /// Whether the queue `command` is allowed.
    pub fn allow(&self, command: &str) -> bool {
        match self {
            EventTypes::Any => true,
            EventTypes::Listed(listed) => listed.contains(command),
        }
    }
}

/// The settings that apply to the tokens of all providers.
#[derive(Clone, Debug)]
pub struct Rules {
    /// Tenant of tokens without a tenant claim. `None`: the subject is the tenant.
    pub default_tenant: Option<String>,
    /// Whether administrators of a tenant also have the cluster role `operator`.
    pub admin_is_operator: bool,
    /// Tolerance for the clocks of issuers.
    pub clock_skew: Millis,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules { default_tenant: None, admin_is_operator: false, clock_skew: Millis::from_secs(60) }
    }
}

/// The claims of a token.
#[derive(Clone, Debug, Default)]
pub(crate) struct Claims {
    pub(crate) subject: String,
    pub(crate) scopes: Vec<String>,
    pub(crate) event_types: Vec<String>,
    pub(crate) role: Option<String>,
    pub(crate) cluster_role: Option<String>,
    /// The values of all tenant claims that are present.
    pub(crate) tenants: Vec<String>,
    pub(crate) binding: Option<Value>,
    /// The token has a cluster role and no tenant. Only the rules of an issuer set it.
    pub(crate) is_of_cluster: bool,
    /// The token's only role is `worker`. Only the rules of an issuer set it.
    pub(crate) only_works: bool,
}

impl Claims {
    /// Reads the claims of a token. A tenant claim that is not text counts as an invalid tenant.
    pub(crate) fn read(claims: &Map<String, Value>) -> Claims {
        let text = |name: &str| claims.get(name).and_then(Value::as_str).map(str::to_owned);
        // A list is an array, or for scopes a text with spaces.
        let list = |name: &str| match claims.get(name) {
            Some(Value::String(text)) => text.split_whitespace().map(str::to_owned).collect(),
            Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
            _ => Vec::new(),
        };
        let tenants = TENANT_CLAIMS.iter().filter(|name| claims.contains_key(**name));
        Claims {
            subject: text("sub").unwrap_or_default(),
            scopes: [list("scope"), list("scp")].concat(),
            event_types: list("eventTypes"),
            role: text("role").or_else(|| ReadOnlyRole::of_list(&list("role")).map(|role| role.name().into())),
            cluster_role: text("clusterRole"),
            tenants: tenants.map(|name| text(name).unwrap_or_default()).collect(),
            binding: claims.get("codeq_binding").cloned(),
            ..Claims::default()
        }
    }
}

/// The rights of an accepted token.
#[derive(Clone, Debug)]
pub(crate) struct Accepted {
    pub(crate) principal: Result<Arc<Principal>, Refusal>,
    /// The same with worker rights on all queues. `None` for a token that is bound to one queue, or is no producer.
    pub(crate) as_worker: Option<Arc<Principal>>,
}

impl Accepted {
    pub(crate) fn of(claims: &Claims, rules: &Rules) -> Accepted {
        let principal = Principal::from_claims(claims, rules).map(Arc::new);
        let unbound = principal.as_ref().ok().filter(|principal| principal.binding.is_none() && !principal.only_works);
        let as_worker = unbound.map(|principal| Arc::new(principal.with_worker_rights()));
        Accepted { principal, as_worker }
    }
}

impl Principal {
    /// The principal of requests that need no token.
    pub fn anybody() -> Principal {
        Principal {
            tenant: "default".into(),
            subject: "default".into(),
            event_types: EventTypes::Any,
            is_admin: true,
            read_only: None,
            cluster_role: Some(ClusterRole::Admin),
            binding: None,
            only_works: false,
            scopes: scope::OF_WORKERS.iter().map(|scope| (*scope).to_owned()).collect(),
        }
    }

    /// A principal with a cluster role and no tenant. The empty name is not a valid tenant.
    pub(crate) fn with_role(name: &str, role: ClusterRole) -> Principal {
        Principal {
            tenant: "".into(),
            subject: name.into(),
            event_types: EventTypes::Listed(BTreeSet::new()),
            is_admin: false,
            read_only: None,
            cluster_role: Some(role),
            binding: None,
            only_works: false,
            scopes: BTreeSet::new(),
        }
    }

    /// Creates a principal from the claims of a token.
    pub(crate) fn from_claims(claims: &Claims, rules: &Rules) -> Result<Principal, Refusal> {
        let subject = claims.subject.trim();
        if let Some(role) = claims.cluster_role.as_deref().and_then(ClusterRole::named).filter(|_| claims.is_of_cluster)
        {
            return Principal::with_role(subject, role).bound_by_any(claims);
        }
        let tenant = match claims.tenants.split_first() {
            Some((first, rest)) if rest.iter().all(|other| other.trim() == first.trim()) => first.trim(),
            Some(_) => return Err(Refusal::Tenant),
            None => rules.default_tenant.as_deref().unwrap_or(subject),
        };
        if !is_tenant(tenant) {
            return Err(Refusal::Tenant);
        }
        let listed: BTreeSet<String> = claims.event_types.iter().map(|name| name.trim().to_owned()).collect();
        let scopes: BTreeSet<String> = claims.scopes.iter().cloned().collect();
        let role = claims.role.as_deref().unwrap_or_default().trim();
        let read_only = ReadOnlyRole::named(role);
        let is_admin = read_only.is_none() && (role.eq_ignore_ascii_case("admin") || scopes.contains(scope::ADMIN));
        let is_operator = scopes.contains(scope::OPERATOR) || (is_admin && rules.admin_is_operator);
        let cluster_role = match claims.cluster_role.as_deref().and_then(ClusterRole::named) {
            Some(role) if role.operates() => Some(role),
            _ if is_operator => Some(ClusterRole::Operator),
            role => role,
        };
        let principal = Principal {
            tenant: tenant.into(),
            subject: subject.into(),
            event_types: if listed.contains("*") { EventTypes::Any } else { EventTypes::Listed(listed) },
            is_admin: is_admin || cluster_role.is_some_and(ClusterRole::operates),
            read_only: read_only.filter(|_| !cluster_role.is_some_and(ClusterRole::operates)),
            cluster_role,
            binding: None,
            only_works: claims.only_works && !cluster_role.is_some_and(ClusterRole::operates),
            scopes,
        };
        principal.bound_by_any(claims)
    }

    fn bound_by_any(self, claims: &Claims) -> Result<Principal, Refusal> {
        match &claims.binding {
            Some(claim) => self.bound_by(claim).map_err(Refusal::Binding),
            None => Ok(self),
        }
    }

    /// This principal, limited to the queue in the claim `codeq_binding`. Other claims must not grant more.
    fn bound_by(self, claim: &Value) -> Result<Principal, &'static str> {
        let binding = Binding::read(claim, &self.tenant)?;
        let event_types = EventTypes::Listed(BTreeSet::from([binding.queue.clone()]));
        if !self.event_types.is_empty() && self.event_types != event_types {
            return Err("eventTypes must name only the queue of topicId");
        }
        if self.is_admin || self.cluster_role.is_some() {
            return Err("a token that is bound to a queue cannot administer a tenant or have a cluster role");
        }
        Ok(Principal { event_types, binding: Some(binding), ..self })
    }

    /// This principal, an operator of the cluster, as an administrator of a tenant.
    pub fn in_tenant(&self, tenant: &str) -> Principal {
        Principal { tenant: tenant.into(), is_admin: true, ..self.clone() }
    }

    /// This principal with the stronger of its own cluster role and `role`. A token that is bound to a queue gets none.
    pub(crate) fn with_role_at_least(self: Arc<Principal>, role: Option<ClusterRole>) -> Arc<Principal> {
        if role <= self.cluster_role || self.binding.is_some() {
            return self;
        }
        let is_admin = self.is_admin || role.is_some_and(ClusterRole::operates);
        Arc::new(Principal { cluster_role: role, is_admin, ..Principal::clone(&self) })
    }

    /// Whether it operates the cluster.
    pub fn operates(&self) -> bool {
        self.cluster_role.is_some_and(ClusterRole::operates)
    }

    /// Whether it may read the metrics of all tenants.
    pub fn reads_all_metrics(&self) -> bool {
        self.cluster_role.is_some_and(|role| role.looks() || role == ClusterRole::Metrics)
    }

    /// Whether it may read payloads, and what workers make of them.
    pub fn reads_payloads(&self) -> bool {
        self.read_only != Some(ReadOnlyRole::Observer)
    }

    /// Checks that it may read payloads, and what workers make of them.
    ///
    /// # Errors
    /// It has the role `observer`.
    pub fn check_reads_payloads(&self) -> ApiResult<()> {
        let detail = "a token with the role observer cannot read or search payloads, results, logs or artifacts";
        if self.reads_payloads() { Ok(()) } else { Err(Box::new(Problem::new(Code::PayloadsHidden, detail))) }
    }

    /// Checks that the token has the claims of a worker.
    pub(crate) fn as_worker(self: Arc<Principal>) -> Result<Arc<Principal>, Refusal> {
        if self.subject.is_empty() {
            Err(Refusal::NoSubject)
        } else if self.event_types.is_empty() {
            Err(Refusal::WorkerClaims("missing eventTypes"))
        } else if self.scopes.is_empty() {
            Err(Refusal::WorkerClaims("missing scope"))
        } else {
            Ok(self)
        }
    }

    /// This principal with worker rights on all queues.
    pub(crate) fn with_worker_rights(&self) -> Principal {
        let worker = scope::OF_WORKERS.iter().map(|scope| (*scope).to_owned());
        Principal { event_types: EventTypes::Any, scopes: worker.collect(), ..self.clone() }
    }

    /// The scopes of the token.
    pub fn scopes(&self) -> impl Iterator<Item = &str> {
        self.scopes.iter().map(String::as_str)
    }

    /// Whether the token has this scope.
    pub fn has_scope(&self, scope: &str) -> bool {
        self.scopes.contains(scope)
    }
}

/// Whether a tenant name matches `^[a-z][a-z0-9-]{1,62}$`.
pub fn is_tenant(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (2..=63).contains(&name.len()) && name.as_bytes()[0].is_ascii_lowercase() && name.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claims(subject: &str, tenants: &[&str]) -> Claims {
        Claims {
            subject: subject.into(),
            tenants: tenants.iter().map(|tenant| (*tenant).into()).collect(),
            ..Claims::default()
        }
    }

    fn tenant(claims: &Claims, default: Option<&str>) -> Result<String, Refusal> {
        let rules = Rules { default_tenant: default.map(str::to_owned), ..Rules::default() };
        Principal::from_claims(claims, &rules).map(|principal| principal.tenant.to_string())
    }

    #[test]
    fn the_tenant_is_the_one_all_claims_name_else_the_default_else_the_subject() {
        assert_eq!(tenant(&claims("worker-1", &["acme", " acme "]), None), Ok("acme".into()));
        assert_eq!(tenant(&claims("worker-1", &[]), None), Ok("worker-1".into()));
        assert_eq!(tenant(&claims("worker-1", &[]), Some("acme")), Ok("acme".into()));
        assert_eq!(tenant(&claims("worker-1", &["acme", "other"]), None), Err(Refusal::Tenant));
        for bad in ["", "a", "Acme", "1acme", "ac me", "acme/x", &"a".repeat(64)] {
            assert_eq!(tenant(&claims("worker-1", &[bad]), None), Err(Refusal::Tenant), "{bad:?}");
        }
        assert_eq!(tenant(&claims("Worker 1", &[]), None), Err(Refusal::Tenant));
    }

    /// Goal: lists of scopes and event types have the same meaning in all their forms.
    #[test]
    fn lists_are_texts_or_arrays() {
        let read = |json: Value| {
            let Value::Object(claims) = json else { panic!("claims are an object") };
            Claims::read(&claims)
        };
        for scopes in [
            json!({"scope": " a  b "}),
            json!({"scope": ["a", 1, "b"]}),
            json!({"scp": "a b"}),
            json!({"scope": "a", "scp": ["b"]}),
        ] {
            assert_eq!(read(scopes).scopes, ["a", "b"]);
        }
        assert_eq!(read(json!({"eventTypes": "*"})).event_types, ["*"]);
        assert_eq!(read(json!({"eventTypes": ["a", "b"]})).event_types, ["a", "b"]);
        assert_eq!(read(json!({"tid": 7, "organization_id": "acme"})).tenants, ["", "acme"]);
    }

    /// Goal: a role in the cluster comes from its claim, from the scope, or, if the setting allows it, from the role in
    /// the tenant. An operator also administers its tenant; an administrator of a tenant has no rights on the cluster.
    #[test]
    fn operators_are_administrators_but_not_the_reverse() {
        let rights = |cluster_role: Option<&str>, scope: Option<&str>, role: Option<&str>, admin_is_operator| {
            let claims = Claims {
                cluster_role: cluster_role.map(str::to_owned),
                scopes: scope.into_iter().map(str::to_owned).collect(),
                role: role.map(str::to_owned),
                ..claims("acme", &[])
            };
            let principal = Principal::from_claims(&claims, &Rules { admin_is_operator, ..Rules::default() });
            let principal = principal.expect("the tenant is valid");
            (principal.is_admin, principal.cluster_role)
        };
        assert_eq!(rights(None, None, Some(" Admin "), false), (true, None));
        assert_eq!(rights(None, None, Some("admin"), true), (true, Some(ClusterRole::Operator)));
        assert_eq!(rights(None, None, Some("user"), true), (false, None));
        assert_eq!(rights(None, Some("codeq:operator"), None, false), (true, Some(ClusterRole::Operator)));
        assert_eq!(rights(Some("admin"), Some("codeq:operator"), None, false), (true, Some(ClusterRole::Admin)));
        assert_eq!(rights(Some("viewer"), None, None, false), (false, Some(ClusterRole::Viewer)));
        assert_eq!(rights(Some("king"), Some("codeq:administrator"), None, false), (false, None));
    }
}
