//! The history of a task. It is kept in memory with a live task, and in the task's row after that.
//!
//! A history is a byte string. Each transition of the task appends an entry. All replicas have the same bytes, because
//! a history depends only on applied entries. The creation is not stored, because the task contains its data. A task
//! without further events therefore needs no memory for its history.
//!
//! Format of an entry: kind (1 byte), log index relative to that of the creation (zigzag varint), time relative to the
//! creation in ms (varint), flags (1 byte: bits 0 and 1 actor; 4 worker, 8 reason, 16 delay, 32 lease, 64 count,
//! 128 details), states before and after (1 byte: low and high half, each 0 for none or the state's number + 1),
//! attempt (varint), then the fields indicated by the flags: worker and reason (text), delay and lease in ms, count
//! (varints), type and stack of the error (texts; since version 0.4). If the kind has bit 7, the instance of the worker
//! follows (text; since version 0.4).
//! [`HistoryKind::Truncated`] replaces dropped entries and contains their number (varint). Kinds, states and flags keep
//! their numbers.

use base::codec::{Malformed, Reader, Write};
use base::{Index, Millis, ScheduleTime, Term};

use crate::types::failure::ErrorDetails;
use crate::types::history::{Actor, Entry, HistoryKind, Terms};
use crate::types::task::TaskView;
use crate::types::task_state::State;

const WORKER: u8 = 4;
const REASON: u8 = 8;
const DELAY: u8 = 16;
const LEASE: u8 = 32;
const COUNT: u8 = 64;
const DETAILS: u8 = 128;

/// The flag in the byte of the kind.
const INSTANCE: u8 = 128;

/// The creation of a task, to which its entries are relative.
pub(crate) type Creation = (Index, ScheduleTime);

impl<'a> Entry<'a> {
    fn truncated(count: u64) -> Entry<'a> {
        Entry { count, ..Entry::new(HistoryKind::Truncated, Index(0), ScheduleTime(0), Actor::System) }
    }

    pub(crate) fn put(&self, since: Creation, bytes: &mut Vec<u8>) {
        bytes.put_u8(self.what as u8 | if self.instance.is_empty() { 0 } else { INSTANCE });
        if self.what == HistoryKind::Truncated {
            bytes.put_varint(self.count);
            return;
        }
        bytes.put_signed(self.index.0.wrapping_sub(since.0.0) as i64);
        bytes.put_varint(self.at.0.saturating_sub(since.1.0));
        let flag = |there: bool, flag: u8| if there { flag } else { 0 };
        bytes.put_u8(
            self.actor as u8
                | flag(!self.worker.is_empty(), WORKER)
                | flag(!self.reason.is_empty(), REASON)
                | flag(self.delay.is_some(), DELAY)
                | flag(self.lease.is_some(), LEASE)
                | flag(self.count != 1, COUNT)
                | flag(!self.details.is_empty(), DETAILS),
        );
        let half = |state: Option<State>| state.map_or(0, |state| state as u8 + 1);
        bytes.put_u8(half(self.from) | half(self.to) << 4);
        bytes.put_varint(u64::from(self.attempt));
        for text in [self.worker, self.reason] {
            if !text.is_empty() {
                bytes.put_bytes(text.as_bytes());
            }
        }
        self.delay.iter().chain(&self.lease).for_each(|time| bytes.put_varint(time.0));
        if self.count != 1 {
            bytes.put_varint(self.count);
        }
        if !self.details.is_empty() {
            self.details.put(bytes);
        }
        if !self.instance.is_empty() {
            bytes.put_bytes(self.instance.as_bytes());
        }
    }

    pub(crate) fn read(since: Creation, r: &mut Reader<'a>) -> Result<Entry<'a>, Malformed> {
        let kind = r.u8()?;
        let (what, _) = *HistoryKind::NAMES.get(usize::from(kind & !INSTANCE)).ok_or(Malformed)?;
        if what == HistoryKind::Truncated {
            return Ok(Entry::truncated(r.varint()?));
        }
        let index = Index(since.0.0.wrapping_add_signed(r.signed()?));
        let at = ScheduleTime(since.1.0.checked_add(r.varint()?).ok_or(Malformed)?);
        let flags = r.u8()?;
        let states = r.u8()?;
        let state = |half: u8| match half {
            0 => Ok(None),
            number => State::NAMES.get(usize::from(number) - 1).map(|(state, _)| Some(*state)).ok_or(Malformed),
        };
        let attempt = r.narrow()?;
        let has = |flag: u8| flags & flag != 0;
        Ok(Entry {
            what,
            index,
            at,
            actor: Actor::NAMES[usize::from(flags & 3)].0,
            from: state(states & 0xf)?,
            to: state(states >> 4)?,
            attempt,
            worker: if has(WORKER) { r.text()? } else { "" },
            reason: if has(REASON) { r.text()? } else { "" },
            delay: if has(DELAY) { Some(Millis(r.varint()?)) } else { None },
            lease: if has(LEASE) { Some(Millis(r.varint()?)) } else { None },
            count: if has(COUNT) { r.varint()? } else { 1 },
            details: if has(DETAILS) { ErrorDetails::read(r)? } else { ErrorDetails::default() },
            instance: if kind & INSTANCE != 0 { r.text()? } else { "" },
        })
    }
}

