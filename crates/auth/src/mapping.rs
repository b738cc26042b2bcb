//! Maps the claims of an issuer's token to a tenant, roles and queues, by the rules in the issuer's configuration.
//!
//! A token has everything that its matching rules give. These must name one tenant, so that a role in one tenant never
//! applies to another. The result is codeq's standard [`Claims`], which an issuer without rules must send itself.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::access::Refusal;
use crate::claim::ClaimName;
use crate::principal::{Claims, is_tenant};
use crate::roles::ClusterRole;
use crate::scope;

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

/// A rule as it is configured.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "a rule")]
pub(crate) struct RuleConfig {
    #[serde(default)]
    when: BTreeMap<String, Condition>,
    tenant: Option<String>,
    role: Option<Texts>,
    queues: Option<Texts>,
    cluster_role: Option<String>,
}

/// One text, or several.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a text or a list of texts; put numbers in quotes")]
pub(crate) enum Texts {
    One(String),
    Several(Vec<String>),
}

/// Numbers are refused: the configuration file would round long ones, such as Google's subjects.
#[derive(Deserialize)]
#[serde(untagged, expecting = "a condition must be a text, a list of texts, true or false; put numbers in quotes")]
enum Condition {
    Flag(bool),
    Patterns(Texts),
}

#[derive(Debug)]
struct ClaimRule {
    /// Each claim must have a value that matches one of its patterns.
    when: Vec<(ClaimName, Vec<Pattern>)>,
    gives: Rights,
}

/// A text, or a text with one placeholder for at least one character.
#[derive(Debug)]
enum Pattern {
    Exact(String),
    Around { before: String, placeholder: Placeholder, after: String },
}

/// What the text at a placeholder becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Placeholder {
    Ignored,
    Tenant,
    Role,
    Queue,
}

const PLACEHOLDERS: [(&str, Placeholder); 4] = [
    ("*", Placeholder::Ignored),
    ("{tenant}", Placeholder::Tenant),
    ("{role}", Placeholder::Role),
    ("{queue}", Placeholder::Queue),
];

/// A role in a tenant, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Observer,
    Viewer,
    Worker,
    Producer,
    Admin,
}

const ROLES: [(&str, Role); 5] = [
    ("producer", Role::Producer),
    ("worker", Role::Worker),
    ("admin", Role::Admin),
    ("viewer", Role::Viewer),
    ("observer", Role::Observer),
];

#[derive(Clone, Debug, Default)]
struct Rights {
    tenants: BTreeSet<String>,
    roles: BTreeSet<Role>,
    queues: BTreeSet<String>,
    cluster_role: Option<ClusterRole>,
}

impl Mapping {
    /// Checks the members `subjectClaim` and `rules` of an issuer.
    ///
    /// # Errors
    /// The reason, with the number of the rule. Contains no values.
    pub(crate) fn read(subject: Option<String>, rules: Option<Vec<RuleConfig>>) -> Result<Mapping, String> {
        let subject = subject.map(ClaimName);
        let Some(rules) = rules else { return Ok(Mapping { subject, rules: Vec::new() }) };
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
        (1..).zip(&self.rules).filter(|(_, rule)| rule.apply(claims).is_some()).map(|(number, _)| number).collect()
    }

    /// The standard claims that stand for those of a verified token.
    pub(crate) fn apply(&self, claims: &Map<String, Value>, default_tenant: Option<&str>) -> Result<Claims, Refusal> {
        let mut standard = Claims::read(claims);
        if let Some(subject) = self.subject.as_ref().and_then(|name| name.values(claims).into_iter().next()) {
            standard.subject = subject;
        }
        if self.rules.is_empty() {
            return Ok(standard);
        }
        let mut rights = Rights::default();
        for given in self.rules.iter().filter_map(|rule| rule.apply(claims)) {
            rights.add(given);
        }
        if rights.tenants.is_empty() {
            rights.tenants.extend(default_tenant.map(str::to_owned));
        }
        // A binding only takes rights away, so it also applies beside rules.
        Ok(Claims { subject: standard.subject, binding: standard.binding, ..rights.into_claims()? })
    }
}

impl Rights {
    fn add(&mut self, other: Rights) {
        self.tenants.extend(other.tenants);
        self.roles.extend(other.roles);
        self.queues.extend(other.queues);
        self.cluster_role = self.cluster_role.max(other.cluster_role);
    }

    /// Takes the text at a placeholder. Returns false for a text that is no role.
    fn capture(&mut self, placeholder: Placeholder, text: &str) -> bool {
        match placeholder {
            Placeholder::Ignored => {}
            Placeholder::Tenant => self.tenants.extend([text.to_owned()]),
            Placeholder::Queue => self.queues.extend([text.to_owned()]),
            Placeholder::Role => match Role::named(text) {
                Some(role) => self.roles.extend([role]),
                None => return false,
            },
        }
        true
    }

