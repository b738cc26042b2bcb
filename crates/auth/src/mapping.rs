//! Maps the claims of an issuer's token to roles in tenants and in the cluster, by the rules in its configuration.
//!
//! A token has everything that its matching rules give. A rule that names tenants gives its roles in these. Another
//! rule gives them only if the token has one tenant, so that a role in one tenant never applies to another.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::accepted::{Accepted, Rules};
use crate::claim::ClaimName;
use crate::claim_rule::{ClaimRule, Placeholder, Rights, RuleConfig};
use crate::refusal::Refusal;
use crate::roles::{ClusterRole, Membership, Role, Roles, is_tenant};
use crate::scope;
use crate::standard_claims::Claims;

/// Maximum number of rules of an issuer.
const RULES_MAX: usize = 1_000;

/// How the claims of an issuer become rights.
#[derive(Debug)]
pub(crate) struct Mapping {
    /// The claim with the name of the client. A token without it has the name in `sub`.
    subject: Option<ClaimName>,
    /// Empty: the standard claims apply.
    rules: Vec<ClaimRule>,
}

impl Mapping {
    /// Checks the members `subjectClaim` and `rules` of an issuer.
    ///
    /// # Errors
    /// The reason, with the number of the rule. Contains no values.
    pub(crate) fn read(subject: Option<String>, rules: Option<Vec<RuleConfig>>) -> Result<Mapping, String> {
        let subject = subject.map(ClaimName);
        let Some(rules) = rules else {
            return Ok(Mapping { subject, rules: Vec::new() });
        };
        if !(1..=RULES_MAX).contains(&rules.len()) {
            return Err(format!("{} rules; expected 1 to {RULES_MAX}", rules.len()));
        }
        let read = |(number, rule): (usize, _)| ClaimRule::read(rule).map_err(|why| format!("rule {number}: {why}"));
        let rules: Vec<ClaimRule> = (1..).zip(rules).map(read).collect::<Result<_, _>>()?;
        let captures = |placeholder| rules.iter().any(|rule| rule.captures(placeholder));
        let has_workers = rules.iter().any(|rule| rule.gives.roles.contains(&Role::Worker));
        let has_queues = rules.iter().any(|rule| !rule.gives.queues.is_empty()) || captures(Placeholder::Queue);
        if has_workers && !has_queues {
            return Err("the role worker requires queues; add queues: [\"*\"] for all".into());
        }
        if has_queues && !has_workers && !captures(Placeholder::Role) {
            return Err("queues apply only to the role worker, which no rule gives".into());
        }
        Ok(Mapping { subject, rules })
    }

    /// Whether rules decide on the rights, instead of the standard claims.
    pub(crate) fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    /// The numbers of the rules that match a token, from 1.
    pub(crate) fn matching(&self, claims: &Map<String, Value>) -> Vec<usize> {
        (1..).zip(&self.rules).filter(|(_, rule)| !rule.apply(claims).is_empty()).map(|(number, _)| number).collect()
    }

    /// The rights of a verified token, which is accepted `until` a time.
    pub(crate) fn accept(&self, claims: &Map<String, Value>, until: Option<u64>, rules: &Rules) -> Accepted {
        let mut standard = Claims::read(claims);
        standard.identity.until = until;
        if let Some(subject) = self.subject.as_ref().and_then(|name| name.values(claims).into_iter().next()) {
            standard.identity.subject = subject;
        }
        if self.rules.is_empty() {
            return standard.accept(rules);
        }
        let roles = self.roles(claims, rules);
        Accepted::of(&standard.identity, roles.clone(), roles, rules)
    }

