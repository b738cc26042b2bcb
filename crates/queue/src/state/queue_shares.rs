//! How the ended tasks of one tenant in one slice divide among its queues.
//!
//! A queue can have more tasks than it counts here: those that ended before edition 7, or before it got its place.

use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};

use crate::types::queue_policy::Usage;

/// Maximum number of queues. The smallest one gives way to another.
const QUEUES_MAX: usize = 32;

/// The queues with at least one task.
#[derive(Clone, Default)]
pub(super) struct QueueShares(Vec<(Arc<str>, Usage)>);

impl QueueShares {
    /// Divides `total` among the queues. The last part is the rest, which has no queue.
    pub(super) fn divide(&self, total: Usage) -> impl Iterator<Item = (Option<&Arc<str>>, Usage)> {
        let all = Usage { tasks: u64::MAX, bytes: u64::MAX };
        let parts = self.0.iter().map(|(name, usage)| (Some(name), *usage)).chain([(None, all)]);
        parts.scan(total, |rest, (name, usage)| {
            let part = Usage { tasks: usage.tasks.min(rest.tasks), bytes: usage.bytes.min(rest.bytes) };
            *rest = Usage { tasks: rest.tasks - part.tasks, bytes: rest.bytes - part.bytes };
            Some((name, part))
        })
    }

    pub(super) fn add(&mut self, queue: &Arc<str>, bytes: u64) {
        if let Some((_, usage)) = self.0.iter_mut().find(|(name, _)| name == queue) {
            *usage = Usage { tasks: usage.tasks + 1, bytes: usage.bytes + bytes };
            return;
        }
        if self.0.len() >= QUEUES_MAX {
            let smallest = (0..self.0.len()).min_by_key(|place| self.0[*place].1.bytes);
            self.0.swap_remove(smallest.expect("the list is full"));
        }
        self.0.push((queue.clone(), Usage { tasks: 1, bytes }));
    }

    pub(super) fn remove(&mut self, queue: &str, bytes: u64) {
        self.0.retain_mut(|(name, usage)| {
            if **name == *queue {
                *usage = without(*usage, bytes);
            }
            usage.tasks > 0
        });
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (name, usage) in &self.0 {
            bytes.put_bytes(name.as_bytes());
            bytes.put_varint(usage.tasks);
            bytes.put_varint(usage.bytes);
        }
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<QueueShares, Malformed> {
        let (mut reader, mut queues) = (Reader::new(bytes), Vec::new());
        while !reader.is_empty() {
            queues.push((reader.text()?.into(), Usage { tasks: reader.varint()?, bytes: reader.varint()? }));
        }
        Ok(QueueShares(queues))
    }
}

/// Returns `usage` without one task of this size.
pub(super) fn without(usage: Usage, bytes: u64) -> Usage {
    Usage { tasks: usage.tasks.saturating_sub(1), bytes: usage.bytes.saturating_sub(bytes) }
}
