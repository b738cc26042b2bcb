//! Finds the values of a claim in a token, at any depth.

use std::fmt;

use serde_json::{Map, Value};

/// The claims whose text is a list with spaces (RFC 8693, section 4.2).
const WORD_LISTS: [&str; 2] = ["scope", "scp"];

/// The name of a claim. Dots separate the levels of nested claims, and can also be part of a name, as in
/// `kubernetes.io.namespace`: at each level, the longest name that the token has is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClaimName(pub(crate) String);

impl ClaimName {
    /// The values of the claim as texts: the elements of a list, the names of an object's members that are neither
    /// `false` nor `null`, or its single value.
    pub(crate) fn values(&self, claims: &Map<String, Value>) -> Vec<String> {
        match self.find(claims) {
            Found::Values(values) => values,
            Found::Within { list, rest } => {
                list.iter().filter_map(Value::as_object).flat_map(|element| rest.values(element)).collect()
            }
        }
    }

    /// Follows the name to its values, or to the first list of objects on its way.
    pub(crate) fn find<'a>(&self, claims: &'a Map<String, Value>) -> Found<'a> {
        match find(claims, &self.0) {
            Found::Values(values) if WORD_LISTS.contains(&self.0.as_str()) => {
                Found::Values(values.iter().flat_map(|text| text.split_whitespace()).map(str::to_owned).collect())
            }
            found => found,
        }
    }
}

/// Where the name of a claim leads.
pub(crate) enum Found<'a> {
    Values(Vec<String>),
    /// Into the elements of a list, each of which can have the claim `rest`.
    Within {
        list: &'a [Value],
        rest: ClaimName,
    },
}

impl fmt::Display for ClaimName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn find<'a>(members: &'a Map<String, Value>, name: &str) -> Found<'a> {
    if let Some(value) = members.get(name) {
        return Found::Values(texts(value));
    }
    match name.rmatch_indices('.').find_map(|(dot, _)| Some((members.get(&name[..dot])?, &name[dot + 1..]))) {
        Some((Value::Object(inner), rest)) => find(inner, rest),
        Some((Value::Array(list), rest)) => Found::Within { list, rest: ClaimName(rest.into()) },
        _ => Found::Values(Vec::new()),
    }
}

fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::String(text) => vec![text.clone()],
        Value::Bool(_) | Value::Number(_) => vec![value.to_string()],
        Value::Array(items) => items.iter().flat_map(texts).collect(),
        Value::Object(members) => {
            let is_set = |(_, value): &(_, &Value)| !matches!(value, Value::Null | Value::Bool(false));
            members.iter().filter(is_set).map(|(name, _)| name.clone()).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_are_found_in_every_shape() {
        let claims = json!({
            "name": "two words", "scope": "a  b", "verified": true, "level": 3, "nothing": null,
            "realm_access": {"roles": ["a", "b"]},
            "kubernetes.io": {"namespace": "a", "pod": {"name": "b"}},
            "https://example.com/roles": ["a"],
            "resource_access": {"api.example": {"roles": ["a"]}, "api": {"example": {"roles": ["b"]}}},
            "teams": [{"id": "a"}, {"id": "b"}, 7],
            "organization": {"a": {"id": "1"}, "b": false, "c": null},
        });
        let expected: [(&str, &[&str]); 14] = [
            ("name", &["two words"]),
            ("scope", &["a", "b"]),
            ("verified", &["true"]),
            ("level", &["3"]),
            ("nothing", &[]),
            ("realm_access.roles", &["a", "b"]),
            ("realm_access.groups", &[]),
            ("kubernetes.io.namespace", &["a"]),
            ("kubernetes.io.pod.name", &["b"]),
            ("https://example.com/roles", &["a"]),
            ("resource_access.api.example.roles", &["a"]),
            ("teams.id", &["a", "b"]),
            ("organization", &["a"]),
            ("name.first", &[]),
        ];
        for (name, values) in expected {
            assert_eq!(ClaimName(name.into()).values(claims.as_object().unwrap()), values, "{name}");
        }
    }
}
