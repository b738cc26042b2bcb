//! Finds the parts of a failure that repeat each other. `codeq worker run` reports the standard error of a program as
//! the log, as the stack trace and, after the exit status, as the message.
//! `dashboard/src/failure.ts` has the same rules.

use base::colour::plain;

/// Number of characters at the end of two texts that are compared. Each text loses its middle at another length.
const END_CHARS: usize = 20;

/// The texts of a failed attempt. Each may be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FailureTexts<'a> {
    pub(crate) kind: &'a str,
    pub(crate) message: &'a str,
    pub(crate) stack: &'a str,
    pub(crate) log: &'a str,
}

impl FailureTexts<'_> {
    /// Keeps only the longest copy of the output of a program, and the log if they are equal.
    pub(crate) fn without_repeats(mut self) -> Self {
        if !is_of_program(self.kind) {
            return self;
        }
        let stack = squeezed(self.stack);
        let output = self.message.strip_prefix(self.kind).and_then(|rest| rest.strip_prefix(": "));
        if output.is_some_and(|output| has_end_of(&stack, &squeezed(output))) {
            self.message = "";
        }
        let log: String = self.log.lines().map(|line| squeezed(without_time(line))).collect();
        if has_end_of(&log, &stack) {
            if log.len() >= stack.len() { self.stack = "" } else { self.log = "" }
        }
        self
    }
}

/// Whether this type of an error is one that `codeq worker run` reports for a program.
pub(crate) fn is_of_program(kind: &str) -> bool {
    kind.starts_with("exit status ") || kind.starts_with("ended by signal ")
}

fn has_end_of(whole: &str, text: &str) -> bool {
    let start = text.char_indices().nth_back(END_CHARS - 1).map_or(0, |(start, _)| start);
    whole.ends_with(&text[start..])
}

/// Removes the time with which a worker begins each line of a log.
fn without_time(line: &str) -> &str {
    let is_time = |word: &str| word.replace(|c: char| c.is_ascii_digit(), "0") == "00:00:00.000";
    line.split_once(' ').filter(|(first, _)| is_time(first)).map_or(line, |(_, rest)| rest)
}

/// Removes colours and white space, because a log has its own line breaks.
fn squeezed(text: &str) -> String {
    plain(text).split_whitespace().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown<'a>(message: &'a str, stack: &'a str, log: &'a str) -> [&'a str; 3] {
        let texts = FailureTexts { kind: "exit status 1", message, stack, log }.without_repeats();
        [texts.message, texts.stack, texts.log]
    }

    #[test]
    fn the_most_complete_text_remains() {
        let (message, last) = ("exit status 1: a...the card was declined today", "the card was declined today");
        let whole = format!("{}{last}", "charging\r\n".repeat(9));
        let log = format!("{}09:00:01.000 {last}\n", "09:00:00.000 charging\n".repeat(9));
        let cut = format!("ch\n... 88 bytes are missing ...\n{last}");
        assert_eq!(shown(message, &whole, &log), ["", "", &log]);
        assert_eq!(shown(message, &cut, &log), ["", "", &log]);
        assert_eq!(shown(message, &whole, &cut), ["", &whole, ""]);
        assert_eq!(shown(message, &whole, ""), ["", &whole, ""]);
    }

    #[test]
    fn different_texts_all_remain() {
        assert_eq!(shown("exit status 1: a", "b", "c"), ["exit status 1: a", "b", "c"]);
        assert_eq!(shown("exit status 1: a", "", ""), ["exit status 1: a", "", ""]);
    }
}
