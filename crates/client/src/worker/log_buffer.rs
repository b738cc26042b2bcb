//! The beginning and the end of an attempt's log, and how much of it the server has. All functions are pure.

/// The server keeps this much of the beginning of a log.
const HEAD_BYTES_MAX: usize = 4 << 10;
/// The server keeps this much of the end. Both parts together fit into one request.
const TAIL_BYTES_MAX: usize = 12 << 10;

#[derive(Default)]
pub(super) struct LogBuffer {
    head: String,
    tail: String,
    /// The number of bytes that the attempt has logged, including those between `head` and `tail`.
    logged: u64,
    /// The offset up to which the server has the log.
    confirmed: u64,
}

/// The text of a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LogPart {
    /// The number of bytes that the attempt has logged before `text`.
    pub(super) offset: u64,
    pub(super) text: String,
}

impl LogBuffer {
    pub(super) fn is_empty(&self) -> bool {
        self.logged == 0
    }

    pub(super) fn add(&mut self, text: &str) {
        let room = if self.logged == self.head.len() as u64 { HEAD_BYTES_MAX - self.head.len() } else { 0 };
        let (first, rest) = text.split_at(text.floor_char_boundary(room));
        self.head.push_str(first);
        self.tail.push_str(rest);
        let surplus = self.tail.ceil_char_boundary(self.tail.len().saturating_sub(TAIL_BYTES_MAX));
        self.tail.drain(..surplus);
        self.tail.shrink_to(2 * TAIL_BYTES_MAX);
        self.logged += text.len() as u64;
    }

    /// Returns the text that the server lacks: two parts if bytes are missing between them.
    pub(super) fn unconfirmed(&self) -> Vec<LogPart> {
        let mut parts: Vec<LogPart> = Vec::new();
        for (start, text) in [(0, &self.head), (self.logged - self.tail.len() as u64, &self.tail)] {
            let known = self.confirmed.saturating_sub(start).min(text.len() as u64);
            let (offset, text) = (start + known, &text[known as usize..]);
            match parts.last_mut() {
                _ if text.is_empty() => {}
                Some(last) if last.end() == offset => last.text.push_str(text),
                _ => parts.push(LogPart { offset, text: text.into() }),
            }
        }
        parts
    }

    /// Records that the server has accepted `part`.
    pub(super) fn confirm(&mut self, part: &LogPart) {
        self.confirmed = self.confirmed.max(part.end());
    }
}

impl LogPart {
    fn end(&self) -> u64 {
        self.offset + self.text.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(offset: u64, text: &str) -> LogPart {
        LogPart { offset, text: text.into() }
    }

    #[test]
    fn text_is_offered_until_it_is_confirmed() {
        let (mut buffer, long) = (LogBuffer::default(), "x".repeat(HEAD_BYTES_MAX));
        buffer.add("one\n");
        let sent = buffer.unconfirmed();
        buffer.add(&long);
        assert_eq!(buffer.unconfirmed(), [part(0, &format!("one\n{long}"))]);
        buffer.confirm(&sent[0]);
        assert_eq!(buffer.unconfirmed(), [part(4, &long)]);
        buffer.confirm(&part(4, &long));
        // The answer to an earlier request may arrive late.
        buffer.confirm(&sent[0]);
        assert!(buffer.unconfirmed().is_empty());
    }

    #[test]
    fn a_flood_keeps_both_ends_in_whole_characters() {
        let mut buffer = LogBuffer::default();
        buffer.add(&"€".repeat(100_000));
        buffer.add("!");
        let (head, tail) = ("€".repeat(HEAD_BYTES_MAX / 3), "€".repeat(TAIL_BYTES_MAX / 3 - 1) + "!");
        assert_eq!(buffer.unconfirmed(), [part(0, &head), part(300_001 - tail.len() as u64, &tail)]);
        assert!(buffer.tail.capacity() <= 2 * TAIL_BYTES_MAX);
    }
}
