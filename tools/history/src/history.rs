//! A history in memory.
//!
//! Records are encoded. Only the fields that every pass needs are stored separately, in a [`Row`]: a million operations
//! with their log take about 150 MB. Identical entries and exports of several nodes are stored once.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::record::{
    Call, Consistency, Digest, Entry, EntryDigest, Event, Export, Line, Name, NameText, Op, Outcome, Run, Work,
};

/// A history. Add its lines one by one, then check it with [`crate::judge::judge`].
#[derive(Default)]
pub struct History {
    run: Option<Run>,
    names: BTreeMap<Name, String>,
    pub(crate) rows: Vec<Row>,
    pub(crate) logs: BTreeMap<u16, Log>,
    pub(crate) work: Vec<Work>,
    exports: Vec<StoredExport>,
    /// Faults (`true`) and notes (`false`), in the order of recording.
    pub(crate) events: Vec<(bool, Event)>,
    /// The encoded records.
    bytes: Vec<u8>,
}

/// An operation without its parameters and its outcome.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) number: u64,
    pub(crate) t0: u64,
    /// `u64::MAX` if the operation has no end time.
    pub(crate) t1: u64,
    /// Index of the answer's position; 0 if there is none.
    pub(crate) index: u64,
    /// Offset of the encoded call. The encoded outcome follows it.
    call_from: u64,
    call_length: u32,
    pub(crate) client: u32,
    pub(crate) session: u32,
    pub(crate) term: u32,
    /// Shard of the answer's position.
    pub(crate) shard: u16,
    pub(crate) part: u16,
    node: u16,
    pub(crate) kind: Kind,
    pub(crate) outcome: OutcomeKind,
}

/// The kind of an operation, which determines the meaning of its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A write. If it was answered, it is in the log.
    Write,
    /// A claim. It is in the log, unless the server found no task and answered without the log.
    Claim,
    Linearizable,
    AtLeast,
    Stale,
}

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutcomeKind {
    Answered,
    Refused,
    Unknown,
    Silent,
}

/// The position of an encoded record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    from: u64,
    length: u32,
}

/// The log of one shard, merged from all nodes.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) entries: BTreeMap<u64, StoredEntry>,
    /// The first index at which two nodes have different entries, with a description.
    pub(crate) conflict: Option<(u64, String)>,
}

/// An entry without its operations.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredEntry {
    node: u16,
    pub(crate) term: u32,
    digest: Digest,
    body: Option<StoredBody>,
    /// The history has no content for this entry yet.
    pub(crate) unseen: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredBody {
    pub(crate) proposed_in: u32,
    pub(crate) lease: u64,
    pub(crate) schedule: u64,
    count: u32,
    operations: Span,
}

struct StoredExport {
    node: u16,
    export: Span,
}

/// An operation in the log. Its parameters are encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoggedBytes<'a> {
    pub(crate) number: u64,
    pub(crate) part: u16,
    pub(crate) call: &'a [u8],
}

impl StoredEntry {
    /// Returns the entry's operations, or `None` if the entry has no effect because another term's leader proposed it.
    pub(crate) fn body(&self) -> Option<StoredBody> {
        self.body.filter(|body| body.proposed_in == self.term)
    }
}

impl History {
    /// Adds a line.
    pub fn push(&mut self, line: Line) {
        match line {
            Line::Run(run) => self.run = Some(*run),
            Line::Name(NameText { name, text }) => drop(self.names.insert(name, text)),
            Line::Op(op) => self.push_op(&op),
            Line::Work(work) => self.work.push(work),
            Line::Log(entry) => self.push_entry(&entry),
            Line::Held(held) => drop(self.hold(held)),
            Line::Export(export) => self.push_export(*export),
            Line::Fault(event) => self.events.push((true, event)),
            Line::Note(event) => self.events.push((false, event)),
        }
    }

    fn push_op(&mut self, op: &Op) {
        let kind = match op.call {
            Call::Claim(_) => Kind::Claim,
            Call::Read { level, .. } | Call::Stats { level, .. } | Call::Operations { level, .. } => match level {
                Consistency::Linearizable => Kind::Linearizable,
                Consistency::AtLeast(_) => Kind::AtLeast,
                Consistency::Stale => Kind::Stale,
            },
            _ => Kind::Write,
        };
        let (outcome, at) = match &op.outcome {
            Outcome::Answered { at, .. } => (OutcomeKind::Answered, *at),
            Outcome::Refused(_) => (OutcomeKind::Refused, Default::default()),
            Outcome::Unknown => (OutcomeKind::Unknown, Default::default()),
            Outcome::Silent => (OutcomeKind::Silent, Default::default()),
        };
        let call = self.keep(&op.call);
        self.keep(&op.outcome);
        let row = Row {
            number: op.number,
            t0: op.t0,
            t1: op.t1.unwrap_or(u64::MAX),
            index: at.index,
            call_from: call.from,
            call_length: call.length,
            client: op.client,
            session: op.session,
            term: at.term,
            shard: at.shard,
            part: op.part,
            node: op.node,
            kind,
            outcome,
        };
        self.rows.push(row);
    }

