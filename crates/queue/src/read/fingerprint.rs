//! The fingerprints of errors, by which tasks are grouped. They are not part of the replicated state: the leader
//! selects the tasks of a bulk operation, and its steps name them.
//!
//! Errors of a queue are in one *group* if they have the same type, the same innermost frames, and messages that differ
//! only in values. The message counts also if there is a frame, so that one title describes every task that a purge of
//! the group deletes. Each message of a group is a *variant*.

use std::borrow::Cow;
use std::hash::Hasher;

use base::colour::plain;
use siphasher::sip::SipHasher24;

use crate::read::frames::{Frame, innermost};
use crate::read::message::pieces;
use crate::read::summary::headline;
use crate::types::failure::ErrorDetails;

/// The last 16 bits of each fingerprint.
const MARK: u16 = 0x0005;

/// Replaces [`MARK`] for the plain text of an error with colour codes.
const COLOURED_MARK: u16 = 0x0006;

/// Number of lines at the end of a program's output that count as its message.
const OUTPUT_LINES: usize = 3;

/// Returns the fingerprint of the group of an error without a stack and without colour codes.
pub fn fingerprint(command: &str, kind: &str, message: &str) -> u64 {
    Classified::new(command, message, ErrorDetails { kind, stack: "" }).group
}

/// Returns whether some error can have this fingerprint.
pub fn is_fingerprint(number: u64) -> bool {
    matches!(number as u16, MARK | COLOURED_MARK)
}

/// Returns whether `fingerprint` is that of the error's group or of its variant. Its mark says how to read the error.
pub(super) fn selects(fingerprint: u64, command: &str, message: &str, details: ErrorDetails<'_>) -> bool {
    let is_of = |error: Classified<'_>| fingerprint == error.group || fingerprint == error.variant;
    match fingerprint as u16 {
        COLOURED_MARK => Coloured::new(message, details).is_some_and(|error| is_of(error.classified(command))),
        _ => is_of(Classified::new(command, message, details)),
    }
}

/// The plain text of an error that has colour codes.
pub(super) struct Coloured<'a> {
    kind: Cow<'a, str>,
    message: Cow<'a, str>,
    stack: Cow<'a, str>,
}

impl<'a> Coloured<'a> {
    /// Returns `None` if the error has no colour codes.
    pub(super) fn new(message: &'a str, details: ErrorDetails<'a>) -> Option<Coloured<'a>> {
        let [kind, message, stack] = [details.kind, message, details.stack].map(plain);
        let has_codes = [&kind, &message, &stack].iter().any(|text| matches!(text, Cow::Owned(_)));
        has_codes.then_some(Coloured { kind, message, stack })
    }

    pub(super) fn classified(&self, command: &str) -> Classified<'_> {
        let error = Classified::new(command, &self.message, ErrorDetails { kind: &self.kind, stack: &self.stack });
        let remarked = |fingerprint: u64| (fingerprint & !u64::from(u16::MAX)) | u64::from(COLOURED_MARK);
        Classified { group: remarked(error.group), variant: remarked(error.variant), ..error }
    }
}

/// An error with its fingerprints.
pub(super) struct Classified<'a> {
    pub(super) group: u64,
    pub(super) variant: u64,
    /// The part of the message that says what failed.
    pub(super) message: &'a str,
    pub(super) frame: Option<Frame<'a>>,
}

impl<'a> Classified<'a> {
    pub(super) fn new(command: &str, message: &'a str, details: ErrorDetails<'a>) -> Classified<'a> {
        let ErrorDetails { kind, stack } = details;
        let trace = if stack.is_empty() { message } else { stack };
        // `codeq worker run` reports a program's output as the stack, and only its end as the message.
        let is_of_program = kind.starts_with("exit status ") || kind.starts_with("ended by signal ");
        let message = if is_of_program { message_in_output(trace) } else { headline(message) };
        let pattern: String = pieces(message).map(|piece| if piece.is_value { "\0" } else { piece.text }).collect();
        let (pattern, frames) = (pattern.to_lowercase(), innermost(trace));
        let places = frames.iter().flat_map(|frame| [frame.file, frame.function, frame.line]);
        let mut hasher = SipHasher24::new();
        for text in [command, kind, pattern.as_str()].into_iter().chain(places) {
            hasher.write(text.as_bytes());
            // No text contains this byte, or the one below.
            hasher.write_u8(0xff);
        }
        let group = marked(&hasher);
        hasher.write_u8(0xfe);
        hasher.write(message.as_bytes());
        Classified { group, variant: marked(&hasher), message, frame: frames.first().copied() }
    }
}

