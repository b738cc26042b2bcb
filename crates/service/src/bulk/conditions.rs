//! Reads the JSON object `filter` of an operation on many tasks.
//!
//! A list contains alternatives, so an empty list selects no task. Otherwise a script that purges the results of a
//! search would purge everything on the first day on which the search finds nothing. For the same reason, a condition
//! without a value is refused: it usually comes from a variable that is not set.

use api::{ApiResult, Code, Problem, names};
use serde_json::{Map, Value};

/// The conditions whose lists are not alternatives: a task must match every value, so an empty list excludes no task.
const MATCH_ALL: [&str; 2] = ["label", "payloadField"];

/// Refuses a condition without a value. A stored request can have one, so [`Conditions::read`] accepts it.
pub(super) fn check_values(filter: &Map<String, Value>) -> ApiResult<()> {
    for (name, value) in filter {
        let name: String = names::camel_case(name).chars().take(80).collect();
        let is_blank = |value: &Value| value.is_null() || value.as_str().is_some_and(|text| text.trim().is_empty());
        let has_no_value = match value {
            Value::Array(values) if values.is_empty() => MATCH_ALL.contains(&name.as_str()),
            Value::Array(values) => values.iter().any(is_blank),
            value => is_blank(value),
        };
        if has_no_value {
            let detail = format!("{name} has no value; if it comes from a variable, check that the variable is set");
            return Err(Box::new(Problem::new(Code::InvalidFilter, detail).field(name)));
        }
    }
    Ok(())
}

/// The conditions of a filter.
#[derive(Default)]
pub(super) struct Conditions {
    /// Names with values. A list repeats its name, and `null` is no condition.
    pub(super) pairs: Vec<(String, String)>,
    /// The name of the first condition with an empty list of alternatives.
    pub(super) empty_list: Option<String>,
}

impl Conditions {
    pub(super) fn read(filter: Map<String, Value>) -> ApiResult<Conditions> {
        let mut conditions = Conditions::default();
        for (name, value) in filter {
            let name: String = names::camel_case(&name).chars().take(80).collect();
            let values = match value {
                Value::Array(values) => values,
                Value::Null => continue,
                value => vec![value],
            };
            if values.is_empty() && !MATCH_ALL.contains(&name.as_str()) {
                conditions.empty_list.get_or_insert_with(|| name.clone());
            }
            for value in values {
                let text = match value {
                    Value::String(text) => text,
                    Value::Number(number) => number.to_string(),
                    _ => {
                        let detail = "a condition must be a string, a number, or a list of them";
                        return Err(Box::new(Problem::new(Code::InvalidFilter, detail).field(name)));
                    }
                };
                conditions.pairs.push((name.clone(), text));
            }
        }
        Ok(conditions)
    }

    /// Returns the values of a condition.
    pub(super) fn values_of(&self, wanted: &str) -> impl Iterator<Item = &str> {
        self.pairs.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value.as_str())
    }

    /// Returns the names of the conditions that have a value.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.pairs.iter().map(|(name, _)| name.as_str())
    }
}