    fn roles(&self, claims: &Map<String, Value>, rules: &Rules) -> Result<Roles, Refusal> {
        let (mut by_tenant, mut unplaced) = (BTreeMap::<String, Rights>::new(), Rights::default());
        let mut cluster = BTreeSet::new();
        for given in self.rules.iter().flat_map(|rule| rule.apply(claims)) {
            cluster.extend(given.cluster_role);
            given.tenants.iter().for_each(|tenant| by_tenant.entry(tenant.clone()).or_default().add(&given));
            if given.tenants.is_empty() {
                unplaced.add(&given);
            }
        }
        if by_tenant.is_empty() {
            by_tenant.extend(rules.default_tenant.clone().map(|tenant| (tenant, Rights::default())));
        }
        let has_role = by_tenant.values().chain([&unplaced]).any(|rights| !rights.roles.is_empty());
        let refusal = match by_tenant.len() {
            _ if !has_role => Refusal::NoRole,
            0 => Refusal::MappedTenant("no tenant"),
            1 => Refusal::MappedTenant("a tenant whose name does not match [a-z][a-z0-9-]{1,62}"),
            _ => Refusal::MappedTenant("several tenants, and no role in a rule that names one of them"),
        };
        if by_tenant.len() == 1 {
            by_tenant.values_mut().for_each(|rights| rights.add(&unplaced));
        }
        let memberships: Vec<Membership> = by_tenant.into_iter().filter_map(membership).collect();
        if rules.admin_is_operator && memberships.iter().any(|member| member.roles.contains(&Role::Admin)) {
            cluster.insert(ClusterRole::Operator);
        }
        if memberships.is_empty() && cluster.is_empty() {
            return Err(refusal);
        }
        Ok(Roles { memberships, cluster, binding: None })
    }
}

