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
    /// The values of the claim as texts: the elements of a list, the member names of an object, or its single value.
    pub(crate) fn values(&self, claims: &Map<String, Value>) -> Vec<String> {
        let values = find(claims, &self.0);
        if !WORD_LISTS.contains(&self.0.as_str()) {
            return values;
        }
        values.iter().flat_map(|text| text.split_whitespace()).map(str::to_owned).collect()
    }
}

impl fmt::Display for ClaimName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn find(members: &Map<String, Value>, name: &str) -> Vec<String> {
    if let Some(value) = members.get(name) {
        return texts(value);
    }
    let outer = name.rmatch_indices('.').find_map(|(dot, _)| Some((members.get(&name[..dot])?, &name[dot + 1..])));
    let Some((outer, rest)) = outer else { return Vec::new() };
    let objects = outer.as_array().map_or(std::slice::from_ref(outer), Vec::as_slice);
    objects.iter().filter_map(Value::as_object).flat_map(|members| find(members, rest)).collect()
}

fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::String(text) => vec![text.clone()],
        Value::Bool(_) | Value::Number(_) => vec![value.to_string()],
        Value::Array(items) => items.iter().flat_map(texts).collect(),
        Value::Object(members) => members.keys().cloned().collect(),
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
            "organization": {"a": {"id": "1"}},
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
