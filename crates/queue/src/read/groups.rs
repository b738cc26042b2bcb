//! Groups ended tasks by the fingerprints of their errors.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::rows::RowView;
use base::{ScheduleTime, ShardId};

use crate::read::checkpoint::Unlisted;
use crate::read::filter::Filter;
use crate::read::fingerprint::{Classified, Coloured};
use crate::read::listing::{Listing, Reached};
use crate::read::order::{Order, Search};
use crate::types::id::TaskId;
use crate::types::task::TaskView;

pub use crate::read::variants::{Variant, Variants};

/// Limit of groups. Tasks of further groups are omitted, and the answer is marked as partial.
const GROUPS_MAX: usize = 10_000;

/// Number of example ids in a group.
pub const SAMPLES: usize = 5;

/// Number of tasks read at a time.
const PAGE: usize = 2_000;

/// Tasks with the same fingerprint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The tenant of the queue.
    pub tenant: Arc<str>,
    /// The queue.
    pub command: Arc<str>,
    /// The error of the task that died last.
    pub error: Arc<str>,
    /// The type of the error. May be empty.
    pub error_type: Box<str>,
    /// The number of tasks.
    pub count: u64,
    /// The time at which the first task died.
    pub first_at: ScheduleTime,
    /// The time at which the last task died.
    pub last_at: ScheduleTime,
    /// Examples: the tasks that died last.
    pub samples: Vec<TaskId>,
    /// The messages.
    pub variants: Variants,
}

/// A grouping in progress.
#[derive(Clone, Debug)]
pub struct Grouping {
    listing: Listing,
    groups: BTreeMap<(u64, Arc<str>), Group>,
    is_partial: bool,
}

impl Grouping {
    /// Groups the tasks that match `filter`.
    pub fn new(filter: Filter) -> Grouping {
        let order = Order::Finished { descending: true };
        let search = Search { filter, order, limit: PAGE, with_payload: false, with_result: false };
        let listing = Listing::new(search, BTreeMap::new());
        Grouping { listing, groups: BTreeMap::new(), is_partial: false }
    }

    /// Reads tasks until all are read or `has_time` returns false.
    ///
    /// # Errors
    /// The rows cannot be read, or a row is damaged.
    pub fn read<L: RowView + ?Sized>(
        &mut self,
        mut looks: Vec<(ShardId, &mut L)>,
        has_time: &dyn Fn() -> bool,
    ) -> Result<Reached, Unlisted<L::Error>> {
        loop {
            let again = looks.iter_mut().map(|(shard, look)| (*shard, &mut **look)).collect();
            let reached = self.listing.read(again, has_time)?;
            for task in self.listing.take_page() {
                self.add(&task);
            }
            if reached != Reached::Full {
                return Ok(reached);
            }
            if !has_time() {
                return Ok(Reached::OutOfTime);
            }
        }
    }

    fn add(&mut self, task: &TaskView) {
        let at = task.finished_at.unwrap_or_default();
        let details = task.error_details();
        let coloured = Coloured::new(&task.error, details);
        let error = match &coloured {
            Some(error) => error.classified(&task.command),
            None => Classified::new(&task.command, &task.error, details),
        };
        let key = (error.group, task.tenant.clone());
        if self.groups.len() == GROUPS_MAX && !self.groups.contains_key(&key) {
            self.is_partial = true;
            return;
        }
        let group = self.groups.entry(key).or_insert_with(|| Group {
            tenant: task.tenant.clone(),
            command: task.command.clone(),
            error: task.error.as_ref().into(),
            error_type: details.kind.into(),
            count: 0,
            first_at: at,
            last_at: at,
            samples: Vec::new(),
            variants: Variants::new(&error),
        });
        group.variants.add(&error);
        group.count += 1;
        group.first_at = group.first_at.min(at);
        if group.samples.len() < SAMPLES {
            group.samples.push(task.id);
        }
    }

    /// Returns the largest groups with their fingerprints, and whether tasks were omitted.
    pub fn most_frequent(&mut self, limit: usize) -> (Vec<(u64, Group)>, bool) {
        let groups = std::mem::take(&mut self.groups).into_iter();
        let mut groups: Vec<(u64, Group)> = groups.map(|((fingerprint, _), group)| (fingerprint, group)).collect();
        groups.sort_by_key(|(fingerprint, group)| (std::cmp::Reverse(group.count), *fingerprint));
        groups.truncate(limit);
        (groups, self.is_partial)
    }
}