/// `None`: the rules give no role in the tenant, or its name is invalid.
fn membership((tenant, Rights { roles, queues, .. }): (String, Rights)) -> Option<Membership> {
    let mut member = Membership { tenant: tenant.into(), roles, ..Membership::default() };
    if member.roles.contains(&Role::Worker) {
        (member.scopes, member.queues) = (scope::OF_WORKERS.map(str::to_owned).into(), queues);
    }
    (is_tenant(&member.tenant) && !member.roles.is_empty()).then_some(member)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    fn mapping(rules: &Value) -> Result<Mapping, String> {
        Mapping::read(None, Some(Vec::deserialize(rules).map_err(|error| error.to_string())?))
    }

    /// Checks the tenants, the roles, the queues and the cluster roles that `rules` give, or the refusal.
    fn check(rules: &Value, claims: &Value, expected: &str) {
        let found = match mapping(rules).unwrap().roles(claims.as_object().unwrap(), &Rules::default()) {
            Ok(Roles { memberships, cluster, .. }) => {
                let of_tenants = memberships.into_iter().flat_map(|Membership { tenant, roles, queues, .. }| {
                    let roles = roles.into_iter().map(|role| format!("{role:?}").to_lowercase());
                    [tenant.to_string()].into_iter().chain(roles).chain(queues)
                });
                let cluster = cluster.iter().map(|role| format!("cluster-{}", role.name()));
                of_tenants.chain(cluster).collect::<Vec<_>>().join(" ")
            }
            Err(refusal) => format!("{refusal:?}"),
        };
        assert!(
            found == expected || (expected.starts_with("Mapped") && found.starts_with(expected)),
            "{claims}: {found}"
        );
    }

    #[test]
    fn a_token_has_what_all_matching_rules_give() {
        let rules = json!([
            {"tenant": "acme"},
            {"when": {"groups": "codeq-{role}"}},
            {"when": {"groups": "queue:{queue}"}},
            {"when": {"groups": ["sre", "ops-*"], "verified": true}, "clusterRole": "operator"},
            {"when": {"groups": "staff"}, "clusterRole": "viewer"},
        ]);
        for (groups, expected) in [
            (json!(["codeq-Producer"]), "acme producer"),
            (json!(["codeq-worker", "queue:a", "queue:b", "queue:"]), "acme worker a b"),
            (json!(["codeq-admin", "codeq-viewer", "queue:a"]), "acme viewer admin"),
            (json!(["codeq-observer", "codeq-viewer", "staff"]), "acme observer viewer cluster-viewer"),
            (json!(["staff", "ops-eu"]), "cluster-viewer cluster-operator"),
            (json!(["codeq-king", "my-codeq-admin", "sre2", "ops-"]), "NoRole"),
        ] {
            check(&rules, &json!({"groups": groups, "verified": true}), expected);
        }
        check(&rules, &json!({"groups": ["sre"], "verified": false}), "NoRole");
    }

    /// Goal: a role in one tenant never applies to another one.
    #[test]
    fn a_role_stays_in_its_tenant() {
        let rules = json!([
            {"when": {"groups": "{tenant}/admins"}, "role": "admin"},
            {"when": {"groups": "{tenant}/staff"}, "role": "viewer"},
            {"when": {"groups": "{tenant}/"}},
            {"when": {"groups": "guests"}, "role": "observer"},
            {"when": {"groups": "sre"}, "clusterRole": "viewer"},
        ]);
        for (groups, expected) in [
            (json!(["acme/admins", "acme/staff"]), "acme viewer admin"),
            (json!(["acme/admins", "other/staff"]), "acme admin other viewer"),
            (json!(["Acme/admins", "other/staff"]), "other viewer"),
            (json!(["acme/staff", "other/staff", "guests"]), "acme viewer other viewer"),
            (json!(["acme/", "guests"]), "acme observer"),
            (json!(["acme/", "other/", "guests"]), "MappedTenant(\"several"),
            (json!(["Acme/admins"]), "MappedTenant(\"a tenant whose name"),
            (json!(["guests"]), "MappedTenant(\"no tenant"),
            (json!(["acme/", "other/", "guests", "sre"]), "cluster-viewer"),
        ] {
            check(&rules, &json!({"sub": "ann", "groups": groups}), expected);
        }
        let guest = json!({"groups": "guests"});
        let default = Rules { default_tenant: Some("acme".into()), ..Rules::default() };
        let roles = mapping(&rules).unwrap().roles(guest.as_object().unwrap(), &default).unwrap();
        assert_eq!(&*roles.memberships[0].tenant, "acme");
    }

    /// Goal: conditions below one list hold for one of its elements, and `false` and `null` match no name or pattern.
    #[test]
    fn rules_match_what_they_say() {
        let orgs = json!({"orgs": [{"id": "acme", "role": "viewer"}, {"id": "own", "role": "admin"}]});
        let admins_of = |id| json!([{"when": {"orgs.id": id, "orgs.role": "admin"}, "tenant": id, "role": "admin"}]);
        check(&admins_of("acme"), &orgs, "NoRole");
        check(&admins_of("own"), &orgs, "own admin");
        check(&json!([{"when": {"orgs.id": "{tenant}", "orgs.role": "{role}"}}]), &orgs, "acme viewer own admin");

        let nested = json!({"a": {"b": [{"c": [{"x": "1", "y": "2"}, {"x": "2", "y": "1"}], "z": "3"}, {"z": "4"}]}});
        for (x, z, expected) in [("1", "3", "acme admin"), ("2", "3", "NoRole"), ("1", "4", "NoRole")] {
            let when = json!({"a.b.c.x": x, "a.b.c.y": "2", "a.b.z": z});
            check(&json!([{"when": when, "tenant": "acme", "role": "admin"}]), &nested, expected);
        }
        for (when, value, expected) in [
            (json!({"roles": "admin"}), json!(true), "acme admin"),
            (json!({"roles": "admin"}), json!(false), "NoRole"),
            (json!({"roles": "admin"}), json!(null), "NoRole"),
            (json!({"roles.admin": "*"}), json!(false), "NoRole"),
            (json!({"roles.admin": false}), json!(false), "acme admin"),
        ] {
            check(
                &json!([{"when": when, "tenant": "acme", "role": "admin"}]),
                &json!({"roles": {"admin": value}}),
                expected,
            );
        }
    }

    /// Goal: a token with two sets of roles may do exactly what one of the sets may. Method: random sets, all actions.
    #[test]
    fn roles_add_up() {
        use crate::Action::*;

        let mut rules =
            vec![json!({"when": {"teams.tenant": "{tenant}", "teams.role": "{role}", "teams.queue": "{queue}"}})];
        rules.extend(ClusterRole::NAMES.map(|(_, role)| json!({"when": {"teams.cluster": role}, "clusterRole": role})));
        let mapping = mapping(&json!(rules)).unwrap();
        let of_cluster = [Identify, ViewStatus, Metrics, ViewCluster, Join, Operate, AdministerCluster];
        let of_tenant =
            [ReadTask, ReadPayloads, ReadValues, Read, List, Inspect, Create, Manage, Control, Administer, Work];
        let actions = [&of_cluster[..], &of_tenant, &crate::Action::SCOPES.map(|(action, _)| action)].concat();
        for seed in 0..500 {
            let mut random = base::rng::SplitMix::new(seed);
            let settings =
                Rules { wide_reads: random.one_in(4), admin_is_operator: random.one_in(4), ..Rules::default() };
            let mut pick = |names: &[&'static str]| names[random.below(names.len() as u64) as usize];
            let mut team = || match pick(&["producer", "worker", "worker", "admin", "viewer", "observer", "king", ""]) {
                "" => json!({"cluster": pick(&["metrics", "join", "viewer", "operator", "admin", "king"])}),
                role => {
                    let queue = if role == "worker" { pick(&["a", "b", "*"]) } else { "unused" };
                    json!({"tenant": pick(&["acme", "other"]), "role": role, "queue": queue})
                }
            };
            let sets = [1 + seed % 2, 1 + seed % 3].map(|count| (0..count).map(|_| team()).collect::<Vec<_>>());
            let principal = |teams: &[Value]| {
                mapping.accept(json!({"teams": teams}).as_object().unwrap(), None, &settings).principal.ok()
            };
            let principals = [principal(&sets[0]), principal(&sets[1]), principal(&sets.concat())];
            for action in &actions {
                for (tenant, queue) in ["acme", "other", "third"]
                    .into_iter()
                    .flat_map(|tenant| ["a", "b", "c"].map(|queue| (tenant, queue)))
                {
                    let may = principals
                        .each_ref()
                        .map(|one| one.as_ref().is_some_and(|one| one.in_tenant(tenant).may_in(*action, queue)));
                    assert_eq!(may[2], may[0] || may[1], "seed {seed}: {action:?} on {tenant}.{queue} with {sets:?}");
                }
            }
        }
    }

    #[test]
    fn standard_claims_give_nothing_beside_rules() {
        let claims = json!({
            "tid": "other", "role": "admin", "clusterRole": "admin", "scope": "codeq:operator", "eventTypes": ["*"],
        });
        let rules = json!([{"tenant": "acme", "role": "producer"}]);
        check(&rules, &claims, "acme producer");
        let accepted = mapping(&rules).unwrap().accept(claims.as_object().unwrap(), None, &Rules::default());
        assert_eq!(accepted.worker.unwrap().scopes().count(), 0);
    }

    #[test]
    fn wrong_rules_are_refused() {
        for (rule, why) in [
            (json!({"when": null, "role": "admin"}), "invalid type: null"),
            (json!({"wen": {"a": "b"}, "role": "admin"}), "unknown field `wen`"),
            (json!({"when": {"sub": 1}, "role": "admin"}), "put numbers in quotes"),
            (json!({"when": {"sub": []}, "role": "admin"}), "rule 1: a condition has an empty list"),
            (json!({"when": {"sub": "{tenant}/{role}"}}), "rule 1: a pattern can contain one of"),
            (json!({"when": {"sub": "{team}"}, "role": "admin"}), "rule 1: a pattern can contain one of"),
            (json!({"when": {"sub": "*"}}), "rule 1: it gives no"),
            (json!({"tenant": "{tenant}"}), "rule 1: tenant must match"),
            (json!({"role": "operator"}), "rule 1: role must be one of producer, worker"),
            (json!({"clusterRole": "producer"}), "rule 1: clusterRole must be one of metrics"),
            (json!({"role": "worker", "queues": "mail.*"}), "rule 1: queues must be names"),
            (json!({"role": "worker"}), "the role worker requires queues"),
            (json!({"role": "producer", "queues": ["mail"]}), "queues apply only to the role worker"),
        ] {
            let text = mapping(&json!([rule])).unwrap_err();
            assert!(text.contains(why), "{rule}: {text}");
        }
        let many = json!(vec![json!({"role": "admin"}); RULES_MAX + 1]);
        assert_eq!(mapping(&many).unwrap_err(), "1001 rules; expected 1 to 1000");
    }
}
