//! The file of an export: one JSON object per line, from a `begin` to an `end`.
//!
//! Payloads are stored as strings with their JSON text. They keep their exact bytes that way, including line breaks.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

/// The version of the file's format.
const FORMAT: u32 = 1;

/// Fields of a request, by their names in the API.
pub(super) type Fields = BTreeMap<String, Value>;

/// A line of the file.
#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase", deny_unknown_fields)]
pub(super) enum Line {
    Begin { format: u32 },
    Pause { queue: String, reason: String },
    Task(Task),
    Policy { queue: String, policy: Fields },
    Schedule(Schedule),
    End,
}

/// A task to create.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Task {
    /// The id in the source cluster.
    pub(super) id: String,
    pub(super) queue: String,
    pub(super) payload: JsonText,
    /// The other fields of the creation.
    pub(super) options: Fields,
    /// The headers of the creation: its trace context.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) headers: BTreeMap<String, String>,
}

/// A schedule to set.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Schedule {
    pub(super) queue: String,
    pub(super) name: String,
    pub(super) paused: bool,
    pub(super) task: JsonText,
    /// The other fields of the schedule.
    pub(super) rule: Fields,
}

/// A JSON value that the file contains as a string.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct JsonText(pub(super) Box<RawValue>);

impl TryFrom<String> for JsonText {
    type Error = serde_json::Error;

    fn try_from(text: String) -> Result<JsonText, serde_json::Error> {
        RawValue::from_string(text).map(JsonText)
    }
}

impl From<JsonText> for String {
    fn from(JsonText(json): JsonText) -> String {
        json.get().to_owned()
    }
}

/// Writes a file.
pub(super) struct Writer(BufWriter<File>);

impl Writer {
    /// Begins a new file, which only its owner can read.
    pub(super) fn create(path: &Path) -> anyhow::Result<Writer> {
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let mut writer = Writer(BufWriter::new(file.with_context(|| format!("cannot create {}", path.display()))?));
        writer.write(&Line::Begin { format: FORMAT })?;
        Ok(writer)
    }

    pub(super) fn write(&mut self, line: &Line) -> anyhow::Result<()> {
        serde_json::to_writer(&mut self.0, line).context("cannot write the file")?;
        self.0.write_all(b"\n").context("cannot write the file")
    }

    /// Marks the file as complete, and makes it durable.
    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        self.write(&Line::End)?;
        self.0.flush().and_then(|()| self.0.get_ref().sync_all()).context("cannot write the file")
    }
}

/// Returns the lines of a file.
pub(super) fn read(path: &Path) -> anyhow::Result<impl Iterator<Item = anyhow::Result<Line>>> {
    let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    Ok((1_u64..).zip(BufReader::new(file).lines()).map(move |(number, text)| {
        let line = text.map_err(anyhow::Error::from).and_then(|text| Ok(serde_json::from_str(&text)?));
        line.with_context(|| format!("line {number} of {} is not a line of an export", path.display()))
    }))
}

/// Checks that a file is a complete export.
pub(super) fn check(path: &Path) -> anyhow::Result<()> {
    let name = path.display();
    let mut lines = read(path)?;
    ensure!(path.is_file(), "{name} is not a regular file; the import reads it twice");
    match lines.next().transpose()? {
        Some(Line::Begin { format: FORMAT }) => {}
        Some(Line::Begin { format }) => bail!("{name} has format {format}; use the program that exported it"),
        _ => bail!("{name} is not the file of an export"),
    }
    let last = lines.try_fold(None, |_, line| line.map(Some))?;
    ensure!(matches!(last, Some(Line::End)), "{name} is incomplete: its last line is missing; export again");
    Ok(())
}
