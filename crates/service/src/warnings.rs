//! Warnings: the parts of an accepted request that the server changed or ignored.
//!
//! A request that the last release or codeQ accepts must not fail, and must not change in silence either. Its answer
//! lists the differences in the member `warnings`, and the log has them for clients that read no answers.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use api::json::Writer;
use base::Millis;
use parking_lot::{Mutex, MutexGuard};

/// Maximum number of warnings in an answer. One more says that others were left out.
const WARNINGS_MAX: usize = 100;

/// Minimum time between two lines that a thread logs about the same kind of warning.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A difference between a request and its effect.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Warning {
    /// The field if the server knows it. Limits the lines in the log.
    kind: &'static str,
    /// The field as a dotted path.
    field: String,
    detail: String,
}

impl Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.detail)
    }
}

/// The warnings of one request. Without any, reading them takes no lock.
#[derive(Debug, Default)]
pub struct Warnings(OnceLock<Mutex<Vec<Warning>>>);

impl Warnings {
    /// Adds a warning about a field.
    pub fn add(&self, field: &'static str, detail: impl Into<String>) {
        self.push(Warning { kind: field, field: field.into(), detail: detail.into() });
    }

    /// Adds a warning about a name that the server does not know.
    pub fn unknown(&self, name: &str) {
        let field: String = name.chars().take(100).collect();
        let detail = format!("{field:?} is unknown and has no effect");
        self.push(Warning { kind: "unknown", field, detail });
    }

    /// Adds a warning if a field has another value than the request `asked` for. `rule` is the cause.
    pub fn changed<T: Copy + PartialEq + Display>(&self, field: &'static str, asked: T, applied: T, rule: &str) {
        if asked != applied {
            self.add(field, format!("{field} is {applied}, not {asked}: {rule}"));
        }
    }

    /// The same as [`Warnings::changed`] for a field in seconds.
    pub fn changed_length(&self, field: &'static str, asked: Millis, applied: Millis, rule: &str) {
        self.changed(field, asked.0 as f64 / 1e3, applied.0 as f64 / 1e3, rule);
    }

    fn all(&self) -> Option<MutexGuard<'_, Vec<Warning>>> {
        self.0.get().map(Mutex::lock)
    }

    fn push(&self, warning: Warning) {
        let mut all = self.0.get_or_init(Mutex::default).lock();
        if all.len() < WARNINGS_MAX && !all.contains(&warning) {
            all.push(warning);
        } else if all.len() == WARNINGS_MAX {
            let detail = format!("only the first {WARNINGS_MAX} warnings are listed");
            all.push(Warning { kind: "warnings", field: "warnings".into(), detail });
        }
    }

    /// Runs `read` for the item at `place` in the array `list`. Its warnings get the path of the item.
    pub fn of_item<T>(&self, list: &str, place: usize, read: impl FnOnce() -> T) -> T {
        let before = self.all().map_or(0, |all| all.len());
        let item = read();
        let Some(mut all) = self.all() else { return item };
        for warning in all.iter_mut().take(WARNINGS_MAX).skip(before) {
            warning.field = format!("{list}[{place}].{}", warning.field);
        }
        item
    }

    /// Returns each warning as one text.
    pub fn texts(&self) -> Vec<String> {
        self.all().map(|all| all.iter().map(Warning::to_string).collect()).unwrap_or_default()
    }

    /// Adds the member `warnings` to a JSON object, if there are any.
    pub fn append_to(&self, mut json: Vec<u8>) -> Vec<u8> {
        let Some(all) = self.all() else { return json };
        if json.pop_if(|last| *last == b'}').is_none() {
            return json;
        }
        if json != b"{" {
            json.push(b',');
        }
        json.extend_from_slice(b"\"warnings\":");
        let mut list = Writer::array(&mut json);
        for warning in all.iter() {
            list.element(|out| {
                let mut object = Writer::object(out);
                object.text("field", &warning.field);
                object.text("detail", &warning.detail);
                object.end();
            });
        }
        list.end();
        json.push(b'}');
        json
    }
}

/// Logs warnings. Has the time of the last line of each kind.
#[derive(Debug, Default)]
pub struct WarningLog(Mutex<BTreeMap<&'static str, Instant>>);

impl WarningLog {
    /// Logs the warnings of a request of `tenant`, except those of a kind that was logged recently.
    pub fn write(&self, tenant: &str, warnings: &Warnings) {
        let Some(all) = warnings.all() else { return };
        for Warning { kind, field, detail } in all.iter() {
            let mut logged = self.0.lock();
            if logged.get(kind).is_none_or(|last| last.elapsed() >= LOG_INTERVAL) {
                logged.insert(kind, Instant::now());
                tracing::warn!(event = "request.adjusted", %tenant, %field, "{detail}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn answer(warnings: &Warnings, json: &str) -> Value {
        serde_json::from_slice(&warnings.append_to(json.into())).expect("it is JSON")
    }

    #[test]
    fn an_answer_lists_each_difference_once() {
        let warnings = Warnings::default();
        warnings.changed("priority", 9, 9, "a rule");
        assert_eq!(answer(&warnings, r#"{"id":1}"#), json!({"id": 1}));
        warnings.of_item("tasks", 2, || (0..2).for_each(|_| warnings.changed("priority", 12, 9, "a rule")));
        let listed = json!([{"field": "tasks[2].priority", "detail": "priority is 9, not 12: a rule"}]);
        assert_eq!(answer(&warnings, r#"{"id":1}"#), json!({"id": 1, "warnings": listed}));
        assert_eq!(answer(&warnings, "{}"), json!({"warnings": listed}));
    }

    #[test]
    fn the_last_warning_says_that_others_were_left_out() {
        let warnings = Warnings::default();
        (0..2 * WARNINGS_MAX).for_each(|place| warnings.of_item("tasks", place, || warnings.unknown("colour")));
        let texts = warnings.texts();
        assert_eq!(texts[WARNINGS_MAX..], ["warnings: only the first 100 warnings are listed"]);
    }
}
