//! One rule of an issuer: its conditions on claims, and what it gives a token that meets them.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::claim::{ClaimName, Found};
use crate::roles::{ClusterRole, Role, is_tenant};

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

/// A checked rule.
#[derive(Debug)]
pub(crate) struct ClaimRule {
    /// Each claim must have a value that matches one of its patterns.
    when: Vec<(ClaimName, Vec<Pattern>)>,
    pub(crate) gives: Rights,
}

/// A text, or a text with one placeholder for at least one character.
#[derive(Debug)]
enum Pattern {
    Exact(String),
    Around { before: String, placeholder: Placeholder, after: String },
}

/// What the text at a placeholder becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placeholder {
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

/// What a rule gives.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rights {
    pub(crate) tenants: BTreeSet<String>,
    pub(crate) roles: BTreeSet<Role>,
    pub(crate) queues: BTreeSet<String>,
    pub(crate) cluster_role: Option<ClusterRole>,
}

impl ClaimRule {
    pub(crate) fn read(config: RuleConfig) -> Result<ClaimRule, String> {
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
        let roles =
            roles.ok_or_else(|| format!("role must be one of {}", Role::NAMES.map(|(_, name)| name).join(", ")))?;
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

    pub(crate) fn captures(&self, wanted: Placeholder) -> bool {
        let mut patterns = self.when.iter().flat_map(|(_, patterns)| patterns);
        patterns.any(|pattern| matches!(pattern, Pattern::Around { placeholder, .. } if *placeholder == wanted))
    }

    /// What the rule gives a token, for each way in which it matches. Empty: it does not match.
    pub(crate) fn apply(&self, claims: &Map<String, Value>) -> BTreeSet<Rights> {
        let conditions: Vec<_> = self.when.iter().map(|(claim, patterns)| (claim.clone(), &patterns[..])).collect();
        matches(self.gives.clone(), &conditions, claims)
    }
}

/// Adds to `rights` what the conditions capture in `claims`. Conditions that lead into the same list must hold for one
/// of its elements, and each such element gives rights of its own.
fn matches(
    mut rights: Rights,
    conditions: &[(ClaimName, &[Pattern])],
    claims: &Map<String, Value>,
) -> BTreeSet<Rights> {
    let mut lists: Vec<(&[Value], Vec<_>)> = Vec::new();
    for (claim, patterns) in conditions {
        match claim.find(claims) {
            Found::Values(values) => {
                let found = values.iter().flat_map(|value| patterns.iter().filter_map(|pattern| pattern.find(value)));
                if found.filter(|(placeholder, text)| rights.capture(*placeholder, text)).count() == 0 {
                    return BTreeSet::new();
                }
            }
            Found::Within { list, rest } => match lists.iter_mut().find(|(known, _)| std::ptr::eq(*known, list)) {
                Some((_, inner)) => inner.push((rest, *patterns)),
                None => lists.push((list, vec![(rest, *patterns)])),
            },
        }
    }
    lists.iter().fold([rights].into(), |ways, (list, inner)| {
        let elements = || list.iter().filter_map(Value::as_object);
        ways.iter().flat_map(|way| elements().flat_map(|element| matches(way.clone(), inner, element))).collect()
    })
}

impl Rights {
    /// Adds the roles and the queues of `other`.
    pub(crate) fn add(&mut self, other: &Rights) {
        self.roles.extend(&other.roles);
        self.queues.extend(other.queues.iter().cloned());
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

    /// The text at the placeholder, if the whole value matches. `false` matches only itself.
    fn find<'a>(&self, value: &'a str) -> Option<(Placeholder, &'a str)> {
        match self {
            Pattern::Exact(text) => (text == value).then_some((Placeholder::Ignored, value)),
            Pattern::Around { before, placeholder, after } => {
                let text = value.strip_prefix(before.as_str())?.strip_suffix(after.as_str())?;
                (!text.is_empty() && value != "false").then_some((*placeholder, text))
            }
        }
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