fn marked(hasher: &SipHasher24) -> u64 {
    (hasher.finish() << u16::BITS) | u64::from(MARK)
}

/// Returns the exception or the panic in the output of a program, or else its last lines.
fn message_in_output(output: &str) -> &str {
    let panic = output.split_once(" panicked at ").and_then(|(_, rest)| rest.lines().nth(1));
    let text = panic.unwrap_or_else(|| headline(output)).trim();
    text.rmatch_indices('\n').nth(OUTPUT_LINES - 1).map_or(text, |(place, _)| &text[place + 1..])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn group(kind: &str, message: &str, stack: &str) -> u64 {
        Classified::new("pay", message, ErrorDetails { kind, stack }).group
    }

    fn python(function: &str, source: &str) -> String {
        format!("Traceback (most recent call last):\n  File \"/v1/shop.py\", line 7, in {function}\n    {source}\n")
    }

    #[test]
    fn ten_faults_have_ten_groups() {
        let node = |function: &str| format!("Error\n    at {function} (/app/ship.js:3:9)");
        let groups = [
            group("GatewayError", "payment provider answered 402", &python("pay", "raise error")),
            group("GatewayError", "payment provider answered 503", &python("pay", "raise error")),
            group("KeyError", "KeyError: 'card'", &python("charge", "order[name]")),
            group("KeyError", "KeyError: 'country'", &python("tax", "order[name]")),
            group("KeyError", "KeyError: 'rate'", &python("tax", "country['rate']")),
            group("TypeError", "Cannot read properties of undefined (reading 'weight')", &node("ship")),
            group("TypeError", "Cannot read properties of undefined (reading 'zip')", &node("ship")),
            group("Error", "no label", &node("ship")),
            group("Error", "no label", &node("print")),
            group("RangeError", "no label", &node("print")),
        ];
        assert_eq!(BTreeSet::from(groups).len(), 10);
    }

    #[test]
    fn one_fault_has_one_group_across_orders_and_deployments() {
        let of_order = |order: u32| {
            let stack = python("find", "raise error").replace(['1', '7'], &order.to_string());
            group("LookupError", &format!("order {order} not found"), &stack)
        };
        assert_eq!((0..1_000).map(of_order).collect::<BTreeSet<_>>().len(), 1);
    }

    #[test]
    fn the_log_of_a_program_does_not_decide() {
        let of = |lines: usize, end: &str| group("exit status 1", "", &format!("{}{end}", "working\n".repeat(lines)));
        let trace = format!("{}KeyError: no card", python("charge", "raise error"));
        let panic = "thread 'main' panicked at src/main.rs:2:5:\nno card\nstack backtrace:\n 0: a\n 1: b";
        for end in ["no card", trace.as_str(), panic] {
            assert_eq!(of(200, end), of(5, end));
            assert_ne!(of(200, end), of(200, &end.replace("card", "stock")));
        }
    }

    /// Goal: colour codes neither join nor split groups.
    #[test]
    fn coloured_errors_are_grouped_by_their_plain_text() {
        let details = ErrorDetails::default();
        let messages = ["\x1b[31mTimeout\x1b[0m", "\x1b[1;33mTimeout\x1b[m", "\x1b[31mRefused\x1b[0m", "Timeout"];
        let selected = |fingerprint: u64| messages.map(|message| selects(fingerprint, "pay", message, details));
        let group = Coloured::new(messages[0], details).unwrap().classified("pay").group;
        assert_eq!(selected(group), [true, true, false, false]);
        assert_eq!(selected(Classified::new("pay", messages[3], details).group), [false, false, false, true]);
    }

    #[test]
    fn each_kind_of_fingerprint_selects_its_errors() {
        let details = ErrorDetails::default();
        let messages = ["HTTP 402 for 1", "HTTP 402 for 2", "HTTP 503 for 1", "timeout"];
        let selected = |fingerprint: u64| messages.map(|message| selects(fingerprint, "pay", message, details));
        let first = Classified::new("pay", messages[0], details);
        assert_eq!(selected(first.variant), [true, false, false, false]);
        assert_eq!(selected(first.group), [true, true, false, false]);
        assert!(!selects(first.group, "mail", messages[0], details));
        assert!(is_fingerprint(first.group) && is_fingerprint(first.variant) && !is_fingerprint(0x5958_6edd_a280_97b2));
    }
}
