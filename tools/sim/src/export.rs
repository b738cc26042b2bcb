//! The history of a run: what clients saw, what the nodes store at the end, and the committed log. The judge checks it.

use std::collections::BTreeMap;

use base::codec::Malformed;
use base::machine::StateMachine;
use base::rows::{Row, Value};
use base::{Position, ShardId};
use history::record::{Due, Export, KeyBinding, Line, Run};
use history::{History, Verdict, judge};
use queue::listing::{Listing, Order, Reached, Search};
use queue::search::Filter;
use queue::{Answer, Query, QueueMachine, TaskId, TaskKey};
use replica::ShardStatus;
use storage::checkpoint::Checkpoint;

use crate::observed::{Committed, FIRST_ENTRY};
use crate::process::Control;
use crate::record;
use crate::run::{drain, waiting};
use crate::world::World;

/// Maximum time until all nodes have saved and all shards have leaders, s.
const WAIT_MAX: u64 = 60;

/// Maximum number of tasks in a page.
const LIMIT: usize = 1_000;

/// Whether the checkpoint of a shard has the current state.
fn is_saved(status: &ShardStatus) -> bool {
    !status.installing && status.checkpoint == status.applied && status.applied.0 >= FIRST_ENTRY
}

impl World {
    /// Returns the history of the run.
    fn history(&mut self, reproduce: String) -> History {
        let mut lines = vec![Line::Run(Box::new(Run {
            reproduce,
            shards: self.options.shards as u16,
            incarnation: self.observed.incarnation.unwrap_or_default().0,
            drift_ppm: self.options.drift_ppm as u32,
            due_per_entry: self.options.due_per_entry as u32,
            batch_limits: crate::batches::LIMITS,
            policy: queue::Policy::default(),
            plans: self.plans.clone(),
            operations_min: self.options.operations as u32,
            healed: self.healed,
        }))];
        let are_saved = |world: &World| {
            let mut replicas = (0..world.nodes.len()).filter_map(|n| world.replica(n));
            world.is_led() && replicas.all(|replica| replica.status().iter().all(is_saved))
        };
        for _ in 0..WAIT_MAX {
            self.running().into_iter().for_each(|n| self.control(n, Control::Save(Box::new(drop))));
            if self.wait(1_000_000, 1_000, are_saved) {
                if self.shards().all(|shard| waiting(self, shard).unwrap_or(0) == 0) {
                    break;
                }
                // An open batch has expired meanwhile, and has a callback task.
                drain(self);
            }
        }
        for shard in self.shards() {
            for n in self.running() {
                lines.extend(self.export(n, shard).map(|export| Line::Export(Box::new(export))));
            }
            for Committed { entry, node, .. } in self.observed.committed(shard) {
                lines.push(Line::Log(Box::new(record::entry(*node as u16, shard.0, entry))));
            }
        }
        self.record_open_requests();
        let forced = &self.clients.forced;
        let is_forced = |line: &Line| matches!(line, Line::Work(work) if forced.contains(&work.task));
        lines.extend(std::mem::take(&mut self.lines).into_iter().filter(|line| !is_forced(line)));
        let mut history = History::default();
        lines.into_iter().for_each(|line| history.push(line));
        history
    }

    /// Returns the data of a shard on a node, if it is a member and its checkpoint has the current state.
    fn export(&mut self, n: usize, shard: ShardId) -> Option<Export> {
        let is_member = self.group(shard)?.members().contains(&self.nodes[n].directory.id);
        let mut status = self.replica(n)?.status().into_iter();
        let status = status.find(|status| is_member && status.shard == shard && is_saved(status))?;
        let incarnation = self.observed.incarnation.unwrap_or_default();
        let directory = &mut self.nodes[n].directory;
        let mut tasks = Vec::new();
        for tenant in 0..self.options.tenants {
            let filter = Filter::of(&format!("t{tenant}").into());
            let order = Order::Created { descending: false };
            let search = Search { filter, order, limit: LIMIT, with_payload: true, with_result: true };
            let mut reached = Reached::Full;
            let mut places = BTreeMap::new();
            while reached != Reached::End {
                let mut listing = Listing::new(search.clone(), places);
                reached = directory.read_page(shard, &mut listing, true).1;
                tasks.extend(listing.found);
                places = listing.places;
            }
        }
        let table = QueueMachine::schema().tables.iter().position(|table| table.name == "idempotency")?;
        let now = self.nodes[n].process_mut()?.machine(shard)?.stamps().lease.0;
        let mut keys = Vec::new();
        let add = &mut |_, key: i64, row: Row<'_>| {
            let mut reader = row.reader();
            let Value::Blob(scope) = reader.value()? else { return Err(Malformed) };
            reader.value()?;
            let since = reader.number()?;
            let task = TaskId::new(incarnation, shard, TaskKey(key as u64));
            let bound = KeyBinding { scope: scope.try_into().map_err(|_| Malformed)?, task };
            keys.extend((now < since + self.options.key_window_ms).then_some(bound));
            Ok(())
        };
        self.nodes[n].directory.checkpoint(shard).rows().for_each(table as u8, add).ok()?;
        let machine = self.nodes[n].process_mut()?.machine(shard)?;
        let (Answer::Queues(queues), _) = machine.query(&Query::Queues) else { return None };
        let all = Query::Operations { tenant: None, running: false };
        let (Answer::Operations(operations), _) = machine.query(&all) else { return None };
        let callbacks = self.nodes[n].process_mut()?.callbacks(shard).iter().map(Due::from).collect();
        let at = Position { shard, term: status.applied_term, index: status.applied };
        Some(Export { node: n as u16, at, tasks, keys, queues, operations, callbacks })
    }

    /// Lets the judge check the run. Returns the report if there is a violation.
    pub fn judge(&mut self, reproduce: String) -> Option<String> {
        match judge(&self.history(reproduce)) {
            Verdict::Green(summary) => {
                let known = [("K16-happened", summary.happened), ("K16-not", summary.vanished)];
                for (mark, count) in known.into_iter().chain(summary.reached) {
                    *self.reached.entry(mark.into()).or_default() += count as u64;
                }
                None
            }
            Verdict::Red(report) => {
                self.violate(report.id, report.what.clone());
                Some(report.to_string())
            }
            Verdict::Inconclusive(why) => {
                self.violate("inconclusive", why.clone());
                Some(why)
            }
        }
    }
}
