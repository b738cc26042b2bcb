//! Kubernetes objects as JSON values.

use anyhow::{Context, Result, bail, ensure};
use saphyr::{LoadableYamlNode, Scalar, Yaml};
use serde_json::{Map, Value, json};

/// Parses the documents of a YAML text.
pub(super) fn parse(text: &str) -> Result<Vec<Value>> {
    let documents = Yaml::load_from_str(text).map_err(|error| anyhow::anyhow!("invalid YAML: {error}"))?;
    documents.iter().map(from_yaml).filter(|value| !matches!(value, Ok(Value::Null))).collect()
}

fn from_yaml(yaml: &Yaml<'_>) -> Result<Value> {
    Ok(match yaml {
        Yaml::Value(Scalar::Null) => Value::Null,
        Yaml::Value(Scalar::Boolean(flag)) => json!(flag),
        Yaml::Value(Scalar::Integer(number)) => json!(number),
        Yaml::Value(Scalar::FloatingPoint(number)) => json!(number.into_inner()),
        Yaml::Value(Scalar::String(text)) => json!(text),
        Yaml::Sequence(items) => Value::Array(items.iter().map(from_yaml).collect::<Result<_>>()?),
        Yaml::Mapping(pairs) => {
            let mut map = Map::new();
            for (key, value) in pairs {
                let Yaml::Value(Scalar::String(key)) = key else {
                    bail!("unsupported YAML key {key:?}: expected a string")
                };
                map.insert(key.to_string(), from_yaml(value)?);
            }
            Value::Object(map)
        }
        other => bail!("unsupported YAML value {other:?}"),
    })
}

/// Returns the only object of `kind`.
pub(super) fn only<'a>(rendered: &'a [Value], kind: &str) -> Result<&'a Value> {
    let found: Vec<&Value> = rendered.iter().filter(|object| object["kind"] == kind).collect();
    ensure!(found.len() == 1, "expected one object of kind {kind}, found {}", found.len());
    Ok(found[0])
}

pub(super) fn text(value: &Value) -> Result<&str> {
    value.as_str().with_context(|| format!("expected a string, found {value}"))
}

pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the item of a list that has this `name`.
pub(super) fn named<'a>(items: &'a Value, name: &str) -> Result<&'a Value> {
    list(items).iter().find(|item| item["name"] == name).with_context(|| format!("no item {name} in {items}"))
}

/// The server's container in a StatefulSet.
pub(super) fn container(set: &Value) -> &Value {
    &set["spec"]["template"]["spec"]["containers"][0]
}