impl<'a> ErrorDetails<'a> {
    pub(crate) fn put(self, bytes: &mut Vec<u8>) {
        bytes.put_bytes(self.kind.as_bytes());
        bytes.put_bytes(self.stack.as_bytes());
    }

    pub(crate) fn read(r: &mut Reader<'a>) -> Result<ErrorDetails<'a>, Malformed> {
        Ok(ErrorDetails { kind: r.text()?, stack: r.text()? })
    }
}

/// The history of a live task since its creation.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    bytes: Box<[u8]>,
    /// The number of entries, without dropped ones.
    entries: u32,
    /// The offset of the last entry.
    last: u32,
}

impl History {
    /// Decodes a history from a row.
    pub(crate) fn read(bytes: &[u8], since: Creation) -> Result<History, Malformed> {
        let mut history = History { bytes: bytes.into(), ..History::default() };
        let mut reader = Reader::new(bytes);
        while !reader.is_empty() {
            history.last = (bytes.len() - reader.rest().len()) as u32;
            history.entries += u32::from(Entry::read(since, &mut reader)?.what != HistoryKind::Truncated);
        }
        Ok(history)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes.into()
    }

    /// Appends `entry`, whose encoding is `bytes`. Beyond `entries_max`, drops entries from the middle. Consecutive
    /// heartbeats share one entry.
    pub(crate) fn push(&mut self, mut entry: Entry<'_>, bytes: &[u8], since: Creation, entries_max: u32) {
        if entries_max == 0 {
            *self = History::default();
            return;
        }
        if entry.what == HistoryKind::Extended
            && self.bytes.get(self.last as usize) == Some(&(HistoryKind::Extended as u8))
        {
            let mut before = Reader::new(&self.bytes[self.last as usize..]);
            entry.count += Entry::read(since, &mut before).map_or(0, |before| before.count);
            self.bytes = self.bytes[..self.last as usize].into();
            self.entries -= 1;
        }
        if self.entries >= entries_max {
            self.leave_out(since, entries_max);
        }
        self.last = self.bytes.len() as u32;
        let mut merged = Vec::new();
        if entry.count != 1 {
            entry.put(since, &mut merged);
        }
        self.bytes = [&self.bytes[..], if entry.count == 1 { bytes } else { &merged }].concat().into();
        self.entries += 1;
    }

    /// Counts a further entry as dropped, together with the last entries that lead to `state` or stay in it.
    pub(crate) fn only_count(&mut self, since: Creation, state: Option<State>) {
        let mut reader = Reader::new(&self.bytes);
        let (mut kept_bytes, mut dropped) = (0, 1);
        while let Ok(entry) = Entry::read(since, &mut reader) {
            match entry.what {
                HistoryKind::Truncated => dropped += entry.count,
                _ if state.is_some() && entry.to == state => dropped += 1,
                _ => (kept_bytes, dropped) = (self.bytes.len() - reader.rest().len(), 1),
            }
        }
        let mut bytes = self.bytes[..kept_bytes].to_vec();
        Entry::truncated(dropped).put(since, &mut bytes);
        *self = History::read(&bytes, since).expect("it consists of whole entries");
    }

