//! Splits JSON into records: the elements of one array, or values that follow each other.
//!
//! This module finds only where a value ends, so that it knows its line and can limit its size. The parser checks it.

use std::io::BufRead;

use anyhow::{anyhow, bail, ensure};
use serde_json::value::RawValue;

use crate::tasks::received::Members;
use crate::tasks::records::header::looks_like_data;
use crate::tasks::records::{RECORD_BYTES_MAX, Record, too_large};

/// Number of levels of an object in which a list of records is sought.
const WRAPPER_DEPTH_MAX: usize = 8;

/// Length of the invalid text that an error shows.
const EXCERPT_CHARS: usize = 12;

pub(super) struct JsonRecords<R> {
    text: R,
    is_array: bool,
    /// Whether no flag has named the format.
    is_detected: bool,
    line: u64,
    count: u64,
    /// The line of the first record, if it can be the header of a table whose rows are arrays.
    header_line: Option<u64>,
}

impl<R: BufRead> JsonRecords<R> {
    pub(super) fn new(text: R, is_array: bool, is_detected: bool) -> JsonRecords<R> {
        JsonRecords { text, is_array, is_detected, line: 1, count: 0, header_line: None }
    }

    /// Names a first record that is probably a header. Call it after the last record.
    pub(super) fn warning(&self) -> Option<String> {
        let line = self.header_line.filter(|_| self.count > 1)?;
        Some(format!(
            "warning: line {line}: the first record looks like the names of columns, but becomes a task unless you \
             remove it"
        ))
    }

    pub(super) fn next_record(&mut self) -> anyhow::Result<Option<Record>> {
        let has_value = if self.is_array { self.enter_element()? } else { self.skip_space()?.is_some() };
        if !has_value {
            return Ok(None);
        }
        let line = self.line;
        let json = self.value()?;
        self.count += 1;
        if self.is_detected && self.count == 1 && json.as_deref().is_ok_and(is_list_of_names) {
            self.header_line = Some(line);
        }
        if let Ok(json) = &json
            && self.is_detected
            && !self.is_array
            && self.count == 1
            && self.skip_space()?.is_none()
            && let Some(what) = wrapped_records(json)
        {
            bail!(
                "the input is one object with {what}; extract the records, for example with jq, or give --format \
                 jsonl for a single task"
            );
        }
        if self.is_detected && json.as_ref().is_ok_and(|json| is_list_of_objects(json.get())) {
            let format = if self.is_array { "json" } else { "jsonl" };
            let why =
                format!("the record is a list of objects; unpack it, or give --format {format} if it is one task");
            return Ok(Some(Record { line, json: Err(why) }));
        }
        Ok(Some(Record { line, json }))
    }

    /// Moves to the next element of the array. Returns false at its end.
    fn enter_element(&mut self) -> anyhow::Result<bool> {
        match (self.count, self.skip_space()?) {
            (0, Some(b'[')) | (1.., Some(b',')) => self.text.consume(1),
            (0, _) => bail!("line {}: expected a JSON array; for other values, give --format jsonl", self.line),
            (_, Some(b']') | None) => {}
            _ => bail!("line {}: invalid JSON: expected a comma or the end of the array", self.line),
        }
        match self.skip_space()? {
            None => bail!("line {}: the array is not closed; the input may be incomplete", self.line),
            Some(b']') => self.text.consume(1),
            Some(_) => return Ok(true),
        }
        ensure!(
            self.skip_space()?.is_none(),
            "line {}: text follows the array; if each array is one task, give --format jsonl",
            self.line
        );
        Ok(false)
    }

    /// Returns the next byte that is not white space, without consuming it.
    fn skip_space(&mut self) -> anyhow::Result<Option<u8>> {
        loop {
            match self.text.fill_buf()?.first().copied() {
                Some(b'\n') => self.line += 1,
                Some(b' ' | b'\t') => {}
                other => return Ok(other),
            }
            self.text.consume(1);
        }
    }

