//! Forms entries. An entry takes the requests that arrived during the previous sync; there is no batching timer. If
//! there are more than fit into it, their originators take turns, so that none waits for the backlog of another one.
//!
//! ```text
//! entry   kind (1 byte: operations), term (8), lease stamp (8), schedule stamp (8), seed (16), then the operations
//! operation   length (varint), bytes
//! ```

use std::collections::{BTreeMap, VecDeque};

use base::codec::{Malformed, Reader, Write};
use base::limits::TURN_OPERATIONS;
use base::machine::{EntryInfo, StateMachine, WaitKey};
use base::{Index, LeaseTime, Mono, ScheduleTime, Stamps, Term};
use consensus::codec::OPERATIONS;

/// The encoded operations of one request. They enter one entry together.
#[derive(Clone, Debug, Default)]
pub struct Operations {
    bytes: Vec<u8>,
    count: usize,
}

impl Operations {
    /// Returns an empty list with capacity for `bytes` bytes.
    pub fn with_capacity(bytes: usize) -> Operations {
        Operations { bytes: Vec::with_capacity(bytes), count: 0 }
    }

    /// Adds an operation. `encode` appends its bytes.
    pub fn push(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        // Most operations are shorter than 128 bytes, so one byte is reserved for the length.
        let start = self.bytes.len();
        self.bytes.push(0);
        encode(&mut self.bytes);
        let length = self.bytes.len() - start - 1;
        self.count += 1;
        if length < 0x80 {
            self.bytes[start] = length as u8;
        } else {
            self.bytes[start] = length as u8 | 0x80;
            self.bytes.put_varint(length as u64 >> 7);
            let rest = &mut self.bytes[start + 1..];
            rest.rotate_right(rest.len() - length);
        }
    }

    /// Returns the number of operations.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns whether there are no operations.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Appends the operations in the format for other nodes.
    pub fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_varint(self.count as u64);
        bytes.put_bytes(&self.bytes);
    }

    /// Reads the format of [`Operations::encode`].
    ///
    /// # Errors
    /// The bytes have another format.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Operations, Malformed> {
        let count = reader.narrow()?;
        let bytes = reader.bytes()?.to_vec();
        let mut found = 0;
        for operation in operations(&bytes) {
            operation?;
            found += 1;
        }
        if found != count {
            return Err(Malformed);
        }
        Ok(Operations { bytes, count })
    }

    /// Returns the operations in order.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        operations(&self.bytes).map(|operation| operation.expect("they were encoded by this type"))
    }
}

/// Splits `bytes` into operations.
pub(crate) fn operations(bytes: &[u8]) -> impl Iterator<Item = Result<&[u8], Malformed>> {
    let mut reader = Reader::new(bytes);
    std::iter::from_fn(move || (!reader.is_empty()).then(|| reader.bytes()))
}

/// A request that waits for its entry to be applied.
pub(crate) struct Pending<C> {
    /// `None` if the replica itself made the proposal.
    pub(crate) client: Option<C>,
    /// Number of its operations.
    pub(crate) count: usize,
    /// Set if the request may continue to wait when it finds no work.
    pub(crate) retry: Option<Retry>,
    pub(crate) refused: Refusals,
}

/// The operations of a request that [`StateMachine::refuse`] has left out: the index of each, with its encoded outcome.
#[derive(Default)]
pub(crate) struct Refusals(Vec<(usize, Vec<u8>)>);

