//! Monitors disks: free space on this node and on other members, and the duration of syncs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use base::machine::StateMachine;
use replica::Configuration;
use storage::space::{Space, keep, space, sqlite_log_bytes, used};

use crate::config::Room;
use crate::events::{Draft, Level};
use crate::health::alarms::AlarmKind;
use crate::health::members::fresh_reports;
use crate::health::overdraft::Overdraft;
use crate::health::report::{Report, others_suffice};
use crate::health::state::HealthState;
use crate::metrics::histogram::Histogram;
use crate::state::State;

/// Free space above the limit that is required to clear an alarm. The margin prevents an alarm from being raised and
/// cleared repeatedly.
const CLEARED_ABOVE: Room = Room::Percent(2);

/// Maximum of that margin, in bytes.
const CLEARED_ABOVE_BYTES_MAX: u64 = 2 << 30;

/// Distance from a limit of free space that a node can use up between two regular checks, in bytes.
const NEAR_BYTES: u64 = 1 << 30;

/// Interval at which a node reads its free space near a limit.
const NEAR_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Minimum size of the reserved disk space, in bytes: enough for a few small log segments.
const RESERVE_BYTES_MIN: u64 = 4 << 20;

/// Maximum size of the reserved disk space, in bytes.
const RESERVE_BYTES_MAX: u64 = 64 << 20;

/// The reserved space is at most 1/`RESERVE_PART` of the disk.
const RESERVE_PART: u64 = 100;

/// The size of the reserved disk space, in bytes, for a node that stores `used` bytes on a disk of `total` bytes. The
/// node releases it when a write finds the disk full, because claims, results and deletions also write. The more tasks
/// a node has, the more it must still write.
fn reserve_bytes(used: u64, total: u64) -> u64 {
    // Powers of two: the file grows in a few steps.
    let wanted = used.min(RESERVE_BYTES_MAX).next_power_of_two().max(RESERVE_BYTES_MIN);
    wanted.min(total / RESERVE_PART)
}

/// The log and the checkpoints keep 1/`FLOOR_PART` of the disk to themselves, up to the maximum in bytes.
const FLOOR_PART: u64 = 10;
const FLOOR_BYTES_MAX: u64 = 32 << 20;

impl HealthState {
    /// Returns the free space at which the [margin](Overdraft) behind `space-low` ends, in bytes.
    pub(crate) fn floor(&self, total: u64) -> u64 {
        (total / FLOOR_PART).min(FLOOR_BYTES_MAX).min(self.low_bytes.load(Ordering::Relaxed) / 3 * 2)
    }

    /// Returns whether a thread [waits](crate::health::full_disk) for free space.
    pub(crate) fn is_waiting_for_space(&self) -> bool {
        Arc::strong_count(&self.waiting_writers) > 1
    }

    /// Returns the free space for rows. It includes the free pages of the checkpoints, while the log has room too.
    fn free_for_rows(&self, space: Space) -> u64 {
        space.free + if space.free > self.floor(space.total) { self.kept_bytes.lock().values().sum() } else { 0 }
    }

    /// Returns the space of the disk, with all that accepted work will need counted as used.
    fn unreserved(&self, space: Space) -> Space {
        Space { free: self.free_for_rows(space).saturating_sub(self.needed_disk()), ..space }
    }

    fn needed_disk(&self) -> u64 {
        self.reserved_disk.load(Ordering::Relaxed) + self.expected_disk.load(Ordering::Relaxed)
    }

    /// Returns the unreserved space above the limit of `space-low`, if there is such a limit, in bytes.
    pub(super) fn disk_above_limit(&self) -> Option<u64> {
        let (space, low) = (*self.space.lock(), self.low_bytes.load(Ordering::Relaxed));
        (low > 0).then(|| self.unreserved(space).free.saturating_sub(low))
    }

    /// Returns whether the entries that a leader keeps on disk for another member must go. They return their space
    /// when that member has caught up, so they may use the reserves, and while new work is refused also the margin.
    pub(crate) fn lacks_space_for_others(&self) -> bool {
        let (space, low) = (*self.space.lock(), self.low_bytes.load(Ordering::Relaxed));
        space.free < if self.lacks_room.load(Ordering::Relaxed) { self.floor(space.total) } else { low }
    }

