//! The different messages in a group of errors, and the title that covers all of them.

use std::cmp::Reverse;

use crate::read::fingerprint::Classified;
use crate::read::message::pieces;
use crate::read::summary::summary;

/// Maximum number of variants of a group. Tasks with further messages are only counted.
const VARIANTS_MAX: usize = 10;

/// Maximum length of a title, a message or a location, in bytes.
const LINE_BYTES_MAX: usize = 500;

/// Stands in a title for a value that differs between tasks.
const PLACEHOLDER: &str = "<*>";

/// The tasks of a group that have the same message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Variant {
    /// Selects these tasks in a filter.
    pub fingerprint: u64,
    /// The message in one line.
    pub message: String,
    /// The number of tasks.
    pub count: u64,
}

/// The messages of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Variants {
    /// The application's innermost frame. May be empty.
    pub location: String,
    /// The number of tasks whose message is not listed.
    pub other_count: u64,
    listed: Vec<Variant>,
    first_message: Box<str>,
    /// For each piece of the first message: whether another message has another value there.
    differs: Vec<bool>,
}

impl Variants {
    /// Prepares the group of `first`, without counting that error.
    pub(super) fn new(first: &Classified<'_>) -> Variants {
        Variants {
            location: first.frame.map(|frame| one_line(&frame.to_string())).unwrap_or_default(),
            other_count: 0,
            listed: Vec::new(),
            first_message: first.message.into(),
            differs: vec![false; pieces(first.message).count()],
        }
    }

    pub(super) fn add(&mut self, error: &Classified<'_>) {
        if let Some(known) = self.listed.iter_mut().find(|known| known.fingerprint == error.variant) {
            known.count += 1;
            return;
        }
        for ((first, own), differs) in pieces(&self.first_message).zip(pieces(error.message)).zip(&mut self.differs) {
            *differs |= first.is_value && first.text != own.text;
        }
        if self.listed.len() < VARIANTS_MAX {
            self.listed.push(Variant { fingerprint: error.variant, message: one_line(error.message), count: 1 });
        } else {
            self.other_count += 1;
        }
    }

    /// Returns the type `kind` and the message in one line, with a placeholder for each value that differs.
    pub fn title(&self, kind: &str) -> String {
        let (mut title, mut bytes) = (String::new(), 0);
        for (piece, differs) in pieces(&self.first_message).zip(&self.differs) {
            title.push_str(if *differs { PLACEHOLDER } else { piece.text });
            bytes += piece.text.len();
        }
        if bytes < self.first_message.len() {
            title.push_str("...");
        }
        summary(kind, &one_line(&title)).into_owned()
    }

    /// Returns the variants, the most frequent first, or none if all messages are equal.
    pub fn most_frequent(&self) -> Vec<Variant> {
        let mut listed = if self.listed.len() > 1 { self.listed.clone() } else { Vec::new() };
        listed.sort_by_key(|variant| Reverse(variant.count));
        listed
    }
}

fn one_line(text: &str) -> String {
    let (kept, rest) = text.split_at(text.floor_char_boundary(LINE_BYTES_MAX));
    let words: Vec<&str> = kept.split_whitespace().collect();
    words.join(" ") + if rest.is_empty() { "" } else { "..." }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::failure::ErrorDetails;

    fn of_orders(orders: impl IntoIterator<Item = usize>) -> Variants {
        let mut variants: Option<Variants> = None;
        for order in orders {
            let message = format!("no order {order}\nafter 30 s");
            let error = Classified::new("pay", &message, ErrorDetails::default());
            variants.get_or_insert_with(|| Variants::new(&error)).add(&error);
        }
        variants.expect("there are orders")
    }

    #[test]
    fn only_values_that_differ_become_placeholders() {
        assert_eq!(of_orders([7, 7]).title("Missing"), "Missing: no order 7 after 30 s");
        assert!(of_orders([7, 7]).most_frequent().is_empty());
        assert_eq!(of_orders([7, 8]).title(""), "no order <*> after 30 s");
    }

    #[test]
    fn variants_and_their_lengths_are_limited() {
        let variants = of_orders((0..VARIANTS_MAX + 5).chain([3]));
        let listed = variants.most_frequent();
        assert_eq!((listed.len(), variants.other_count), (VARIANTS_MAX, 5));
        assert_eq!((listed[0].message.as_str(), listed[0].count), ("no order 3 after 30 s", 2));
        assert_eq!(one_line(&"€".repeat(LINE_BYTES_MAX)), "€".repeat(LINE_BYTES_MAX / 3) + "...");
    }
}