impl Refusals {
    /// Removes the operations for which `machine` has no room.
    pub(crate) fn take<S: StateMachine>(machine: &S, operations: &mut Operations) -> Refusals {
        let refusal = |(index, operation)| {
            let mut outcome = Vec::new();
            S::encode_outcome(&machine.refuse(operation)?, &mut outcome);
            Some((index, outcome))
        };
        let refused: Vec<_> = operations.iter().enumerate().filter_map(refusal).collect();
        if !refused.is_empty() {
            for (index, operation) in std::mem::take(operations).iter().enumerate() {
                if refused.binary_search_by_key(&index, |(index, _)| *index).is_err() {
                    operations.push(|bytes| bytes.extend_from_slice(operation));
                }
            }
        }
        Refusals(refused)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the outcomes of the whole request, from those of its other operations.
    pub(crate) fn among<S: StateMachine>(self, mut outcomes: Vec<S::Outcome>) -> Vec<S::Outcome> {
        for (index, outcome) in self.0 {
            outcomes.insert(index, S::decode_outcome(&outcome).expect("this machine has encoded it"));
        }
        outcomes
    }
}

/// The data for proposing a request again.
pub(crate) struct Retry {
    pub(crate) operations: Operations,
    pub(crate) wait: u64,
    pub(crate) deadline: Mono,
    /// Its rank among the waiting requests, which it keeps.
    pub(crate) rank: u64,
    /// The key that woke it.
    pub(crate) woken_by: Option<WaitKey>,
}

/// Requests that wait to become part of an entry.
pub(crate) struct Batch<C> {
    /// By [`originator`](StateMachine::originator). None is empty.
    lines: BTreeMap<u64, OriginatorQueue<C>>,
    /// The originator whose turn it is, or the next one.
    turn: u64,
    /// The memory of the last line that became empty.
    spare: VecDeque<(Operations, Pending<C>)>,
    requests: usize,
    bytes: usize,
}

/// Size above which an operation counts as several ones, in bytes.
const OPERATION_BYTES: usize = 512;

/// The waiting requests of an originator.
struct OriginatorQueue<C> {
    waiting: VecDeque<(Operations, Pending<C>)>,
    /// Number of operations taken in this turn. Those beyond [`TURN_OPERATIONS`] count for the next turns.
    taken: usize,
}

/// A new entry.
pub(crate) struct NewEntry<C> {
    pub(crate) data: Vec<u8>,
    pub(crate) requests: Vec<Pending<C>>,
}

impl<C> Batch<C> {
    pub(crate) fn new() -> Batch<C> {
        Batch { lines: BTreeMap::new(), turn: 0, spare: VecDeque::new(), requests: 0, bytes: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Returns whether requests of several originators wait, besides those of the server itself.
    pub(crate) fn is_shared(&self) -> bool {
        self.lines.range(1..).nth(1).is_some()
    }

    /// Returns the number of originators whose requests wait.
    pub(crate) fn originators(&self) -> usize {
        self.lines.len()
    }

    /// Returns the number of requests.
    pub(crate) fn len(&self) -> usize {
        self.requests
    }

    /// Returns the number of requests of an originator.
    pub(crate) fn len_of(&self, originator: u64) -> usize {
        self.lines.get(&originator).map_or(0, |line| line.waiting.len())
    }

    pub(crate) fn push(&mut self, originator: u64, operations: Operations, pending: Pending<C>) {
        self.requests += 1;
        self.bytes += operations.size();
        let new = || OriginatorQueue { waiting: std::mem::take(&mut self.spare), taken: 0 };
        self.lines.entry(originator).or_insert_with(new).waiting.push_back((operations, pending));
    }

    /// Returns the originator whose turn it is.
    fn whose_turn(&mut self) -> Option<u64> {
        let has_others = self.lines.len() > 1;
        while !self.lines.is_empty() {
            let Some((originator, line)) = self.lines.range_mut(self.turn..).next() else {
                self.turn = 0;
                continue;
            };
            if !has_others {
                line.taken = 0;
            }
            if line.taken < TURN_OPERATIONS {
                self.turn = *originator;
                return Some(*originator);
            }
            line.taken -= TURN_OPERATIONS;
            self.turn = originator.wrapping_add(1);
        }
        None
    }

    /// Forms an entry from waiting requests, up to the limits. A larger request gets an entry of its own.
    pub(crate) fn form(
        &mut self,
        header: &EntryInfo,
        operations_max: usize,
        bytes_max: usize,
        ends_entry: impl Fn(&[u8]) -> bool,
    ) -> NewEntry<C> {
        let mut data = Vec::with_capacity(HEADER + self.bytes.min(bytes_max));
        put_header(header, &mut data);
        let mut requests = Vec::new();
        let mut operations = 0;
        let mut bytes = 0;
        while let Some(originator) = self.whose_turn() {
            let line = self.lines.get_mut(&originator).expect("it has a turn");
            let (next, _) = line.waiting.front().expect("no line is empty");
            if operations > 0 && (operations + next.len() > operations_max || bytes + next.size() > bytes_max) {
                break;
            }
            let (taken, mut pending) = line.waiting.pop_front().expect("it was looked at");
            line.taken += taken.len().max(taken.size() / OPERATION_BYTES);
            if line.waiting.is_empty() {
                self.spare = self.lines.remove(&originator).map(|line| line.waiting).unwrap_or_default();
            }
            operations += taken.len();
            bytes += taken.size();
            data.extend_from_slice(&taken.bytes);
            let is_last = taken.iter().any(&ends_entry);
            if let Some(retry) = &mut pending.retry {
                retry.operations = taken;
            }
            requests.push(pending);
            if is_last {
                break;
            }
        }
        self.requests -= requests.len();
        self.bytes -= bytes;
        NewEntry { data, requests }
    }

    /// Removes all requests.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Pending<C>> {
        (self.requests, self.bytes) = (0, 0);
        std::mem::take(&mut self.lines).into_values().flat_map(|line| line.waiting).map(|(_, pending)| pending)
    }
}

/// Returns the header and the operations of an entry. Returns `None` if the entry is of another kind.
///
/// # Errors
/// The bytes are not a valid entry.
pub fn entry_operations(entry: &base::log::Entry) -> Result<Option<(EntryInfo, Vec<&[u8]>)>, Malformed> {
    if entry.data.first() != Some(&OPERATIONS) {
        return Ok(None);
    }
    let (header, rest) = read_entry(entry.index, &entry.data)?;
    Ok(Some((header, operations(rest).collect::<Result<_, _>>()?)))
}

/// Size of an entry without operations, in bytes.
pub(crate) const HEADER: usize = 1 + 8 + 8 + 8 + 16;

/// Appends the header of an entry.
pub(crate) fn put_header(header: &EntryInfo, data: &mut Vec<u8>) {
    data.put_u8(OPERATIONS);
    data.put_u64(header.term.0);
    data.put_u64(header.stamps.lease.0);
    data.put_u64(header.stamps.schedule.0);
    data.extend_from_slice(&header.seed);
}

/// Reads the header of an entry, and returns it with the bytes of the operations.
pub(crate) fn read_entry(index: Index, data: &[u8]) -> Result<(EntryInfo, &[u8]), Malformed> {
    let mut reader = Reader::new(data);
    if reader.u8()? != OPERATIONS {
        return Err(Malformed);
    }
    let term = Term(reader.u64()?);
    let stamps = Stamps { lease: LeaseTime(reader.u64()?), schedule: ScheduleTime(reader.u64()?) };
    let seed = reader.array()?;
    Ok((EntryInfo { term, index, stamps, seed }, reader.rest()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(sizes: &[usize]) -> (Operations, Pending<u8>) {
        let mut operations = Operations::default();
        for size in sizes {
            operations.push(|bytes| bytes.extend(std::iter::repeat_n(7, *size)));
        }
        let count = operations.len();
        (operations, Pending { client: Some(0), count, retry: None, refused: Refusals::default() })
    }

    #[test]
    fn operations_of_every_length_read_back() {
        let sizes = [0, 1, 127, 128, 129, 20_000];
        let (operations, _) = request(&sizes);
        assert_eq!(operations.iter().map(<[u8]>::len).collect::<Vec<_>>(), sizes);
        assert_eq!(operations.len(), sizes.len());
    }

    #[test]
    fn an_entry_takes_whole_requests_up_to_its_limits() {
        let header = EntryInfo { term: Term(3), index: Index(9), stamps: Stamps::default(), seed: [5; 16] };
        let mut batch = Batch::new();
        for sizes in [&[1, 1][..], &[1], &[1, 1], &[5000], &[1], &[9], &[1]] {
            let (operations, pending) = request(sizes);
            batch.push(7, operations, pending);
        }
        let counts: Vec<Vec<usize>> = (0..5)
            .map(|_| {
                let formed = batch.form(&header, 3, 1000, |operation| operation.len() == 9);
                let (read, rest) = read_entry(Index(9), &formed.data).expect("it was formed here");
                assert_eq!((read.term, read.seed), (Term(3), [5; 16]));
                let all: usize = formed.requests.iter().map(|request| request.count).sum();
                assert_eq!(operations(rest).filter(Result::is_ok).count(), all);
                formed.requests.iter().map(|request| request.count).collect()
            })
            .collect();
        // The request that exceeds the limit gets an entry of its own, and the one of 9 bytes ends its entry.
        assert_eq!(counts, [vec![2, 1], vec![2], vec![1], vec![1, 1], vec![1]]);
        assert!(batch.is_empty());
        assert_eq!((batch.len(), batch.bytes), (0, 0));
    }

    /// Goal: a backlog of one originator, of many requests or of large ones, delays others by a part of an entry only.
    #[test]
    fn originators_take_turns() {
        let header = EntryInfo { term: Term(3), index: Index(9), stamps: Stamps::default(), seed: [5; 16] };
        for sizes in [&[1][..], &[1; 300], &[30_000]] {
            let mut batch = Batch::new();
            let mut push = |originator: u8, sizes: &[usize]| {
                let (operations, pending) = request(sizes);
                batch.push(originator.into(), operations, Pending { client: Some(originator), ..pending });
            };
            (0..600).for_each(|_| push(1, sizes));
            (0..40).for_each(|_| push(2, &[1]));
            push(0, &[1]);
            let mut first = Vec::new();
            while !first.contains(&0) || first.iter().filter(|client| **client == 2).count() < 40 {
                let formed = batch.form(&header, 512, 256 << 10, |_| false);
                first.extend(formed.requests.into_iter().filter_map(|one| one.client));
            }
            let operations = first.iter().filter(|client| **client == 1).count() * sizes.len();
            assert!(operations <= 512, "{operations} operations came first");
            assert_eq!(batch.len(), 641 - first.len());
            assert_eq!(batch.len_of(1), batch.len());
        }
    }

    #[test]
    fn other_bytes_are_no_entry() {
        assert!(read_entry(Index(1), &[]).is_err());
        assert!(read_entry(Index(1), &[2; HEADER]).is_err());
        assert!(read_entry(Index(1), &[OPERATIONS; HEADER - 1]).is_err());
        assert!(operations(&[5, 1]).any(|operation| operation.is_err()));
    }
}