    pub(crate) fn disk_overdraft(&self) -> Overdraft {
        let (space, low) = (*self.space.lock(), self.low_bytes.load(Ordering::Relaxed));
        let floor = self.floor(space.total);
        // The floor is there for SQLite's logs, so they do not use the margin.
        let free = self.free_for_rows(space) + self.sqlite_log_bytes.load(Ordering::Relaxed).min(floor / 4 * 3);
        let wanted = if low > 0 { low + self.reserved_disk.load(Ordering::Relaxed) } else { 0 };
        let unsaved = self.unsaved_disk.load(Ordering::Relaxed);
        Overdraft { used: wanted.saturating_sub(free), margin: low - floor, unsaved }
    }

    fn measure_space(&self, directory: &Path) -> Option<Space> {
        let found = space(directory).ok()?;
        self.sqlite_log_bytes.store(sqlite_log_bytes(directory), Ordering::Relaxed);
        *self.space.lock() = found;
        Some(found)
    }
}

/// Limits of free disk space for the two alarms.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpaceLimits {
    pub(crate) low: Room,
    pub(crate) critical: Room,
}

/// Whether the free space is below the limit `room`. `lacked`: the result of the previous check.
fn lacks(space: Space, room: Room, lacked: bool) -> bool {
    let more = if lacked { CLEARED_ABOVE.of(space.total).min(CLEARED_ABOVE_BYTES_MAX) } else { 0 };
    let wanted = room.of(space.total);
    wanted > 0 && space.free < wanted.saturating_add(more)
}

/// Returns the highest limit that the free space has not passed yet, if it is near, in bytes.
fn near_limit(space: Space, limits: SpaceLimits) -> Option<u64> {
    let limits = [limits.low, limits.critical].map(|room| room.of(space.total));
    limits.into_iter().filter(|limit| (1..=space.free).contains(limit) && space.free - limit < NEAR_BYTES).max()
}

/// Like `stopped.recv_timeout(interval)`, but times out as soon as the free space passes a limit. A small disk can fill
/// up within one interval.
pub(super) fn wait_for_check<S: StateMachine>(
    state: &State<S>,
    directory: Option<&Path>,
    limits: SpaceLimits,
    stopped: &Receiver<()>,
    interval: Duration,
) -> Result<(), RecvTimeoutError> {
    // Reserves count only for the first limit.
    let is_low = state.health.alarms.is_raised(AlarmKind::SpaceLow);
    let counted = |space| if is_low { space } else { state.health.unreserved(space) };
    let last = *state.health.space.lock();
    let near = near_limit(counted(last), limits);
    let Some((directory, limit)) = directory.zip(near) else { return stopped.recv_timeout(interval) };
    let start = Instant::now();
    loop {
        let outcome = stopped.recv_timeout(NEAR_POLL_INTERVAL);
        let found = state.health.measure_space(directory);
        let is_due = start.elapsed() >= interval || found.is_some_and(|found| counted(found).free < limit);
        if is_due || outcome != Err(RecvTimeoutError::Timeout) {
            return outcome;
        }
    }
}

/// Number of checks from which the duration of syncs is derived.
const CHECKS_PER_MEASUREMENT: u32 = 10;

/// Measures the latest syncs of the log.
#[derive(Default)]
struct Syncs {
    /// The number of syncs up to each bound when the measurement began.
    before: Vec<u64>,
    looks: u32,
}

impl Syncs {
    /// The bound within which 99 % of the syncs ended, at the end of each measurement in which there were any.
    fn check(&mut self, histogram: &Histogram) -> Option<u64> {
        self.looks += 1;
        if self.looks < CHECKS_PER_MEASUREMENT {
            return None;
        }
        self.looks = 0;
        let (all, _) = histogram.totals();
        let up_to = histogram.up_to_bounds();
        let now: Vec<u64> = up_to.iter().map(|(_, count)| *count).chain([all]).collect();
        let before = std::mem::replace(&mut self.before, now.clone());
        let new: Vec<u64> =
            now.iter().zip(before.iter().chain(std::iter::repeat(&0))).map(|(now, before)| now - before).collect();
        let count = *new.last()?;
        let place = new.iter().position(|below| below * 100 >= count * 99)?;
        // Slower syncs than the last bound have that bound.
        let (bound, _) = up_to[place.min(up_to.len() - 1)];
        (count > 0).then_some(bound)
    }
}

/// What a check of the disk keeps for the next one.
#[derive(Default)]
pub(super) struct DiskMonitor {
    syncs: Syncs,
    /// Whether the log has reported a failure of the reserve. A file system without `fallocate` fails at every check.
    has_warned: bool,
}

