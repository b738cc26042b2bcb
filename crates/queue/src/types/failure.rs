//! What a worker reports about a failed attempt: a message, and the type and stack trace of the exception.
//!
//! The record of an ended task is on disk, and has the whole stack. A live task is in memory, so its message and all
//! its stacks share the policy's `error_bytes_max`: one half for the last error, and one for the history.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

/// Size limit of the type of an error, in bytes.
pub const TYPE_BYTES_MAX: usize = 256;

/// Size limit of a stack trace, in bytes.
pub const STACK_BYTES_MAX: usize = 32 << 10;

/// Size limit of a stack trace in an entry of a history, in bytes.
pub const HISTORY_STACK_BYTES_MAX: usize = 1 << 10;

/// The line that replaces the middle of a text has the number of missing bytes between these parts. The SDKs write the
/// same line.
const MARK_BEGIN: &str = "\n... ";
const MARK_END: &str = " bytes are missing ...\n";
const MARK_BYTES_MAX: usize = MARK_BEGIN.len() + 20 + MARK_END.len();

/// The type and the stack trace of an error. Either may be empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErrorDetails<'a> {
    /// The class of the exception, as users of the worker's language write it.
    pub kind: &'a str,
    /// The trace, as the language prints it.
    pub stack: &'a str,
}

/// [`ErrorDetails`] in the options of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoredDetails {
    #[serde(rename = "type", skip_serializing_if = "str::is_empty")]
    kind: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    stack: Box<str>,
}

/// The error of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure<'a> {
    /// The reason, for people.
    pub message: &'a str,
    /// With details, even empty ones, the history keeps both ends of a long message. Otherwise it keeps the beginning.
    pub details: Option<ErrorDetails<'a>>,
}

impl<'a> Failure<'a> {
    /// Returns a failure without details.
    pub fn plain(message: &'a str) -> Failure<'a> {
        Failure { message, details: None }
    }
}

impl ErrorDetails<'_> {
    /// Returns whether there is neither a type nor a stack.
    pub fn is_empty(self) -> bool {
        self.kind.is_empty() && self.stack.is_empty()
    }

    /// Returns what a task keeps: at most `stack_bytes_max` bytes of the stack. `None` if there are no details.
    pub(crate) fn stored(self, stack_bytes_max: usize) -> Option<Box<StoredDetails>> {
        let stack = cut_middle(self.stack, stack_bytes_max.min(STACK_BYTES_MAX));
        (!self.is_empty()).then(|| Box::new(StoredDetails { kind: self.kind.into(), stack: stack.into() }))
    }
}

impl StoredDetails {
    pub(crate) fn borrowed(&self) -> ErrorDetails<'_> {
        ErrorDetails { kind: &self.kind, stack: &self.stack }
    }
}

/// Returns the size limit of the stack of a live task whose last error has this message.
pub(crate) fn live_stack_bytes_max(message: &str, error_bytes_max: usize) -> usize {
    (error_bytes_max / 2).saturating_sub(message.len())
}

/// Returns the size limit of the stack in the next entry of a history that has `history_bytes` bytes.
pub(crate) fn history_stack_bytes_max(history_bytes: usize, error_bytes_max: usize) -> usize {
    (error_bytes_max / 2).saturating_sub(history_bytes).min(HISTORY_STACK_BYTES_MAX)
}

/// Shortens a text to `bytes_max` bytes. A line in the middle says how many bytes are missing, including those of an
/// earlier cut. If the limit leaves no room, only that line remains.
///
/// Replicas apply this function, so its results must not change.
pub fn cut_middle(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max.max(MARK_BYTES_MAX) {
        return text.into();
    }
    let half = bytes_max.saturating_sub(MARK_BYTES_MAX) / 2;
    let (head_end, tail_begin) = (text.floor_char_boundary(half), text.ceil_char_boundary(text.len() - half));
    let missing = original_bytes(&text[head_end..tail_begin]);
    around_gap(&text[..head_end], missing, &text[tail_begin..]).into()
}

/// Joins both ends of a text by the line that says how many bytes are missing.
pub(crate) fn around_gap(head: &str, missing: u64, tail: &str) -> String {
    format!("{head}{MARK_BEGIN}{missing}{MARK_END}{tail}")
}

/// Returns the size that a text had before [`cut_middle`].
fn original_bytes(text: &str) -> u64 {
    let cut = || {
        let (before, after) = text.split_once(MARK_END)?;
        let (before, missing) = before.rsplit_once(MARK_BEGIN)?;
        missing.parse::<u64>().ok()?.checked_add((before.len() + after.len()) as u64)
    };
    cut().unwrap_or(text.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a cut keeps both ends within the limit, and counts the missing bytes of the original, also after a second
    /// cut.
    #[test]
    fn the_middle_is_cut_and_counted() {
        let text = format!("first{}last", "ä€\n".repeat(1_000));
        assert_eq!(cut_middle(&text, text.len()), text);
        let mut cut = text.clone();
        for bytes_max in [text.len() - 1, 1_001, 1_000, 100] {
            cut = cut_middle(&cut, bytes_max).into_owned();
            assert!(cut.len() <= bytes_max && cut.starts_with("first") && cut.ends_with("last"), "{cut}");
            assert_eq!(original_bytes(&cut), text.len() as u64, "{cut}");
        }
        assert_eq!(cut_middle(&cut, 0), "\n... 6009 bytes are missing ...\n");
        assert_eq!(cut_middle("shorter than the line", 0), "shorter than the line");
        let forged = format!("{0}{MARK_BEGIN}{1}{MARK_END}{0}", "x".repeat(100), u64::MAX);
        assert_eq!(cut_middle(&forged, 0), "\n... 248 bytes are missing ...\n");
    }
}
