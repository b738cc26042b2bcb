//! Collects the activity of each queue from the signals of the state machine, until the sampler takes it.
//!
//! After a start, a node applies entries that it has counted before, and entries from the time in which it did not run.
//! So nothing counts until `begin` is called.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use base::ShardId;
use parking_lot::Mutex;
use queue::Signal;

use crate::activity::{Activity, Subject};
use crate::observer::Observer;

/// Maximum number of queues that are counted separately within a second. The events of further ones count only for
/// their tenants.
const QUEUES_MAX: usize = 20_000;

/// Maximum time that one period stands for, in milliseconds. In a longer one, the process did not run.
const OBSERVED_MS_MAX: u64 = 10_000;

/// Observes signals.
#[derive(Default)]
pub struct RecentActivity(Mutex<Collected>);

#[derive(Default)]
struct Collected {
    /// When the current period began. `None`: nothing counts yet.
    since: Option<Instant>,
    queues: Counted,
    /// Shards whose state was restored.
    restored: BTreeSet<ShardId>,
}

#[derive(Default)]
struct Counted {
    activities: Vec<(Subject, Activity)>,
    places: HashMap<Subject, usize>,
    /// The place that was used last. Most signals concern the same queue as the one before.
    last: usize,
    deleted: BTreeSet<Subject>,
    is_partial: bool,
}

/// What happened between two calls of [`RecentActivity::take`].
#[derive(Debug, Default)]
pub(crate) struct Period {
    /// Its length.
    pub(crate) observed_ms: u64,
    /// The queues with events, their tenants, and all tenants together.
    pub(crate) activities: BTreeMap<Subject, Activity>,
    /// The queues that were deleted. If one has an activity, it was created again.
    pub(crate) deleted: BTreeSet<Subject>,
    /// More than [`QUEUES_MAX`] queues had events.
    pub(crate) is_partial: bool,
}

impl RecentActivity {
    /// Counts the signals from now on.
    pub(crate) fn begin(&self) {
        self.0.lock().since = Some(Instant::now());
    }

    /// Ends the current period and returns it. `None`: nothing counts yet.
    pub(crate) fn take(&self) -> Option<Period> {
        let now = Instant::now();
        let (since, counted) = {
            let mut collected = self.0.lock();
            (std::mem::replace(collected.since.as_mut()?, now), std::mem::take(&mut collected.queues))
        };
        let mut activities: BTreeMap<Subject, Activity> = BTreeMap::new();
        for (subject, activity) in counted.activities {
            activities.entry(Subject::default()).or_default().add(&activity);
            activities.entry(Subject::of_tenant(&subject.tenant)).or_default().add(&activity);
            if subject.is_queue() {
                activities.insert(subject, activity);
            }
        }
        let observed_ms = ((now - since).as_secs_f64() * 1000.0).round() as u64;
        let observed_ms = observed_ms.clamp(1, OBSERVED_MS_MAX);
        Some(Period { observed_ms, activities, deleted: counted.deleted, is_partial: counted.is_partial })
    }

    /// Returns the shards whose state was restored since the previous call.
    pub(crate) fn take_restored(&self) -> BTreeSet<ShardId> {
        std::mem::take(&mut self.0.lock().restored)
    }
}

impl Observer for RecentActivity {
    fn observe(&self, signals: &[Signal]) {
        let mut collected = self.0.lock();
        for signal in signals {
            match signal {
                Signal::Begun { shard, .. } => drop(collected.restored.insert(*shard)),
                _ if collected.since.is_some() => collected.queues.count(signal),
                _ => {}
            }
        }
    }
}

impl Counted {
    fn count(&mut self, signal: &Signal) {
        match signal {
            Signal::Tasks { tenant, command, transition, count } => self.of(tenant, command).note(*transition, *count),
            Signal::QueueDeleted { tenant, command } => {
                let queue = Subject { tenant: tenant.clone(), command: command.clone() };
                // Its events remain those of its tenant.
                if let Some(place) = self.places.remove(&queue) {
                    self.activities[place].0 = Subject::of_tenant(tenant);
                }
                self.deleted.insert(queue);
            }
            _ => {}
        }
    }

    fn of(&mut self, tenant: &Arc<str>, command: &Arc<str>) -> &mut Activity {
        let is_same = |known: &Subject| Arc::ptr_eq(&known.command, command) && Arc::ptr_eq(&known.tenant, tenant);
        if !self.activities.get(self.last).is_some_and(|(known, _)| is_same(known)) {
            let mut subject = Subject { tenant: tenant.clone(), command: command.clone() };
            if self.activities.len() >= QUEUES_MAX && !self.places.contains_key(&subject) {
                self.is_partial = true;
                subject = Subject::of_tenant(tenant);
            }
            self.last = *self.places.entry(subject).or_insert_with_key(|subject| {
                self.activities.push((subject.clone(), Activity::default()));
                self.activities.len() - 1
            });
        }
        &mut self.activities[self.last].1
    }
}

#[cfg(test)]
mod tests {
    use queue::Transition;

    use super::*;
    use crate::activity::Event;

    fn created(tenant: &str, command: &str) -> Signal {
        Signal::Tasks { tenant: tenant.into(), command: command.into(), transition: Transition::Created, count: 1 }
    }

    fn counts(period: &Period) -> Vec<(&str, &str, u64)> {
        let all = period.activities.iter();
        all.map(|(subject, activity)| (&*subject.tenant, &*subject.command, activity.count(Event::Created))).collect()
    }

    /// Goal: signals before the beginning do not count. Later ones count once for their queue, their tenant and all.
    #[test]
    fn events_belong_to_their_queue_and_tenant() {
        let recent = RecentActivity::default();
        recent.observe(&[created("a", "mail")]);
        assert!(recent.take().is_none());
        recent.begin();
        recent.observe(&[created("a", "mail"), created("b", "mail"), created("a", "sms"), created("a", "mail")]);
        let expected = [("", "", 4), ("a", "", 3), ("a", "mail", 2), ("a", "sms", 1), ("b", "", 1), ("b", "mail", 1)];
        assert_eq!(counts(&recent.take().expect("it counts")), expected);
        assert_eq!(counts(&recent.take().expect("it counts")), []);
    }

    /// Goal: a queue that is created again has none of the events before its deletion, but its tenant has.
    #[test]
    fn a_deleted_queue_begins_anew() {
        let recent = RecentActivity::default();
        recent.begin();
        let (one, deleted) =
            (created("a", "mail"), Signal::QueueDeleted { tenant: "a".into(), command: "mail".into() });
        recent.observe(&[one.clone(), one.clone(), deleted, one]);
        let period = recent.take().expect("it counts");
        assert_eq!((counts(&period), period.deleted.len()), (vec![("", "", 3), ("a", "", 3), ("a", "mail", 1)], 1));
    }

    #[test]
    fn queues_beyond_the_limit_count_for_their_tenant() {
        let recent = RecentActivity::default();
        recent.begin();
        (0..QUEUES_MAX + 5).for_each(|number| recent.observe(&[created("a", &number.to_string())]));
        let period = recent.take().expect("it counts");
        assert_eq!((period.activities.len(), period.is_partial), (QUEUES_MAX + 2, true));
        assert_eq!(counts(&period)[1], ("a", "", QUEUES_MAX as u64 + 5));
    }
}