    /// Drops entries to make room for several new ones, so that not every new entry requires a scan of a long history.
    fn leave_out(&mut self, since: Creation, entries_max: u32) {
        let kept = entries_max - 1 - entries_max / 16;
        let first = kept.div_ceil(2);
        let mut reader = Reader::new(&self.bytes);
        let at = |reader: &Reader<'_>| self.bytes.len() - reader.rest().len();
        let mut seen = 0;
        let mut before = 0;
        let mut from = 0;
        let mut to = 0;
        while let Ok(entry) = Entry::read(since, &mut reader) {
            if entry.what == HistoryKind::Truncated {
                before += if to == 0 { entry.count } else { 0 };
                continue;
            }
            seen += 1;
            if seen == first {
                // An earlier truncation mark stays at its position.
                before = 0;
                from = at(&reader);
            }
            if seen == self.entries - (kept - first) {
                to = at(&reader);
            }
        }
        let mut mark = Vec::new();
        Entry::truncated(before + u64::from(self.entries - kept)).put(since, &mut mark);
        self.bytes = [&self.bytes[..from], &mark, &self.bytes[to..]].concat().into();
        self.entries = kept;
    }
}

/// Returns the state to which the last entry of a history leads.
pub(crate) fn last_state(history: &[u8]) -> Option<State> {
    let mut reader = Reader::new(history);
    std::iter::from_fn(|| Entry::read((Index(0), ScheduleTime(0)), &mut reader).ok()).last()?.to
}

/// Returns the known history of a task, including its creation. `task` must have been read with its history.
///
/// # Errors
/// The bytes are not a history.
pub fn entries(task: &TaskView) -> Result<Vec<Entry<'_>>, Malformed> {
    let since = (task.id.key.index(), task.created_at);
    let mut entries = Vec::new();
    let mut reader = Reader::new(&task.history);
    while !reader.is_empty() {
        entries.push(Entry::read(since, &mut reader)?);
    }
    let first = entries.iter().find_map(|entry| entry.from);
    // For a waiting task without a stored history, the state after the creation is the current one.
    let to =
        first.or(Some(task.state).filter(|state| matches!(state, State::Ready | State::Delayed) && task.attempts == 0));
    let to = to.filter(|_| entries.first().is_none_or(|entry| entry.what != HistoryKind::Truncated));
    let created = Entry { to, ..Entry::new(HistoryKind::Created, since.0, since.1, Actor::Producer) };
    entries.insert(0, created);
    Ok(entries)
}