    /// Reads a value. It ends with its last bracket, or else with its line or its element.
    fn value(&mut self) -> anyhow::Result<Result<Box<RawValue>, String>> {
        let (line, mut bytes) = (self.line, Vec::new());
        let (mut depth, mut in_string, mut is_escaped) = (0_usize, false, false);
        loop {
            let part = self.text.fill_buf()?;
            let end = part.iter().enumerate().find_map(|(index, byte)| {
                match byte {
                    b'\n' if in_string || depth == 0 => return Some(index),
                    _ if is_escaped => is_escaped = false,
                    b'\\' if in_string => is_escaped = true,
                    b'"' => in_string = !in_string,
                    _ if in_string => {}
                    b',' | b']' if self.is_array && depth == 0 => return Some(index),
                    b'{' | b'[' => depth += 1,
                    b'}' | b']' if depth <= 1 => {
                        depth = 0;
                        return Some(index + 1);
                    }
                    b'}' | b']' => depth -= 1,
                    b'\n' => self.line += 1,
                    _ => {}
                }
                None
            });
            let length = end.unwrap_or(part.len());
            bytes.extend_from_slice(&part[..length]);
            self.text.consume(length);
            if bytes.len() > RECORD_BYTES_MAX {
                let cause = serde_json::from_slice::<&RawValue>(&bytes).err().filter(|why| !why.is_eof());
                let advice = if self.is_array || self.count > 0 {
                    "check its quotes and brackets, or store large data elsewhere"
                } else {
                    "if it contains the list of records, extract that, for example with jq; otherwise check its quotes"
                };
                return Err(match cause {
                    Some(why) => anyhow!("line {line}: {}", invalid(&why, &bytes, line)),
                    None => anyhow!(too_large(line, advice)),
                });
            }
            if end.is_some() || length == 0 {
                break;
            }
        }
        let json = serde_json::from_slice(&bytes).map_err(|why| {
            // The parser of values names a trailing comma as such.
            invalid(&serde_json::from_slice::<serde_json::Value>(&bytes).err().unwrap_or(why), &bytes, line)
        });
        match json {
            // The start of the next record is unknown.
            Err(why) if depth > 0 && (self.is_array || self.line > line) => bail!("line {line}: {why}"),
            json => Ok(json),
        }
    }
}

/// Describes a syntax error in a record that begins in the line `first`.
fn invalid(why: &serde_json::Error, record: &[u8], first: u64) -> String {
    let text = why.to_string();
    let mut cause = text.split(" at line ").next().unwrap_or_default().to_owned();
    // The parser's words alone do not point to a comment, to `NaN` or to a single quote.
    let line = record.split(|byte| *byte == b'\n').nth(why.line().saturating_sub(1)).unwrap_or_default();
    if cause == "expected value"
        && let Some(rest) = line.get(why.column().saturating_sub(1)..)
    {
        let found: String = String::from_utf8_lossy(rest).chars().take(EXCERPT_CHARS).collect();
        cause = format!("expected value, found {found:?}");
    }
    match why.line() as u64 {
        _ if why.is_eof() => "invalid JSON: the value is incomplete; check its quotes and brackets".into(),
        ..=1 => format!("invalid JSON: {cause} at byte {} of the record", why.column()),
        line => format!("invalid JSON: {cause} in line {}", first + line - 1),
    }
}

/// Describes the records that an object seems to contain, as the response of an API does.
fn wrapped_records(json: &RawValue) -> Option<String> {
    let members: Members = serde_json::from_str(json.get()).ok()?;
    let is_map = members.len() > 1 && members.values().all(|value| value.get().starts_with('{'));
    let list = path_of_list(&members, true, WRAPPER_DEPTH_MAX).map(|path| format!("a list in {path:?}"));
    list.or_else(|| is_map.then(|| "an object in each member".into()))
}

/// Returns the path of a list of objects or of lists, or of any list that is the only content. `is_alone`: the outer
/// objects have no other members.
fn path_of_list(members: &Members, is_alone: bool, depth: usize) -> Option<String> {
    let is_alone = is_alone && members.len() == 1;
    members.iter().find_map(|(name, value)| match value.get().strip_prefix('[') {
        Some(items) => (is_alone || items.trim_start().starts_with(['{', '['])).then(|| name.clone()),
        None => {
            let inner = path_of_list(&serde_json::from_str(value.get()).ok()?, is_alone, depth.checked_sub(1)?)?;
            Some(format!("{name}.{inner}"))
        }
    })
}

fn is_list_of_names(json: &RawValue) -> bool {
    let names: Vec<String> = serde_json::from_str(json.get()).unwrap_or_default();
    !names.is_empty() && !names.iter().any(|name| looks_like_data(name))
}

/// Whether JSON begins like an array of objects.
pub(crate) fn is_list_of_objects(json: &str) -> bool {
    json.strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with('{'))
}
