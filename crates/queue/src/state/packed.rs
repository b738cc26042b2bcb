//! The texts and the options of a live task, in one allocation. A [`TaskMetadata`] takes hundreds of bytes for the
//! smallest option.
//!
//! The bytes are a list of fields: a tag, a length and a value. They exist only in memory.

use base::codec::{Reader, Write};
use base::{Millis, ScheduleTime};

use crate::types::options::{IdempotencyMode, TaskMetadata};

/// The tag of a field.
#[derive(Clone, Copy)]
pub(crate) enum Field {
    Webhook,
    IdempotencyKey,
    /// The error of the last failed attempt.
    LastError,
    /// [`TaskMetadata::size`]. Every task with options has it.
    OptionBytes,
    ExpiresAt,
    AttemptTimeout,
    IdempotencyMode,
    OrderingKey,
    FairnessKey,
    TraceParent,
    TraceState,
    /// Names and values in turn, each with its length.
    Labels,
    /// All options without a field of their own, as JSON.
    Others,
}

const IS_OURS: &str = "this type has written the bytes";

#[derive(Clone, Default)]
pub(crate) struct Packed(Box<[u8]>);

impl Packed {
    /// Packs the options, and those of the texts that are not empty.
    pub(crate) fn new(texts: &[(Field, &str)], options: Option<TaskMetadata>) -> Packed {
        let mut bytes = Vec::new();
        options.into_iter().for_each(|options| put_options(options, &mut bytes));
        for (field, text) in texts.iter().filter(|(_, text)| !text.is_empty()) {
            put(*field as u8, text.as_bytes(), &mut bytes);
        }
        // Shrinking the vector could keep its larger block.
        Packed(bytes.as_slice().into())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, field: Field) -> Option<&[u8]> {
        self.fields().find_map(|(tag, value)| (tag == field as u8).then_some(value))
    }

    pub(crate) fn text(&self, field: Field) -> Option<&str> {
        self.get(field).map(|value| std::str::from_utf8(value).expect(IS_OURS))
    }

    pub(crate) fn number(&self, field: Field) -> Option<u64> {
        self.get(field).map(|value| value.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Replaces a text that is no option. An empty text removes it.
    pub(crate) fn set_text(&mut self, field: Field, text: &str) {
        let mut bytes = Vec::new();
        let new = (!text.is_empty()).then_some((field as u8, text.as_bytes()));
        let others = self.fields().filter(|(tag, _)| *tag != field as u8);
        others.chain(new).for_each(|(tag, value)| put(tag, value, &mut bytes));
        self.0 = bytes.as_slice().into();
    }

    /// Changes the options, and keeps the texts.
    pub(crate) fn change_options(&mut self, change: impl FnOnce(&mut TaskMetadata)) {
        let mut options = self.options().unwrap_or_default();
        change(&mut options);
        let fields = [Field::Webhook, Field::IdempotencyKey, Field::LastError];
        *self = Packed::new(&fields.map(|field| (field, self.text(field).unwrap_or_default())), Some(options));
    }

    pub(crate) fn options(&self) -> Option<TaskMetadata> {
        self.get(Field::OptionBytes)?;
        let text = |field| self.text(field).map(Box::from);
        let mut labels = Reader::new(self.get(Field::Labels).unwrap_or_default());
        let others = self.get(Field::Others).map(|json| serde_json::from_slice(json).expect(IS_OURS));
        let mut options = TaskMetadata {
            expires_at: self.number(Field::ExpiresAt).map(ScheduleTime),
            attempt_timeout: self.number(Field::AttemptTimeout).map(Millis),
            idempotency_mode: self.number(Field::IdempotencyMode).map(|mode| IdempotencyMode::NAMES[mode as usize].0),
            ordering_key: text(Field::OrderingKey),
            fairness_key: text(Field::FairnessKey),
            trace_parent: text(Field::TraceParent),
            trace_state: text(Field::TraceState),
            ..others.unwrap_or_default()
        };
        while let (Ok(name), Ok(value)) = (labels.text(), labels.text()) {
            options.labels.insert(name.into(), value.into());
        }
        Some(options)
    }

    fn fields(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut reader = Reader::new(&self.0);
        std::iter::from_fn(move || Some((reader.u8().ok()?, reader.bytes().expect(IS_OURS))))
    }
}

fn put(tag: u8, value: &[u8], bytes: &mut Vec<u8>) {
    bytes.put_u8(tag);
    bytes.put_bytes(value);
}

fn put_options(mut options: TaskMetadata, bytes: &mut Vec<u8>) {
    if options == TaskMetadata::default() {
        return;
    }
    for (field, number) in [
        (Field::OptionBytes, Some(options.size() as u64)),
        (Field::ExpiresAt, options.expires_at.take().map(|time| time.0)),
        (Field::AttemptTimeout, options.attempt_timeout.take().map(|time| time.0)),
        (Field::IdempotencyMode, options.idempotency_mode.take().map(|mode| mode as u64)),
    ] {
        if let Some(number) = number {
            put(field as u8, &number.to_be_bytes()[number.leading_zeros() as usize / 8..], bytes);
        }
    }
    for (field, text) in [
        (Field::OrderingKey, options.ordering_key.take()),
        (Field::FairnessKey, options.fairness_key.take()),
        (Field::TraceParent, options.trace_parent.take()),
        (Field::TraceState, options.trace_state.take()),
    ] {
        if let Some(text) = text {
            put(field as u8, text.as_bytes(), bytes);
        }
    }
    let mut labels = Vec::new();
    for (name, value) in std::mem::take(&mut options.labels) {
        labels.put_bytes(name.as_bytes());
        labels.put_bytes(value.as_bytes());
    }
    if !labels.is_empty() {
        put(Field::Labels as u8, &labels, bytes);
    }
    if options != TaskMetadata::default() {
        put(Field::Others as u8, options.to_json().as_bytes(), bytes);
    }
}
