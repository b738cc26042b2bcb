//! Which queues and tenants have a series of points.
//!
//! A queue gets one with its first event. If there is no room, it takes the place of one that has been quiet for a day.
//! So the histories of queues in use are complete, however many other queues come and go.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use storage::StorageError;
use storage::charts::{ChartFile, StoredSeries};

use crate::activity::Subject;
use crate::charts::tier::DAY_MS;

/// Maximum number of queues with a series.
pub(super) const QUEUES_MAX: usize = 1_000;

/// Maximum number of tenants with a series.
pub(super) const TENANTS_MAX: usize = 200;

/// Time without events after which a series can lose its place, in milliseconds.
const QUIET_MS: u64 = DAY_MS;

/// The series of all tenants together, which always exists.
pub(super) const OF_ALL: Series = Series { id: 0, since: 0, used_at: 0 };

#[derive(Clone, Copy, Debug)]
pub(super) struct Series {
    /// Never used again, so the points of a removed series can remain until they expire.
    pub(super) id: u64,
    /// The time up to which events can be missing for lack of room. 0: none are missing.
    pub(super) since: u64,
    /// The time of the last event.
    used_at: u64,
}

/// The series of queues, or those of tenants.
#[derive(Default)]
struct Group {
    series: BTreeMap<Subject, Series>,
    /// The time of the latest event that was not recorded, or was removed, for lack of room.
    crowded_at: u64,
}

#[derive(Default)]
pub(super) struct Catalog {
    queues: Group,
    tenants: Group,
    last_id: u64,
}

impl Catalog {
    pub(super) fn load(file: &ChartFile) -> Result<Catalog, StorageError> {
        let mut catalog = Catalog { last_id: file.mark("last_id")?, ..Catalog::default() };
        catalog.queues.crowded_at = file.mark("queues_crowded_at")?;
        catalog.tenants.crowded_at = file.mark("tenants_crowded_at")?;
        for StoredSeries { id, tenant, command, since, used_at } in file.series()? {
            let subject = Subject { tenant: tenant.into(), command: command.into() };
            let group = if subject.is_queue() { &mut catalog.queues } else { &mut catalog.tenants };
            group.series.insert(subject, Series { id, since, used_at });
        }
        Ok(catalog)
    }

    pub(super) fn store(&self, file: &ChartFile) -> Result<(), StorageError> {
        file.set_mark("last_id", self.last_id)?;
        file.set_mark("queues_crowded_at", self.queues.crowded_at)?;
        file.set_mark("tenants_crowded_at", self.tenants.crowded_at)?;
        let all = self.queues.series.iter().chain(&self.tenants.series);
        file.set_series(all.map(|(Subject { tenant, command }, &Series { id, since, used_at })| StoredSeries {
            id,
            tenant: tenant.to_string(),
            command: command.to_string(),
            since,
            used_at,
        }))
    }

    pub(super) fn find(&self, subject: &Subject) -> Option<Series> {
        if *subject == Subject::default() { Some(OF_ALL) } else { self.group(subject).series.get(subject).copied() }
    }

    /// Returns the time up to which events of `subject` can be missing for lack of room.
    pub(super) fn incomplete_until(&self, subject: &Subject) -> u64 {
        self.find(subject).map_or(self.group(subject).crowded_at, |series| series.since)
    }

    fn group(&self, subject: &Subject) -> &Group {
        if subject.is_queue() { &self.queues } else { &self.tenants }
    }

    /// Notes that these subjects had these numbers of events. Gives series to the busiest ones, if there is room.
    pub(super) fn admit<'a>(&mut self, active: impl Iterator<Item = (&'a Subject, u64)>, now: u64) {
        let named = active.filter(|(subject, _)| !subject.tenant.is_empty());
        let (queues, tenants) = named.partition(|(subject, _)| subject.is_queue());
        self.queues.admit(queues, QUEUES_MAX, &mut self.last_id, now);
        self.tenants.admit(tenants, TENANTS_MAX, &mut self.last_id, now);
    }

    /// Returns the series of a subject that may have had no events. A new one takes only a free place.
    pub(super) fn find_or_add(&mut self, subject: &Subject) -> Option<Series> {
        self.find(subject).or_else(|| {
            let (group, series_max) =
                if subject.is_queue() { (&mut self.queues, QUEUES_MAX) } else { (&mut self.tenants, TENANTS_MAX) };
            if group.series.len() >= series_max {
                return None;
            }
            group.add(subject, &mut self.last_id, 0);
            group.series.get(subject).copied()
        })
    }

    /// Notes that the tasks of `subject` were not recorded, because it has no series.
    pub(super) fn note_missing(&mut self, subject: &Subject, now: u64) {
        let group = if subject.is_queue() { &mut self.queues } else { &mut self.tenants };
        group.crowded_at = now;
    }

    /// Notes that the events of some queues were not counted.
    pub(super) fn note_missing_queues(&mut self, now: u64) {
        self.queues.crowded_at = now;
    }

    pub(super) fn remove_queue(&mut self, queue: &Subject) {
        self.queues.series.remove(queue);
    }
}

impl Group {
    fn admit(&mut self, mut active: Vec<(&Subject, u64)>, series_max: usize, last_id: &mut u64, now: u64) {
        active.retain(|(subject, _)| self.series.get_mut(subject).map(|series| series.used_at = now).is_none());
        self.remove_quiet((self.series.len() + active.len()).saturating_sub(series_max), now);
        let room = series_max.saturating_sub(self.series.len());
        active.sort_by_key(|(_, events)| Reverse(*events));
        active.iter().take(room).for_each(|(subject, _)| self.add(subject, last_id, now));
        if active.len() > room {
            self.crowded_at = now;
        }
    }

    fn add(&mut self, subject: &Subject, last_id: &mut u64, used_at: u64) {
        *last_id += 1;
        self.series.insert(subject.clone(), Series { id: *last_id, since: self.crowded_at, used_at });
    }

    /// Removes up to `count` quiet series, those without events for the longest time first.
    fn remove_quiet(&mut self, count: usize, now: u64) {
        if count == 0 {
            return;
        }
        // A time far in the future comes from a clock that was wrong.
        let quiet = self.series.iter().filter(|(_, series)| series.used_at.abs_diff(now) >= QUIET_MS);
        let mut quiet: Vec<_> = quiet.map(|(subject, series)| (series.used_at, subject.clone())).collect();
        quiet.sort_unstable();
        for (used_at, subject) in quiet.into_iter().take(count) {
            self.series.remove(&subject);
            self.crowded_at = self.crowded_at.max(used_at).min(now);
        }
    }
}