impl Terms {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (index, term) in &self.0 {
            bytes.put_varint(index.0);
            bytes.put_varint(term.0);
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Terms, Malformed> {
        let mut reader = Reader::new(bytes);
        let mut terms = Vec::new();
        while !reader.is_empty() {
            terms.push((Index(reader.varint()?), Term(reader.varint()?)));
        }
        Ok(Terms(terms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::history::TERMS_MAX;

    const SINCE: Creation = (Index(7), ScheduleTime(1_000));

    fn entry(number: u64, what: HistoryKind) -> Entry<'static> {
        Entry {
            what,
            index: Index(10 + number),
            at: ScheduleTime(2_000 + number),
            actor: Actor::Worker,
            worker: "w1",
            instance: "",
            from: Some(State::Ready),
            to: Some(State::Leased),
            attempt: 3,
            reason: "",
            details: ErrorDetails::default(),
            delay: None,
            lease: Some(Millis(30_000)),
            count: 1,
        }
    }

    fn push(history: &mut History, entry: Entry<'_>, entries_max: u32) {
        let mut bytes = Vec::new();
        entry.put(SINCE, &mut bytes);
        history.push(entry, &bytes, SINCE, entries_max);
    }

    fn read(history: &History) -> Vec<Entry<'_>> {
        let mut reader = Reader::new(history.bytes());
        let mut entries = Vec::new();
        while !reader.is_empty() {
            entries.push(Entry::read(SINCE, &mut reader).expect("it reads back"));
        }
        entries
    }

    /// Every field can be decoded and takes no space in an entry without it.
    #[test]
    fn entries_read_back() {
        let full = Entry { reason: "busy", delay: Some(Millis(5)), count: 9, ..entry(0, HistoryKind::Retry) };
        let bare = Entry { worker: "", from: None, to: None, lease: None, attempt: 0, ..entry(1, HistoryKind::Edited) };
        let detailed = Entry { details: ErrorDetails { kind: "KeyError", stack: "at x" }, instance: "web-1:7", ..full };
        for given in [full, detailed, bare, entry(2, HistoryKind::Deleted), Entry::truncated(300)] {
            let mut bytes = Vec::new();
            given.put(SINCE, &mut bytes);
            let mut reader = Reader::new(&bytes);
            assert_eq!(Entry::read(SINCE, &mut reader), Ok(given));
            assert!(reader.is_empty());
            for end in 0..bytes.len() {
                assert_eq!(
                    Entry::read(SINCE, &mut Reader::new(&bytes[..end])),
                    Err(Malformed),
                    "{given:?} cut at {end}"
                );
            }
        }
        let mut bytes = Vec::new();
        bare.put(SINCE, &mut bytes);
        assert_eq!(bytes.len(), 7, "a short entry is short");
    }

    /// A long history keeps its first and last entries and the number of dropped ones, also after decoding and after a
    /// change of the limit.
    #[test]
    fn the_middle_is_left_out_and_counted() {
        let mut history = History::default();
        let mut pushed = 0;
        for (entries_max, until) in [(10, 100), (3, 120), (40, 200), (1, 210), (200, 900)] {
            for number in pushed..until {
                push(&mut history, entry(number, HistoryKind::Claimed), entries_max);
                history = History::read(history.bytes(), SINCE).expect("it reads back");
                let entries = read(&history);
                let kept = entries.iter().filter(|entry| entry.what != HistoryKind::Truncated);
                assert!(kept.clone().count() <= entries_max as usize, "{entries_max}: {entries:?}");
                let missing: u64 =
                    entries.iter().filter(|entry| entry.what == HistoryKind::Truncated).map(|mark| mark.count).sum();
                assert_eq!(kept.clone().count() as u64 + missing, number + 1, "{entries_max}: {entries:?}");
                assert_eq!(entries.last(), Some(&entry(number, HistoryKind::Claimed)), "the last one is there");
                assert!(entries.iter().map(|entry| entry.index).filter(|index| index.0 > 0).is_sorted());
                if number < 100 {
                    assert_eq!(entries[0], entry(0, HistoryKind::Claimed), "the first one is there");
                }
            }
            pushed = until;
        }
        push(&mut history, entry(pushed, HistoryKind::Claimed), 0);
        assert!(history.is_empty(), "no entries may be kept");
    }

    /// Consecutive heartbeats form one entry with the time of the last one. Other entries are stored separately.
    #[test]
    fn heartbeats_in_a_row_are_one_entry() {
        let mut history = History::default();
        for (number, what) in
            [HistoryKind::Claimed, HistoryKind::Extended, HistoryKind::Extended, HistoryKind::Extended]
                .into_iter()
                .chain([HistoryKind::CancelRequested, HistoryKind::Extended])
                .enumerate()
        {
            push(&mut history, entry(number as u64, what), 200);
            history = History::read(history.bytes(), SINCE).expect("it reads back");
        }
        let seen: Vec<_> = read(&history).iter().map(|entry| (entry.what, entry.index.0, entry.count)).collect();
        let expected = [
            (HistoryKind::Claimed, 10, 1),
            (HistoryKind::Extended, 13, 3),
            (HistoryKind::CancelRequested, 14, 1),
            (HistoryKind::Extended, 15, 1),
        ];
        assert_eq!(seen, expected);
    }

    /// Terms are found by index. The terms of old entries are unknown.
    #[test]
    fn terms_are_found_by_index() {
        let mut terms = Terms::default();
        for (index, term) in [(2, 1), (3, 1), (9, 4), (10, 4), (12, 5)] {
            terms.note(Index(index), Term(term));
        }
        let terms = Terms::decode(&terms.encode()).expect("they read back");
        let of = [1, 2, 8, 9, 11, 12, 99].map(|index| terms.of(Index(index)).0);
        assert_eq!(of, [0, 1, 1, 4, 4, 5, 5]);
        let mut many = terms;
        (0..TERMS_MAX as u64).for_each(|number| many.note(Index(100 + number), Term(100 + number)));
        assert_eq!(many.0.len(), TERMS_MAX);
        assert_eq!(many.of(Index(99)), Term(0));
    }
}