    /// The role in the tenant, with that tenant.
    fn in_tenant(&self) -> Result<(Role, &str), Refusal> {
        let role = self.roles.last().ok_or(Refusal::NoRole)?;
        match self.tenants.first() {
            None => Err(Refusal::MappedTenant("no tenant")),
            Some(_) if self.tenants.len() > 1 => Err(Refusal::MappedTenant("several tenants")),
            Some(tenant) if is_tenant(tenant) => Ok((*role, tenant)),
            Some(_) => Err(Refusal::MappedTenant("a tenant whose name does not match [a-z][a-z0-9-]{1,62}")),
        }
    }

    fn into_claims(self) -> Result<Claims, Refusal> {
        let cluster_role = self.cluster_role.map(|role| role.name().to_owned());
        let (strongest, tenant) = match self.in_tenant() {
            Ok(found) => found,
            Err(_) if cluster_role.is_some() => {
                return Ok(Claims { cluster_role, is_of_cluster: true, ..Claims::default() });
            }
            Err(refusal) => return Err(refusal),
        };
        let mut claims = Claims {
            tenants: vec![tenant.to_owned()],
            role: Some(strongest.name().to_owned()),
            only_works: strongest == Role::Worker,
            cluster_role,
            ..Claims::default()
        };
        if self.roles.contains(&Role::Worker) {
            claims.scopes = scope::OF_WORKERS.map(str::to_owned).into();
            claims.event_types = self.queues.into_iter().collect();
        }
        Ok(claims)
    }
}

impl ClaimRule {
    fn read(config: RuleConfig) -> Result<ClaimRule, String> {
        let mut when = Vec::new();
        for (claim, condition) in config.when {
            let texts = match condition {
                Condition::Flag(flag) => vec![flag.to_string()],
                Condition::Patterns(texts) => texts.into_vec(),
            };
            if texts.is_empty() {
                return Err("a condition has an empty list, which matches no token".into());
            }
            when.push((ClaimName(claim), texts.into_iter().map(Pattern::read).collect::<Result<_, _>>()?));
        }
        if config.tenant.as_deref().is_some_and(|tenant| !is_tenant(tenant)) {
            return Err("tenant must match [a-z][a-z0-9-]{1,62}; to take it from a claim, use {tenant} in when".into());
        }
        let list = |texts: Option<Texts>| texts.map(Texts::into_vec).unwrap_or_default();
        let roles = list(config.role).iter().map(|name| Role::named(name)).collect::<Option<_>>();
        let roles = roles.ok_or_else(|| format!("role must be one of {}", ROLES.map(|(name, _)| name).join(", ")))?;
        let queues: BTreeSet<String> = list(config.queues).into_iter().collect();
        if queues.iter().any(|queue| queue != "*" && (queue.is_empty() || queue.contains(['*', '{']))) {
            return Err("queues must be names, or * for all; to take them from a claim, use {queue} in when".into());
        }
        let unknown = || format!("clusterRole must be one of {}", ClusterRole::NAMES.map(|(_, name)| name).join(", "));
        let cluster_role = config.cluster_role.map(|name| ClusterRole::named(&name).ok_or_else(unknown)).transpose()?;
        let gives = Rights { tenants: config.tenant.into_iter().collect(), roles, queues, cluster_role };
        let rule = ClaimRule { when, gives };
        if rule.has_effect() { Ok(rule) } else { Err("it gives no tenant, role, queues or clusterRole".into()) }
    }

    fn has_effect(&self) -> bool {
        let Rights { tenants, roles, queues, cluster_role } = &self.gives;
        let is_empty = tenants.is_empty() && roles.is_empty() && queues.is_empty() && cluster_role.is_none();
        !is_empty || [Placeholder::Tenant, Placeholder::Role, Placeholder::Queue].iter().any(|one| self.captures(*one))
    }

    fn captures(&self, wanted: Placeholder) -> bool {
        let mut patterns = self.when.iter().flat_map(|(_, patterns)| patterns);
        patterns.any(|pattern| matches!(pattern, Pattern::Around { placeholder, .. } if *placeholder == wanted))
    }

    /// What the rule gives a token. `None`: it does not match.
    fn apply(&self, claims: &Map<String, Value>) -> Option<Rights> {
        let mut rights = self.gives.clone();
        for (claim, patterns) in &self.when {
            let mut is_met = false;
            for value in claim.values(claims) {
                for (placeholder, text) in patterns.iter().filter_map(|pattern| pattern.find(&value)) {
                    is_met |= rights.capture(placeholder, text);
                }
            }
            if !is_met {
                return None;
            }
        }
        Some(rights)
    }
}

