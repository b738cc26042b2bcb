//! The standard error of a program: each line is passed on and added to the attempt's log when it is complete. The
//! beginning and the end of the output are kept to describe a failure.

use client::Job;

use crate::output;

/// Number of bytes at the end of the output that become the error message.
const MESSAGE_BYTES_MAX: usize = 4 << 10;

/// Number of bytes that are kept at each end of the output. Together they fit into the stack of an error.
const END_BYTES_MAX: usize = 16_000;

/// Longer lines are passed on in pieces.
const LINE_BYTES_MAX: usize = 8 << 10;

#[derive(Default)]
pub(super) struct Stderr {
    /// The output without its middle.
    kept: Vec<u8>,
    /// Number of bytes that are missing after the first [`END_BYTES_MAX`] ones.
    omitted: usize,
    /// An incomplete line. Lines are passed on whole because several programs may run concurrently.
    line: Vec<u8>,
}

impl Stderr {
    pub(super) fn add(&mut self, piece: &[u8], job: &Job) {
        self.keep(piece);
        pass(&self.complete_lines(piece), job);
    }

    /// Returns the lines that `piece` completes, or a piece of a long line.
    fn complete_lines(&mut self, piece: &[u8]) -> Vec<u8> {
        self.line.extend_from_slice(piece);
        let complete = match self.line.iter().rposition(|byte| *byte == b'\n') {
            Some(end) => end + 1,
            // The last character may be incomplete.
            None if self.line.len() > LINE_BYTES_MAX => {
                self.line.len() - self.line.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len())
            }
            None => 0,
        };
        self.line.drain(..complete).collect()
    }

    fn keep(&mut self, piece: &[u8]) {
        self.kept.extend_from_slice(piece);
        let surplus = self.kept.len().saturating_sub(2 * END_BYTES_MAX);
        if surplus > 0 {
            self.kept.drain(END_BYTES_MAX..END_BYTES_MAX + surplus);
            self.omitted += surplus;
        }
    }

    /// Passes on the rest.
    pub(super) fn end(&mut self, job: &Job) {
        if !self.line.is_empty() {
            self.line.push(b'\n');
            pass(&std::mem::take(&mut self.line), job);
        }
    }

    /// Returns the end of the output.
    pub(super) fn message(&self) -> String {
        let start = self.kept.len().saturating_sub(MESSAGE_BYTES_MAX);
        let end = String::from_utf8_lossy(&self.kept[start..]);
        match self.omitted + start {
            0 => end.trim().to_owned(),
            omitted => format!("[{omitted} earlier bytes omitted] {}", end.trim()),
        }
    }

    /// Returns the output, without the middle of a long one.
    pub(super) fn stack(&self) -> String {
        if self.omitted == 0 {
            return String::from_utf8_lossy(&self.kept).trim_end().to_owned();
        }
        let (head, tail) = self.kept.split_at(END_BYTES_MAX);
        let [head, tail] = [head, tail].map(String::from_utf8_lossy);
        format!("{head}\n... {} bytes are missing ...\n{}", self.omitted, tail.trim_end())
    }
}

fn pass(lines: &[u8], job: &Job) {
    output::pass(lines);
    String::from_utf8_lossy(lines).lines().for_each(|line| job.log(line));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_is_cut_between_characters() {
        let (mut errors, line) = (Stderr::default(), "€".repeat(LINE_BYTES_MAX) + "\n");
        let (first, rest) = line.as_bytes().split_at(LINE_BYTES_MAX + 2);
        let pieces = [first, rest].map(|piece| String::from_utf8(errors.complete_lines(piece)).expect("it is text"));
        assert_eq!((pieces[0].len(), pieces.concat()), (LINE_BYTES_MAX + 1, line));
    }

    #[test]
    fn an_omitted_beginning_is_marked() {
        let mut errors = Stderr::default();
        errors.keep(&[b' '; MESSAGE_BYTES_MAX]);
        errors.keep(b"the end\n");
        assert_eq!(errors.message(), "[8 earlier bytes omitted] the end");
    }

    #[test]
    fn a_long_output_keeps_both_ends() {
        let mut errors = Stderr::default();
        let blanks = vec![b' '; 50_000];
        for piece in [&b"first"[..], &blanks, &blanks, b"last\n"] {
            errors.keep(piece);
        }
        let stack = errors.stack();
        assert_eq!(
            stack.lines().map(str::trim).collect::<Vec<_>>(),
            ["first", "... 68010 bytes are missing ...", "last"]
        );
        assert_eq!(errors.message(), "[95914 earlier bytes omitted] last");
    }
}