pub(super) fn check_disk<S: StateMachine>(
    state: &State<S>,
    directory: &Path,
    limits: SpaceLimits,
    checks: &mut DiskMonitor,
) {
    let now = state.clock.now().mono;
    state.peers.outgoing_snapshots.release_abandoned(Instant::now());
    let size = used(directory).ok();
    let mut measured = state.health.measured.lock();
    let log_size = state.counters.log_size.load(Ordering::Relaxed);
    measured.checkpoint_bytes = size.map(|size| size.saturating_sub(log_size));
    measured.sync_p99_micros = checks.syncs.check(&state.counters.sync_time).or(measured.sync_p99_micros);
    drop(measured);
    // A failed query is repeated at the next check.
    let Some(found) = state.health.measure_space(directory) else { return };
    state.health.low_bytes.store(limits.low.of(found.total), Ordering::Relaxed);
    let is_full = state.health.is_waiting_for_space();
    let counted = |kind| if kind == AlarmKind::SpaceLow { state.health.unreserved(found) } else { found };
    let text = |kind: AlarmKind, room: Room| {
        let (wanted, reserved) = (room.of(found.total) >> 20, state.health.needed_disk() >> 20);
        let free = format!("{} MiB free in {}, below the limit of {wanted} MiB", found.free >> 20, directory.display());
        match kind {
            AlarmKind::SpaceCritical if is_full => format!(
                "the disk of {} is full, so this member waits with its writes; delete other files, or enlarge the disk",
                directory.display()
            ),
            AlarmKind::SpaceCritical if steps_back(state) => format!("{free}; this member accepts no new log entries"),
            AlarmKind::SpaceLow if reserved > 0 => {
                format!("{free} plus {reserved} MiB that accepted tasks need to end")
            }
            _ => free,
        }
    };
    let alarm = |kind: AlarmKind, room: Room| {
        let lacks = lacks(counted(kind), room, state.health.alarms.is_raised(kind)) || is_full;
        state.health.alarms.set(kind, lacks.then(|| text(kind, room)), now, &state.events);
        lacks
    };
    let is_low = alarm(AlarmKind::SpaceLow, limits.low);
    let is_critical = alarm(AlarmKind::SpaceCritical, limits.critical);
    let wanted = size.filter(|_| !is_low && !is_critical).map(|used| reserve_bytes(used, found.total));
    let kept = wanted.map_or(Ok(()), |bytes| keep(directory, bytes));
    if let Err(error) = kept
        && !std::mem::replace(&mut checks.has_warned, true)
    {
        let text = format!("cannot allocate the reserved disk space: {error}");
        state.events.emit(Draft::new(Level::Warn, "storage.reserve", text));
    }
}

/// Returns a voter with low disk space if no majority of the voters has enough. The cluster then accepts no new tasks.
pub(crate) fn who_lacks_room<S: StateMachine>(state: &State<S>) -> Option<u64> {
    let is_low = state.health.alarms.is_raised(AlarmKind::SpaceLow);
    if state.is_alone {
        return is_low.then_some(state.me);
    }
    let contacts = state.contacts().into_iter();
    let present = contacts.filter(|(_, contact)| contact.is_present(state.peers.contact_max)).map(|(id, _)| id);
    let mut has_room = rooms(present, &fresh_reports(state));
    has_room.insert(state.me, !is_low);
    lacking(&state.membership.members().configuration, &has_room)
}

/// Whether each known member has enough disk space. A reachable member without a health report counts as having enough.
fn rooms(present: impl Iterator<Item = u64>, reports: &BTreeMap<u64, Report>) -> BTreeMap<u64, bool> {
    let mut has_room: BTreeMap<u64, bool> = present.map(|id| (id, true)).collect();
    has_room.extend(reports.iter().map(|(id, report)| (*id, !report.has(AlarmKind::SpaceLow))));
    has_room
}

/// Returns a voter that lacks disk space if no majority has enough. `has_room`: the known state of each member.
fn lacking(configuration: &Configuration, has_room: &BTreeMap<u64, bool>) -> Option<u64> {
    let lacking = configuration.members().into_iter().find(|id| {
        let votes = configuration.voters.contains(id) || configuration.voters_outgoing.contains(id);
        votes && has_room.get(id) == Some(&false)
    })?;
    let suffices = configuration.is_majority(|id| has_room.get(&id) == Some(&true));
    (!suffices).then_some(lacking)
}

