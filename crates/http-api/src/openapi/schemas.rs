//! Collects the schemas of the types that routes take and return.

use std::collections::BTreeSet;

use api::problem::Warning;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, ReplaceBoolSchemas};
use serde_json::{Map, Value, json};

use crate::route::Schema;

/// The schemas of an OpenAPI document.
pub(super) struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
    /// The names of the responses to which the server can add warnings.
    with_warnings: BTreeSet<String>,
}

impl Schemas {
    pub(super) fn new() -> Schemas {
        let mut settings = SchemaSettings::draft2020_12();
        settings.definitions_path = "/components/schemas".into();
        // Typed readers expect each schema to be an object: `{}` instead of `true` for any value.
        let mut as_objects = ReplaceBoolSchemas::default();
        as_objects.skip_additional_properties = true;
        let settings = settings.with_transform(as_objects).with_transform(RecursiveTransform(tidy));
        let requests = settings.clone().for_deserialize();
        let responses = settings.for_serialize().with_transform(RecursiveTransform(forbid_null_where_omitted));
        Schemas {
            requests: requests.into_generator(),
            responses: responses.into_generator(),
            with_warnings: BTreeSet::new(),
        }
    }

    /// Returns the schema of a request body, usually as a reference.
    pub(super) fn request(&mut self, schema: Schema) -> Value {
        schema(&mut self.requests).to_value()
    }

    /// Returns the schema of a response body, usually as a reference.
    pub(super) fn response(&mut self, schema: Schema) -> Value {
        schema(&mut self.responses).to_value()
    }

    /// Adds the member `warnings` to the objects that a response with this schema can be.
    pub(super) fn allow_warnings(&mut self, schema: &Value) {
        if let Some(name) = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
            self.with_warnings.insert(name.to_owned());
            let target = self.responses.definitions()[name].clone();
            self.allow_warnings(&target);
        }
        schema["anyOf"].as_array().into_iter().flatten().for_each(|choice| self.allow_warnings(choice));
    }

    /// Returns the schemas to which references point. A type of both directions has the schema of a request, which
    /// allows more.
    ///
    /// # Panics
    /// A request and a response have different types with the same name.
    pub(super) fn finish(mut self) -> Map<String, Value> {
        let mut warnings = self.responses.subschema_for::<Vec<Warning<'_>>>().to_value();
        warnings["description"] = json!("The parts of the request that the server has changed or ignored.");
        let mut all = self.responses.take_definitions(true);
        for (name, request) in self.requests.take_definitions(true) {
            let is_same = |response: &Value| members(response).eq(members(&request));
            assert!(all.get(&name).is_none_or(is_same), "two types have the schema name {name}");
            all.insert(name, request);
        }
        for name in &self.with_warnings {
            if let Some(Value::Object(members)) = all[name].get_mut("properties") {
                members.insert("warnings".into(), warnings.clone());
            }
        }
        all
    }
}

fn members(schema: &Value) -> impl Iterator<Item = &String> {
    schema["properties"].as_object().into_iter().flat_map(Map::keys)
}

/// Removes what only reflects the Rust source: the widths of numbers, and the line breaks of comments.
fn tidy(schema: &mut schemars::Schema) {
    if schema.get("format").is_some_and(|format| format != "date-time") {
        schema.remove("format");
    }
    if let Some(Value::String(description)) = schema.get_mut("description") {
        *description = description.replace('\n', " ");
    }
}

/// A response omits an optional member that has no value. It does not send `null`, unless the member is
/// marked with `x-sends-null`: the members of a flattened `Option` are optional although none is omitted by itself.
fn forbid_null_where_omitted(schema: &mut schemars::Schema) {
    let required = schema.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    let Some(Value::Object(properties)) = schema.get_mut("properties") else { return };
    for (name, property) in properties {
        let Value::Object(property) = property else { continue };
        let sends_null = property.remove("x-sends-null").is_some();
        if !sends_null && !required.iter().any(|required| required == name) {
            forbid_null(property);
        }
    }
}

fn forbid_null(schema: &mut Map<String, Value>) {
    if let Some(Value::Array(values)) = schema.get_mut("enum") {
        values.retain(|value| !value.is_null());
    }
    if let Some(Value::Array(types)) = schema.get("type")
        && let [kind, null] = &types[..]
        && null == "null"
    {
        schema.insert("type".into(), kind.clone());
    }
    if let Some(Value::Array(choices)) = schema.get("anyOf")
        && let [Value::Object(value), null] = &choices[..]
        && null["type"] == "null"
    {
        schema.extend(value.clone());
        schema.remove("anyOf");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the schema of any value is an object, and unknown members stay forbidden by `false`.
    #[test]
    fn any_value_has_an_object_as_its_schema() {
        #[derive(schemars::JsonSchema, serde::Serialize)]
        #[schemars(deny_unknown_fields)]
        struct Anything {
            one: Value,
            many: Vec<Value>,
        }
        for add in [Schemas::request, Schemas::response] {
            let mut schemas = Schemas::new();
            add(&mut schemas, SchemaGenerator::subschema_for::<Anything>);
            let schema = &schemas.finish()["Anything"];
            assert_eq!(schema["properties"], json!({"one": {}, "many": {"type": "array", "items": {}}}));
            assert_eq!(schema["additionalProperties"], false);
        }
    }
}
