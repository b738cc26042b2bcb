//! Lets a start leave a backlog on disk: the sums that a save writes for it, and the rows that a restore still reads.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use base::codec::Malformed;
use base::rows::{Row, RowLookup, Unreadable, Value};

use crate::format::backlog::{Backlog, QueueSums};
use crate::state::packed::Field;
use crate::state::task::Task;
use crate::state::window::{Order, START, Sequence};
use crate::task::paging::fetch::{live_range, missing_rows, walk_after};
use crate::task::store::TaskStore;
use crate::types::task_state::State;

/// The least number of tasks that each ready list, and each queue's delayed tasks of one clock, keep in memory.
pub const PAGING_HEAD: u32 = 16;

impl TaskStore {
    /// See [`crate::Op::AllowPaging`].
    pub(crate) fn allow_paging(&mut self, head: u32) {
        if self.paging_head.is_some() {
            return;
        }
        let head = head.max(1);
        let queues = self.tasks.queues.numbered_from(0).map(|(number, _)| number);
        let with_sums: Vec<u32> = queues.filter(|queue| !self.sums(*queue, head).is_empty()).collect();
        with_sums.into_iter().for_each(|queue| self.save_queue(queue));
        self.ended.ledger.save_all();
        self.paging_head = Some(head);
        // The next sweep need not wait for a save: a start has read only saved tasks.
        self.paging.has_saved = true;
    }

    /// Returns the sums for the row of a queue.
    pub(in crate::task) fn sums(&self, queue: u32, head: u32) -> QueueSums {
        let entry = self.tasks.queue(queue);
        let dead = self.ended.dead.range((queue, 0)..=(queue, u32::MAX));
        QueueSums {
            backlog: (entry.pending() > u64::from(head)).then(|| Backlog {
                waiting: Order::all().map(|order| entry.waiting(order)).collect(),
                retrying: entry.delayed.retrying,
                sizes: entry.sizes,
            }),
            dead: dead.map(|((_, slice), count)| (*slice, *count)).collect(),
        }
    }

    /// Passes to `restore` the tasks of short queues, the leased ones, the first of each sequence of `backlogs`, and
    /// all with keys. It returns whether the task is new and in a sequence.
    pub(in crate::task) fn restore_residents(
        &mut self,
        rows: &mut dyn RowLookup,
        backlogs: &BTreeMap<u32, Backlog>,
        mut restore: impl FnMut(&mut TaskStore, u64, Row<'_>, Admit) -> Result<bool, Malformed>,
    ) -> Result<(), Unreadable> {
        let go_on = |_| ControlFlow::Continue(());
        let names: Vec<_> =
            self.tasks.queues.numbered_from(0).map(|(number, queue)| (number, queue.name.clone())).collect();
        for (queue, name) in &names {
            let group = [&*name.tenant, &*name.command, State::Leased.name()].map(Value::Text);
            let range = live_range("queue", if backlogs.contains_key(queue) { &group } else { &group[..2] });
            rows.walk(&range, &mut |_, key, row| restore(self, key as u64, row, Admit::Any).map(go_on))?;
        }
        for (queue, backlog) in backlogs {
            let name = self.tasks.queue(*queue).name.clone();
            for (order, _) in Order::all().zip(&backlog.waiting).filter(|(_, count)| **count > 0) {
                walk_after(rows, Some((order, &name)), START, &mut |_, key, row| {
                    let is_first = restore(self, key as u64, row, Admit::Any)?;
                    Ok(if is_first { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
                })?;
            }
        }
        for (index, admit) in [("ordering", Admit::Ordered), ("fairness", Admit::OnlyFair)] {
            rows.walk(&live_range(index, &[]), &mut |_, key, row| restore(self, key as u64, row, admit).map(go_on))?;
        }
        walk_after(rows, None, START, &mut |time, key, _| {
            if self.tasks.find(key as u64).is_some() {
                return Ok(ControlFlow::Continue(()));
            }
            self.paging.expiry_frontier = Some((time as u64, (key as u64).saturating_sub(1)));
            Ok(ControlFlow::Break(()))
        })
    }

    /// Counts the tasks of a restored queue that are not in memory.
    pub(in crate::task) fn restore_backlog(&mut self, queue: u32, backlog: &Backlog) -> Result<(), Unreadable> {
        let entry = self.tasks.queue(queue);
        let (name, newest, mut rest) = (entry.name.clone(), entry.updated_at, backlog.sizes);
        rest.change(entry.sizes, u64::saturating_sub);
        let mut counted = 0;
        for (order, count) in Order::all().zip(&backlog.waiting) {
            let paged = count.saturating_sub(self.tasks.queue(queue).waiting(order));
            if paged > 0 {
                self.set_head(Sequence { queue, order }, 1);
                let window = self.window_mut(Sequence { queue, order });
                (window.paged, window.newest) = (paged, newest);
                counted += if window.head > 0 { paged } else { 0 };
            }
        }
        if counted != rest.tasks {
            return Err(missing_rows(&name));
        }
        self.tasks.queues[queue as usize].delayed.retrying = backlog.retrying;
        self.tasks.change_usage(queue, rest, u64::saturating_add);
        self.tasks.change_paged(queue, rest, u64::saturating_add);
        self.offer(queue);
        Ok(())
    }
}

/// Which tasks a restore takes from an index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::task) enum Admit {
    Any,
    /// Those with an ordering key. The indexes of keys also contain tasks that have a label with such a name.
    Ordered,
    /// Those with a fairness key and no ordering key.
    OnlyFair,
}

impl Admit {
    pub(in crate::task) fn takes(self, task: &Task) -> bool {
        match self {
            Admit::Any => true,
            Admit::Ordered => task.has(Field::OrderingKey),
            Admit::OnlyFair => task.has(Field::FairnessKey) && !task.has(Field::OrderingKey),
        }
    }
}
