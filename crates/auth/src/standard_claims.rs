//! The standard claims: those of codeQ, which static tokens have, and those of a provider `jwks` without rules.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::accepted::{Accepted, Identity, Rules};
use crate::action::Side;
use crate::refusal::Refusal;
use crate::roles::{ClusterRole, Membership, Role, Roles, is_tenant};
use crate::scope;

/// The claims that can contain the tenant.
const TENANT_CLAIMS: [&str; 5] = ["tid", "tenantId", "tenant_id", "organizationId", "organization_id"];

/// The standard claims of a token.
#[derive(Clone, Debug, Default)]
pub(crate) struct Claims {
    pub(crate) identity: Identity,
    pub(crate) scopes: Vec<String>,
    pub(crate) event_types: Vec<String>,
    /// The known roles in the claim `role`. Unknown ones add nothing.
    pub(crate) roles: BTreeSet<Role>,
    pub(crate) cluster_role: Option<ClusterRole>,
    /// The values of all tenant claims that are present.
    pub(crate) tenants: Vec<String>,
}

impl Claims {
    /// Reads the claims of a token. A tenant claim that is not text counts as an invalid tenant.
    pub(crate) fn read(claims: &Map<String, Value>) -> Claims {
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        // A list is an array, or a text with spaces.
        let list = |name: &str| match claims.get(name) {
            Some(Value::String(text)) => text.split_whitespace().map(str::to_owned).collect(),
            Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
            _ => Vec::new(),
        };
        // A text is one role, so that `not admin` is not `admin`.
        let roles = text("role").map_or_else(|| list("role"), |role| vec![role.to_owned()]);
        let tenants = TENANT_CLAIMS.iter().filter(|name| claims.contains_key(**name));
        Claims {
            identity: Identity {
                subject: text("sub").unwrap_or_default().into(),
                binding: claims.get("codeq_binding").cloned(),
                until: None,
            },
            scopes: [list("scope"), list("scp")].concat(),
            event_types: list("eventTypes"),
            roles: roles.iter().filter_map(|name| Role::named(name.trim())).collect(),
            cluster_role: text("clusterRole").and_then(ClusterRole::named),
            tenants: tenants.map(|name| text(name).unwrap_or_default().to_owned()).collect(),
        }
    }

    /// The rights of the token on both sides.
    pub(crate) fn accept(&self, rules: &Rules) -> Accepted {
        Accepted::of(&self.identity, self.roles(Side::Producers, rules), self.roles(Side::Workers, rules), rules)
    }

    /// A token is a producer if the provider of producers knows it, and a worker if it has queues. A read-only role
    /// prevents both, unless the token also names a stronger one.
    fn roles(&self, side: Side, rules: &Rules) -> Result<Roles, Refusal> {
        if self.cluster_role == Some(ClusterRole::Metrics) && self.roles.is_empty() && self.tenants.is_empty() {
            return Ok(Roles { cluster: [ClusterRole::Metrics].into(), ..Roles::default() });
        }
        let scopes: BTreeSet<String> = self.scopes.iter().cloned().collect();
        let only_reads = !self.roles.is_empty() && self.roles.iter().all(|role| role.only_reads());
        let mut roles = self.roles.clone();
        roles.extend((scopes.contains(scope::ADMIN) && !only_reads).then_some(Role::Admin));
        let is_operator = scopes.contains(scope::OPERATOR) || (roles.contains(&Role::Admin) && rules.admin_is_operator);
        let cluster: BTreeSet<_> =
            self.cluster_role.into_iter().chain(is_operator.then_some(ClusterRole::Operator)).collect();
        let operates = cluster.iter().any(|role| role.operates());
        if !only_reads || operates {
            let producer = if self.event_types.is_empty() { Role::Producer } else { Role::ProducerWithQueues };
            roles.extend([producer, Role::Worker]);
        }
        if side == Side::Workers {
            roles.retain(|role| !role.produces());
        }
        let queues = self.event_types.iter().map(|name| name.trim().to_owned()).collect();
        let member =
            Membership { tenant: self.tenant(rules)?.into(), roles, queues, scopes, works_everywhere: operates };
        Ok(Roles { memberships: vec![member], cluster, binding: None })
    }