/// Whether this member stops storing new entries when its disk is full: the other members must form a quorum.
pub(crate) fn steps_back<S: StateMachine>(state: &State<S>) -> bool {
    others_suffice(&state.membership.members().configuration, &state.reports(), state.peers.config.health_interval)
}

#[cfg(test)]
mod tests {
    use base::Millis;

    use super::*;

    /// Goal: an alarm is raised below the limit and cleared at 2 % above it. A limit of 0 raises no alarm.
    #[test]
    fn an_alarm_does_not_come_and_go() {
        let space = |free: u64| Space { free, total: 1_000 };
        let floor = Room::Percent(10);
        assert_eq!([100, 99].map(|free| lacks(space(free), floor, false)), [false, true]);
        assert_eq!([119, 120].map(|free| lacks(space(free), floor, true)), [true, false]);
        assert_eq!([50, 49].map(|free| lacks(space(free), Room::Bytes(50), false)), [false, true]);
        assert!(!lacks(space(0), Room::Percent(0), true));
        let large = |gib: u64| Space { free: gib << 30, total: 4 << 40 };
        assert_eq!([11, 12].map(|gib| lacks(large(gib), Room::Bytes(10 << 30), true)), [true, false]);
    }

    /// Goal: the free space is read often only near a limit that it has not passed.
    #[test]
    fn the_next_limit_is_watched() {
        let limits = SpaceLimits { low: Room::Bytes(100), critical: Room::Bytes(30) };
        let near = |free: u64| near_limit(Space { free, total: 1 << 40 }, limits);
        assert_eq!([2 << 30, 500, 99, 29].map(near), [None, Some(100), Some(30), None]);
    }

    /// Goal: the duration of syncs describes the latest ones, and stays when there are none.
    #[test]
    fn the_latest_syncs_are_measured() {
        let histogram = Histogram::of_durations();
        let mut syncs = Syncs::default();
        let mut measured = |times: &[u64]| {
            times.iter().for_each(|time| histogram.record(*time));
            (0..CHECKS_PER_MEASUREMENT).filter_map(|_| syncs.check(&histogram)).collect::<Vec<_>>()
        };
        assert_eq!(measured(&[900_000; 50]), [1_000_000]);
        assert_eq!(measured(&[200; 500]), [250]);
        assert_eq!(measured(&[]), Vec::<u64>::new());
        assert_eq!(measured(&[9_000_000]), [5_000_000]);
    }

    /// Goal: the reserve grows with the data, up to 64 MiB and 1 % of the disk.
    #[test]
    fn the_reserve_grows_with_the_data() {
        let mib = |used: u64, total: u64| reserve_bytes(used << 20, total << 20) >> 20;
        let sizes = [(0, 100_000), (1, 100_000), (5, 100_000), (64, 100_000), (9_000, 100_000), (9_000, 1_000)];
        assert_eq!(sizes.map(|(used, total)| mib(used, total)), [4, 4, 8, 64, 64, 10]);
    }

    /// Goal: the cluster rejects new tasks only if no majority of the voters has enough disk space. Learners do not
    /// count.
    #[test]
    fn one_full_disk_of_three_refuses_nothing() {
        let three = Configuration { voters: vec![1, 2, 3], learners: vec![4], ..Configuration::default() };
        let lacking = |has_room: &[(u64, bool)]| lacking(&three, &has_room.iter().copied().collect());
        assert_eq!(lacking(&[(1, true), (2, true), (3, false), (4, true)]), None);
        assert_eq!(lacking(&[(1, true), (2, false), (3, false), (4, true)]), Some(2));
        assert_eq!(lacking(&[(1, true), (3, false)]), Some(3), "member 2 sends no reports");
        assert_eq!(lacking(&[(1, true), (4, false)]), None, "no voter is known to lack room");
    }

    /// Goal: in a new cluster without health reports, one full disk of three does not cause rejections.
    #[test]
    fn a_member_that_is_there_has_room_until_it_says_otherwise() {
        let low = Report { alarms: vec![(AlarmKind::SpaceLow, String::new(), Millis(0))], ..Report::default() };
        let has_room = rooms([2, 3].into_iter(), &BTreeMap::from([(3, low)]));
        assert_eq!(has_room, BTreeMap::from([(2, true), (3, false)]));
    }
}