    /// Records that a node has an entry. Returns whether the content of the entry is still missing.
    fn hold(&mut self, held: EntryDigest) -> bool {
        let EntryDigest { node, shard, index, term, digest } = held;
        let log = self.logs.entry(shard).or_default();
        let new = StoredEntry { node, term, digest, body: None, unseen: true };
        let known = *log.entries.entry(index).or_insert(new);
        let same = (known.term, known.digest) == (term, digest);
        if !same && log.conflict.as_ref().is_none_or(|(first, _)| index < *first) {
            let what = format!(
                "nodes {} and {node} applied different entries at {shard}:{index}: terms {} and {term}",
                known.node, known.term
            );
            log.conflict = Some((index, what));
        }
        same && known.unseen
    }

    fn push_entry(&mut self, entry: &Entry) {
        let Entry { node, shard, index, term, digest, .. } = *entry;
        if !self.hold(EntryDigest { node, shard, index, term, digest }) {
            return;
        }
        let body = entry.body.as_ref().map(|body| {
            let from = self.bytes.len();
            for logged in &body.operations {
                // The length precedes the record, so that a reader can skip or compare it without decoding.
                let call = encode(&logged.call);
                self.keep(&(logged.number, logged.part, call.len() as u32));
                self.bytes.extend_from_slice(&call);
            }
            StoredBody {
                proposed_in: body.proposed_in,
                lease: body.lease,
                schedule: body.schedule,
                count: body.operations.len() as u32,
                operations: self.since(from),
            }
        });
        let stored = StoredEntry { node, term, digest, body, unseen: false };
        self.logs.entry(shard).or_default().entries.insert(index, stored);
    }

    fn push_export(&mut self, mut export: Export) {
        // Store identical exports once: compare them without the node and with sorted lists.
        let node = std::mem::take(&mut export.node);
        export.tasks.sort_unstable_by_key(|view| view.task);
        export.keys.sort_unstable();
        export.queues.sort_unstable_by_key(|queue| (queue.tenant, queue.command));
        let from = self.bytes.len();
        let new = self.keep(&export);
        let same =
            self.exports.iter().find(|known| self.slice(known.export) == self.slice(new)).map(|known| known.export);
        if same.is_some() {
            self.bytes.truncate(from);
        }
        self.exports.push(StoredExport { node, export: same.unwrap_or(new) });
    }

    /// Returns the description of the run, if there is one.
    pub fn run(&self) -> Option<&Run> {
        self.run.as_ref()
    }

    /// Returns the text of a name, or its number if it has none.
    pub fn text(&self, name: Name) -> String {
        self.names.get(&name).cloned().unwrap_or_else(|| format!("#{}", name.0))
    }

    /// Returns the parameters of an operation.
    pub(crate) fn call(&self, row: &Row) -> Call {
        decode(self.call_bytes(row))
    }

    pub(crate) fn call_bytes(&self, row: &Row) -> &[u8] {
        self.slice(Span { from: row.call_from, length: row.call_length })
    }

    /// Returns the outcome of an operation.
    pub(crate) fn outcome(&self, row: &Row) -> Outcome {
        let from = row.call_from as usize + row.call_length as usize;
        postcard::take_from_bytes(&self.bytes[from..]).expect("it was encoded here").0
    }

    pub(crate) fn op(&self, row: &Row) -> Op {
        Op {
            number: row.number,
            part: row.part,
            client: row.client,
            session: row.session,
            node: row.node,
            t0: row.t0,
            t1: (row.t1 < u64::MAX).then_some(row.t1),
            call: self.call(row),
            outcome: self.outcome(row),
        }
    }

    /// Returns the operations of an entry.
    pub(crate) fn logged(&self, body: &StoredBody) -> impl Iterator<Item = LoggedBytes<'_>> {
        let mut rest = self.slice(body.operations);
        (0..body.count).map(move |_| {
            let ((number, part, length), after): ((u64, u16, u32), _) =
                postcard::take_from_bytes(rest).expect("it was encoded here");
            let (call, after) = after.split_at(length as usize);
            rest = after;
            LoggedBytes { number, part, call }
        })
    }

    /// Returns the final state of every node.
    pub(crate) fn exports(&self) -> impl Iterator<Item = Export> {
        self.exports.iter().map(|stored| Export { node: stored.node, ..decode(self.slice(stored.export)) })
    }

    /// Returns each distinct final state once, with the nodes that have it.
    pub(crate) fn distinct_exports(&self) -> Vec<(Vec<u16>, Export)> {
        let mut distinct: BTreeMap<u64, Vec<u16>> = BTreeMap::new();
        for stored in &self.exports {
            distinct.entry(stored.export.from).or_default().push(stored.node);
        }
        let export = |from: u64| {
            let stored = self.exports.iter().find(|stored| stored.export.from == from).expect("it was just seen");
            decode(self.slice(stored.export))
        };
        distinct.into_iter().map(|(from, nodes)| (nodes, export(from))).collect()
    }

    fn slice(&self, span: Span) -> &[u8] {
        &self.bytes[span.from as usize..][..span.length as usize]
    }

    fn keep(&mut self, value: &impl Serialize) -> Span {
        let from = self.bytes.len();
        let bytes = std::mem::take(&mut self.bytes);
        self.bytes = postcard::to_extend(value, bytes).expect("memory takes everything");
        self.since(from)
    }

    fn since(&self, from: usize) -> Span {
        let length = self.bytes.len() - from;
        Span { from: from as u64, length: u32::try_from(length).expect("no record is 4 GiB long") }
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("memory takes everything")
}

/// Decodes a record that this crate has encoded.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    postcard::from_bytes(bytes).expect("it was encoded here")
}