impl Pattern {
    fn read(text: String) -> Result<Pattern, &'static str> {
        let is_plain = |text: &str| !text.contains(['*', '{', '}']);
        let split = PLACEHOLDERS.iter().find_map(|(name, placeholder)| Some((text.split_once(name)?, *placeholder)));
        match split {
            Some(((before, after), placeholder)) if is_plain(before) && is_plain(after) => {
                Ok(Pattern::Around { before: before.into(), placeholder, after: after.into() })
            }
            None if is_plain(&text) => Ok(Pattern::Exact(text)),
            _ => Err("a pattern can contain one of *, {tenant}, {role} and {queue}, and no other braces"),
        }
    }

    /// The text at the placeholder, if the whole value matches.
    fn find<'a>(&self, value: &'a str) -> Option<(Placeholder, &'a str)> {
        match self {
            Pattern::Exact(text) => (text == value).then_some((Placeholder::Ignored, value)),
            Pattern::Around { before, placeholder, after } => {
                let text = value.strip_prefix(before.as_str())?.strip_suffix(after.as_str())?;
                (!text.is_empty()).then_some((*placeholder, text))
            }
        }
    }
}

impl Role {
    fn named(name: &str) -> Option<Role> {
        ROLES.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, role)| role)
    }

    fn name(self) -> &'static str {
        ROLES.into_iter().find(|(_, role)| *role == self).expect("all are listed").0
    }
}

impl Texts {
    pub(crate) fn into_vec(self) -> Vec<String> {
        match self {
            Texts::One(text) => vec![text],
            Texts::Several(texts) => texts,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mapping(rules: &Value) -> Result<Mapping, String> {
        Mapping::read(None, Some(Vec::deserialize(rules).map_err(|error| error.to_string())?))
    }

    /// Checks the tenant, the role, the queues and the cluster role that `rules` give, or the refusal.
    fn check(rules: &Value, claims: &Value, expected: &str) {
        let found = match mapping(rules).unwrap().apply(claims.as_object().unwrap(), None) {
            Ok(Claims { tenants, role, event_types, cluster_role, .. }) => {
                let cluster_role = cluster_role.map(|role| format!("cluster-{role}"));
                tenants.into_iter().chain(role).chain(event_types).chain(cluster_role).collect::<Vec<_>>().join(" ")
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
            (json!(["codeq-admin", "codeq-viewer", "queue:a"]), "acme admin"),
            (json!(["codeq-observer", "codeq-viewer", "staff"]), "acme viewer cluster-viewer"),
            (json!(["staff", "ops-eu"]), "cluster-operator"),
            (json!(["codeq-king", "my-codeq-admin", "sre2", "ops-"]), "NoRole"),
        ] {
            check(&rules, &json!({"groups": groups, "verified": true}), expected);
        }
        check(&rules, &json!({"groups": ["sre"], "verified": false}), "NoRole");
    }

    /// Goal: a role in one tenant never applies to another one.
    #[test]
    fn the_rules_must_name_one_tenant() {
        let rules = json!([
            {"when": {"groups": "{tenant}/admins"}, "role": "admin"},
            {"when": {"groups": "{tenant}/staff"}, "role": "viewer"},
            {"when": {"groups": "guests"}, "role": "observer"},
            {"when": {"groups": "sre"}, "clusterRole": "viewer"},
        ]);
        for (groups, expected) in [
            (json!(["acme/admins", "acme/staff"]), "acme admin"),
            (json!(["acme/admins", "other/staff"]), "MappedTenant(\"several"),
            (json!(["Acme/admins", "other/staff"]), "MappedTenant(\"several"),
            (json!(["Acme/admins"]), "MappedTenant(\"a tenant whose name"),
            (json!(["guests"]), "MappedTenant(\"no tenant"),
            (json!(["acme/admins", "other/staff", "sre"]), "cluster-viewer"),
        ] {
            check(&rules, &json!({"sub": "ann", "groups": groups}), expected);
        }
        let guest = json!({"groups": "guests"});
        assert_eq!(mapping(&rules).unwrap().apply(guest.as_object().unwrap(), Some("acme")).unwrap().tenants, ["acme"]);
    }

    #[test]
    fn standard_claims_give_nothing_beside_rules() {
        let claims = json!({
            "tid": "other", "role": "admin", "clusterRole": "admin", "scope": "codeq:operator", "eventTypes": ["*"],
        });
        let rules = json!([{"tenant": "acme", "role": "producer"}]);
        check(&rules, &claims, "acme producer");
        assert!(mapping(&rules).unwrap().apply(claims.as_object().unwrap(), None).unwrap().scopes.is_empty());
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
