//! Takes the keys and the start time of a task from its record, and checks them by the rules of the server.

use api::v1::CreateBody;
use api::v1::limits::{IDEMPOTENCY_KEY_BYTES_MAX, TASK_KEY_BYTES_MAX};
use client::NewTask;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::output;
use crate::output::table::shortened;
use crate::tasks::received::Members;
use crate::tasks::records::args::RecordArgs;

/// What databases and spreadsheets export in the place of a missing value.
const MISSING_VALUES: [&str; 3] = ["NULL", "\\N", "#N/A"];

/// The fields that differ between the tasks of a file.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Fields {
    pub(crate) idempotency_key: Option<String>,
    ordering_key: Option<String>,
    fairness_key: Option<String>,
    pub(crate) run_at: Option<String>,
}

/// The columns that supply the fields, in the order of [`Fields`].
pub(crate) struct Columns<'a> {
    names: [Option<&'a str>; 4],
    /// For each column, the number of records that have it, and of those with a value in it.
    present: [u64; 4],
    filled: [u64; 4],
    /// For each column of keys, the number of keys that an export has probably damaged, and the first of them.
    damaged: [Option<(u64, String)>; 3],
    /// The names in the first record, for the error about an absent column.
    first_names: Option<Vec<String>>,
}

impl<'a> Columns<'a> {
    pub(crate) fn new(args: &'a RecordArgs, idempotency_key: Option<&'a str>) -> Columns<'a> {
        let [ordering, fairness, run_at] =
            [&args.ordering_key_column, &args.fairness_key_column, &args.run_at_column].map(Option::as_deref);
        let names = [idempotency_key, ordering, fairness, run_at];
        Columns { names, present: [0; 4], filled: [0; 4], damaged: Default::default(), first_names: None }
    }

    pub(crate) fn are_given(&self) -> bool {
        self.names.iter().any(Option::is_some)
    }

    pub(super) fn named(&self) -> Vec<&'a str> {
        self.names.into_iter().flatten().collect()
    }

    pub(super) fn read(&mut self, record: &RawValue) -> Result<Fields, String> {
        if !self.are_given() {
            return Ok(Fields::default());
        }
        let members: Members =
            serde_json::from_str(record.get()).map_err(|_| "the record is not an object, so it has no columns")?;
        let names = self.first_names.get_or_insert_with(|| members.keys().cloned().collect());
        let mut values = [const { None }; 4];
        for (index, name) in self.names.iter().enumerate().filter_map(|(index, name)| Some((index, (*name)?))) {
            self.present[index] += u64::from(members.contains_key(name));
            values[index] = text(&members, name)?;
            self.filled[index] += u64::from(values[index].is_some());
        }
        for (damaged, key) in self.damaged.iter_mut().zip(&values) {
            if let Some(key) = key.as_ref().filter(|key| damage(key).is_some()) {
                damaged.get_or_insert_with(|| (0, key.clone())).0 += 1;
            }
        }
        let [idempotency_key, ordering_key, fairness_key, run_at] = values;
        let run_at = run_at.map(with_whole_offset);
        match self.names[0].filter(|_| idempotency_key.is_none()) {
            Some(name) if members.contains_key(name) => Err(format!("the idempotency key in {name:?} is empty")),
            Some(name) => Err(format!("the record has no {name:?}; the first record has {names:?}")),
            None => Fields { idempotency_key, ordering_key, fairness_key, run_at }.checked(),
        }
    }

    /// Refuses a column that none of the `count` records has, and warns about empty cells and damaged keys.
    pub(super) fn conclude(&self, count: u64) -> anyhow::Result<()> {
        let Some(known) = &self.first_names else { return Ok(()) };
        for ((name, present), filled) in self.names.iter().zip(self.present).zip(self.filled) {
            let Some(name) = name else { continue };
            anyhow::ensure!(present > 0, "no record has the column {name:?}; the first one has {known:?}");
            if let empty @ 1.. = count - filled {
                output::note(&format!("warning: {name:?} is empty in {empty} of {count} records"));
            }
        }
        for (name, damaged) in self.names.iter().zip(&self.damaged) {
            if let (Some(name), Some((keys, first))) = (name, damaged)
                && let Some(what) = damage(first)
            {
                output::note(&format!(
                    "warning: {name:?} has a doubtful key in {keys} of {count} records: {first} looks like {what}. \
                     Records with the same text share one key"
                ));
            }
        }
        Ok(())
    }
}

