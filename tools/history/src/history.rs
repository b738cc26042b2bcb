//! A history in memory.
//!
//! Identical entries and exports of several nodes are stored once. Answers and exports keep only the parts that the
//! model predicts.

use std::collections::BTreeMap;

use base::{Position, ShardId};
use queue::{Op, Outcome};

use crate::modelled::Modelled;
use crate::record::{
    Answer, Body, Call, Consistency, Entry, EntryDigest, Event, Export, Line, Observation, Received, Run, Work,
};

/// A history. Add its lines one by one, then check it with [`crate::judge::judge`].
#[derive(Default)]
pub struct History {
    pub(crate) run: Option<Run>,
    pub(crate) rows: Vec<Row>,
    pub(crate) logs: BTreeMap<u16, Log>,
    pub(crate) work: Vec<Work>,
    /// Each distinct final state, with the nodes that have it.
    pub(crate) exports: Vec<(Vec<u16>, Export)>,
    pub(crate) faults: Vec<Event>,
}

/// An operation, with the fields that every pass needs.
pub(crate) struct Row {
    pub(crate) number: u64,
    pub(crate) t0: u64,
    /// `u64::MAX` if the operation has no end time.
    pub(crate) t1: u64,
    /// Index of the answer's position; 0 if there is none.
    pub(crate) index: u64,
    pub(crate) client: u32,
    pub(crate) session: u32,
    pub(crate) term: u64,
    /// Shard of the answer's position, or else the shard to which a write was sent.
    pub(crate) shard: u16,
    pub(crate) part: u16,
    pub(crate) kind: Kind,
    pub(crate) outcome: OutcomeKind,
    pub(crate) seen: Observation,
}

impl Row {
    /// Returns the encoded operation. That of a read is empty.
    pub(crate) fn bytes(&self) -> &[u8] {
        if let Call::Write(_, op) = &self.seen.call { &op.0 } else { &[] }
    }

    /// Returns the outcome of a write that was answered.
    pub(crate) fn applied(&self) -> Option<&Outcome> {
        match &self.seen.outcome {
            Received::Answered { answer: Answer::Applied(outcome), .. } => Some(outcome),
            _ => None,
        }
    }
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

/// The log of one shard, merged from all nodes.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) entries: BTreeMap<u64, StoredEntry>,
    /// The first index at which two nodes have different entries, with a description.
    pub(crate) conflict: Option<(u64, String)>,
}

pub(crate) struct StoredEntry {
    node: u16,
    pub(crate) term: u64,
    digest: u64,
    body: Option<Body>,
    /// The history has no content for this entry yet.
    pub(crate) unseen: bool,
}

impl StoredEntry {
    /// Returns the entry's operations, or `None` if the entry has no effect because another term's leader proposed it.
    pub(crate) fn body(&self) -> Option<&Body> {
        self.body.as_ref().filter(|body| body.proposed_in == self.term)
    }
}

impl History {
    /// Adds a line.
    pub fn push(&mut self, line: Line) {
        match line {
            Line::Run(run) => self.run = Some(*run),
            Line::Op(op) => self.push_op(*op),
            Line::Work(work) => self.work.push(work),
            Line::Log(entry) => self.push_entry(*entry),
            Line::Held(held) => drop(self.hold(held)),
            Line::Export(export) => self.push_export(*export),
            Line::Fault(event) => self.faults.push(event),
        }
    }

    fn push_op(&mut self, mut op: Observation) {
        let kind = match op.call {
            Call::Write(..) if matches!(op.call.op(), Some(Op::Claim(_))) => Kind::Claim,
            Call::Read(_, level) => match level {
                Consistency::Linearizable => Kind::Linearizable,
                Consistency::AtLeast(_) => Kind::AtLeast,
                Consistency::Stale => Kind::Stale,
            },
            Call::Write(..) => Kind::Write,
        };
        let shard = if let Call::Write(shard, _) = op.call { shard } else { ShardId(0) };
        let nowhere = Position { shard, ..Position::default() };
        let (outcome, at) = match &op.outcome {
            Received::Answered { at, .. } => (OutcomeKind::Answered, *at),
            Received::Refused(_) => (OutcomeKind::Refused, nowhere),
            Received::Unknown => (OutcomeKind::Unknown, nowhere),
            Received::Silent => (OutcomeKind::Silent, nowhere),
        };
        if let Received::Answered { at, answer } = op.outcome {
            op.outcome = Received::Answered { at, answer: answer.modelled() };
        }
        let row = Row {
            number: op.number,
            t0: op.t0,
            t1: op.t1.unwrap_or(u64::MAX),
            index: at.index.0,
            client: op.client,
            session: op.session,
            term: at.term.0,
            shard: at.shard.0,
            part: op.part,
            kind,
            outcome,
            seen: op,
        };
        self.rows.push(row);
    }

    /// Records that a node has an entry. Returns whether the content of the entry is still missing.
    fn hold(&mut self, held: EntryDigest) -> bool {
        let EntryDigest { node, shard, index, term, digest } = held;
        let log = self.logs.entry(shard).or_default();
        let new = StoredEntry { node, term, digest, body: None, unseen: true };
        let known = log.entries.entry(index).or_insert(new);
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

    fn push_entry(&mut self, Entry { node, shard, index, term, digest, body }: Entry) {
        if !self.hold(EntryDigest { node, shard, index, term, digest }) {
            return;
        }
        let stored = StoredEntry { node, term, digest, body, unseen: false };
        self.logs.entry(shard).or_default().entries.insert(index, stored);
    }

    fn push_export(&mut self, export: Export) {
        // Store identical exports once: compare them without the node and with sorted lists.
        let Export { node, tasks, queues, operations, .. } = export;
        let (tasks, queues, operations) = (tasks.modelled(), queues.modelled(), operations.modelled());
        let mut export = Export { node: 0, tasks, queues, operations, ..export };
        export.tasks.sort_unstable_by_key(|view| view.id);
        export.keys.sort_unstable();
        export.queues.sort_unstable_by_key(|queue| (queue.tenant.clone(), queue.command.clone()));
        match self.exports.iter_mut().find(|(_, known)| *known == export) {
            Some((nodes, _)) => nodes.push(node),
            None => self.exports.push((vec![node], export)),
        }
    }
}
