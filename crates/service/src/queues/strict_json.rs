//! Reads the JSON of policies and limits. Unknown fields are an error, because a misspelled limit would not hold.

use api::{ApiResult, Problem};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::error::invalid_body;

/// The members of a policy that are objects.
pub(super) const POLICY_PARTS: [&str; 4] = ["retention", "backoff", "lease", "limits"];

/// Maximum number of values in a body, of which each can take 700 bytes. The largest policy has about 1,050.
const VALUES_MAX: usize = 5_000;

/// Reads a body whose members `parts` are objects.
pub(super) fn read_strictly<T: DeserializeOwned>(body: &[u8], parts: &[&str]) -> ApiResult<T> {
    convert(&parse(body, parts)?)
}

fn invalid(why: &str) -> Box<Problem> {
    Box::new(invalid_body(why).error(format!("invalid request body: {why}")))
}

fn parse(body: &[u8], parts: &[&str]) -> ApiResult<Value> {
    if api::json::is_too_wide(body, VALUES_MAX) {
        return Err(invalid(&format!("the body has more than {VALUES_MAX} values")));
    }
    let json: Value = serde_json::from_slice(body).map_err(|why| invalid(&why.to_string()))?;
    // `serde` reads an array as an object without names.
    let mut objects = std::iter::once(&json).chain(parts.iter().map(|name| &json[*name]));
    if objects.any(Value::is_array) {
        return Err(invalid("expected an object, not an array"));
    }
    Ok(json)
}

fn convert<T: DeserializeOwned>(json: &Value) -> ApiResult<T> {
    let mut unknown = None;
    let read = serde_ignored::deserialize(json, |path| {
        unknown.get_or_insert_with(|| path.to_string());
    });
    let read: T = read.map_err(|why: serde_json::Error| invalid(&why.to_string()))?;
    match unknown {
        None => Ok(read),
        Some(name) => {
            let name: String = name.chars().take(80).collect();
            Err(Box::new(invalid(&format!("unknown field {name:?}")).field(name)))
        }
    }
}

/// Changes the members of `object` that `changes` names. `null` removes a member.
pub(super) fn merge(object: &mut Value, changes: &Map<String, Value>) {
    if !object.is_object() {
        *object = Value::Object(Map::new());
    }
    for (name, change) in changes {
        match (change, object.as_object_mut()) {
            (Value::Null, Some(members)) => drop(members.remove(name)),
            (Value::Object(changes), _) => merge(&mut object[name], changes),
            (value, _) => object[name] = value.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use api::Code;

    use super::*;

    #[test]
    fn bodies_are_read_strictly() {
        for (body, field) in [
            ("", None),
            ("[]", None),
            ("3", None),
            (r#"{"spread": 4}"#, None),
            (r#"{"limits": [3]}"#, None),
            (r#"{"maxAttempts": 3} {}"#, None),
            (r#"{"maxAttempts": "3"}"#, None),
            (r#"{"maxAttempts": 3.5}"#, None),
            (r#"{"partitions": 3}"#, Some("partitions")),
            (r#"{"limits": {"maxColours": 3}}"#, Some("limits.maxColours")),
        ] {
            let problem =
                read_strictly::<api::v1::TopicPolicy>(body.as_bytes(), &POLICY_PARTS).expect_err("it is malformed");
            assert_eq!((problem.code, problem.field.as_deref()), (Code::InvalidBody, field), "{body}");
            assert!(problem.error_text().starts_with("invalid request body: "), "{}", problem.error_text());
        }
    }
}