    fn tenant<'a>(&'a self, rules: &'a Rules) -> Result<&'a str, Refusal> {
        let tenant = match self.tenants.split_first() {
            Some((first, rest)) if rest.iter().all(|other| other.trim() == first.trim()) => first.trim(),
            Some(_) => return Err(Refusal::Tenant),
            // The users of an issuer can often choose their subject, and so could enter any tenant.
            None if self.identity.until.is_some() => rules.default_tenant.as_deref().ok_or(Refusal::NoTenant)?,
            None => rules.default_tenant.as_deref().unwrap_or(self.identity.subject.trim()),
        };
        if is_tenant(tenant) { Ok(tenant) } else { Err(Refusal::Tenant) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::{Action, Principal};

    fn read(json: &Value) -> Claims {
        Claims::read(json.as_object().expect("claims are an object"))
    }

    fn producer(json: &Value, rules: &Rules) -> Result<Arc<Principal>, Refusal> {
        read(json).accept(rules).principal
    }

    #[test]
    fn the_tenant_is_the_one_all_claims_name_else_the_default_else_the_subject() {
        let tenant = |subject: &str, tenants: &[&str], default: Option<&str>| {
            let mut claims = json!({"sub": subject});
            TENANT_CLAIMS.iter().zip(tenants).for_each(|(name, tenant)| claims[name] = json!(tenant));
            let rules = Rules { default_tenant: default.map(str::to_owned), ..Rules::default() };
            producer(&claims, &rules).map(|principal| principal.tenant.to_string())
        };
        assert_eq!(tenant("worker-1", &["acme", " acme "], None), Ok("acme".into()));
        assert_eq!(tenant("worker-1", &[], None), Ok("worker-1".into()));
        assert_eq!(tenant("worker-1", &[], Some("acme")), Ok("acme".into()));
        assert_eq!(tenant("worker-1", &["acme", "other"], None), Err(Refusal::Tenant));
        for bad in ["", "a", "Acme", "1acme", "ac me", "acme/x", &"a".repeat(64)] {
            assert_eq!(tenant("worker-1", &[bad], None), Err(Refusal::Tenant), "{bad:?}");
        }
        assert_eq!(tenant("Worker 1", &[], None), Err(Refusal::Tenant));
    }

    /// Goal: lists of scopes and event types have the same meaning in all their forms.
    #[test]
    fn lists_are_texts_or_arrays() {
        for scopes in [
            json!({"scope": " a  b "}),
            json!({"scope": ["a", 1, "b"]}),
            json!({"scp": "a b"}),
            json!({"scope": "a", "scp": ["b"]}),
        ] {
            assert_eq!(read(&scopes).scopes, ["a", "b"]);
        }
        assert_eq!(read(&json!({"eventTypes": "*"})).event_types, ["*"]);
        assert_eq!(read(&json!({"eventTypes": ["a", "b"]})).event_types, ["a", "b"]);
        assert_eq!(read(&json!({"tid": 7, "organization_id": "acme"})).tenants, ["", "acme"]);
    }

    /// Goal: a role in the cluster comes from its claim, from the scope, or, if the setting allows it, from the role in
    /// the tenant. An operator also administers its tenant; an administrator of a tenant has no rights on the cluster.
    #[test]
    fn operators_are_administrators_but_not_the_reverse() {
        let rights = |cluster_role: Option<&str>, scope: Option<&str>, role: Option<&str>, admin_is_operator| {
            let claims = json!({"sub": "acme", "clusterRole": cluster_role, "scope": scope, "role": role});
            let principal = producer(&claims, &Rules { admin_is_operator, ..Rules::default() }).unwrap();
            (principal.may(Action::Administer), principal.cluster_role())
        };
        assert_eq!(rights(None, None, Some(" Admin "), false), (true, None));
        assert_eq!(rights(None, None, Some("admin"), true), (true, Some(ClusterRole::Operator)));
        assert_eq!(rights(None, None, Some("user"), true), (false, None));
        assert_eq!(rights(None, None, Some("not admin"), true), (false, None));
        assert_eq!(rights(None, Some("codeq:operator"), None, false), (true, Some(ClusterRole::Operator)));
        assert_eq!(rights(Some("admin"), Some("codeq:operator"), None, false), (true, Some(ClusterRole::Admin)));
        assert_eq!(rights(Some("viewer"), None, None, false), (false, Some(ClusterRole::Viewer)));
        assert_eq!(rights(Some("king"), Some("codeq:administrator"), None, false), (false, None));
    }

    /// Goal: the queues of a token narrow its lists, unless it names a role that reads all queues.
    #[test]
    fn queues_narrow_the_lists_of_a_token_without_a_role() {
        for (role, lists_all) in
            [(None, false), (Some("worker"), false), (Some("producer"), true), (Some("admin"), true)]
        {
            let principal =
                producer(&json!({"sub": "acme", "role": role, "eventTypes": "mail"}), &Rules::default()).unwrap();
            assert_eq!(principal.may_in(Action::List, "pay"), lists_all, "{role:?}");
            assert!(principal.may_in(Action::List, "mail") && principal.may_in(Action::Create, "pay"), "{role:?}");
        }
    }

    /// Goal: beside a read-only role, only a known role adds rights.
    #[test]
    fn an_unknown_role_adds_nothing() {
        let rights = |roles: Value| {
            let claims =
                json!({"sub": "acme", "role": roles, "scope": "codeq:claim codeq:admin", "eventTypes": "mail"});
            let principal = producer(&claims, &Rules::default()).unwrap();
            let actions = [Action::ReadPayloads, Action::Claim, Action::Create, Action::Administer];
            actions.map(|action| u8::from(principal.may(action)))
        };
        assert_eq!(rights(json!(["observer", "staff"])), [0, 0, 0, 0]);
        assert_eq!(rights(json!(["Viewer", "observer", "staff", 7])), [1, 0, 0, 0]);
        assert_eq!(rights(json!(["viewer", "worker"])), [1, 1, 1, 1]);
        assert_eq!(rights(json!(["viewer", "producer"])), [1, 1, 1, 1]);
        assert_eq!(rights(json!(["viewer", "admin"])), [1, 1, 1, 1]);
    }
}