impl Fields {
    /// Checks the fields of a task in the JSON of the API.
    pub(crate) fn check_task(task: &CreateBody<'_>) -> Result<(), String> {
        let [ordering_key, fairness_key, run_at] = [&task.ordering_key, &task.fairness_key, &task.run_at]
            .map(|text| text.as_deref().filter(|text| !text.is_empty()).map(str::to_owned));
        Fields { idempotency_key: None, ordering_key, fairness_key, run_at }.checked().map(drop)
    }

    fn checked(self) -> Result<Fields, String> {
        for (what, key, bytes_max) in [
            ("idempotency", &self.idempotency_key, IDEMPOTENCY_KEY_BYTES_MAX),
            ("ordering", &self.ordering_key, TASK_KEY_BYTES_MAX),
            ("fairness", &self.fairness_key, TASK_KEY_BYTES_MAX),
        ] {
            if key.as_ref().is_some_and(|key| key.len() > bytes_max || key.contains(char::is_control)) {
                return Err(format!("the {what} key must have at most {bytes_max} bytes and no control characters"));
            }
        }
        match self.run_at.as_ref().filter(|time| api::time::parse(time).is_none()) {
            Some(time) => Err(format!(
                "{:?} is not an RFC 3339 time; write a date, a time and an offset, as in 2030-02-01T09:00:00+01:00",
                shortened(time, 40)
            )),
            None => Ok(self),
        }
    }

    pub(crate) fn add_to(&self, task: NewTask) -> NewTask {
        let setters: [(_, fn(NewTask, &str) -> NewTask); 4] = [
            (&self.idempotency_key, NewTask::idempotency_key),
            (&self.ordering_key, NewTask::ordering_key),
            (&self.fairness_key, NewTask::fairness_key),
            (&self.run_at, NewTask::run_at_text),
        ];
        setters.into_iter().fold(task, |task, (value, set)| value.iter().fold(task, |task, value| set(task, value)))
    }
}

/// Describes a key that an export has probably written in the place of the real one.
fn damage(key: &str) -> Option<&'static str> {
    let is_number = |text: &str| !text.is_empty() && text.chars().all(|char| matches!(char, '0'..='9' | '.' | ','));
    if MISSING_VALUES.iter().any(|word| key.eq_ignore_ascii_case(word)) {
        Some("a missing value")
    } else {
        let (digits, exponent) = key.split_once("E+").or_else(|| key.split_once("e+"))?;
        (is_number(digits) && is_number(exponent)).then_some("a number that a spreadsheet has rounded")
    }
}

/// Converts a time whose offset has only hours, as PostgreSQL writes it, to RFC 3339. Other text is unchanged.
fn with_whole_offset(time: String) -> String {
    let whole = format!("{}:00", time.replacen(' ', "T", 1));
    if api::time::parse(&whole).is_some() { whole } else { time }
}

/// Returns a string without surrounding white space, or a number as it is written. An empty member has no text.
fn text(members: &Members, name: &str) -> Result<Option<String>, String> {
    let Some(json) = members.get(name).map(|json| json.get()) else { return Ok(None) };
    if json.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
        return Ok(Some(json.into()));
    }
    let text: Option<String> =
        serde_json::from_str(json).map_err(|_| format!("{name:?} must be a text or a number"))?;
    Ok(text.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()))
}
