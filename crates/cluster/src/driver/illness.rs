//! Tells the node its condition, and turns what it finds into alarms. The decisions are in [`replica::triage`] and
//! [`replica::time`].

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Instant;

use base::machine::StateMachine;
use base::{Millis, ShardId};
use replica::Now;
use replica::leadership::RECORDS;
use replica::time::Agreement;
use replica::triage::{Condition, DiskHealth};

use crate::checkpoints::damage::Finding;
use crate::driver::Driver;
use crate::events::{Draft, Level};
use crate::health::alarms::AlarmKind;
use crate::health::exchange::{announce, report_to_all};
use crate::health::state::Observed;

/// Largest difference between a schedule clock and the agreed time that raises no alarm.
const SCHEDULE_SKEW_MAX: Millis = Millis(10_000);

impl<S: StateMachine> Driver<S> {
    /// Performs a tick of the node.
    pub(super) fn examine(&mut self, now: Now) {
        self.follow_disputes(now);
        self.report_damage();
        let checkpoint_bytes = self.state.health.measured.lock().checkpoint_bytes.unwrap_or_default();
        let condition = Condition {
            present: self.state.present(),
            is_low_on_space: self.state.health.lacks_space_for_others(),
            is_full: self.state.health.alarms.is_raised(AlarmKind::SpaceCritical),
            is_low_on_memory: self.state.health.alarms.is_raised(AlarmKind::MemoryLow),
            is_short_of_memory: self.state.health.is_short_of_memory.load(Ordering::Relaxed),
            is_bloated: self.state.is_bloated(),
            is_stalling: self.state.health.alarms.is_raised(AlarmKind::Stalling),
            damaged: self.damaged.clone(),
            checkpoint_bytes,
        };
        self.node.tick(now, &condition);
        if !self.state.is_alone {
            *self.state.health.testimonies.lock() = self.node.runner.replica.testimonies();
        }
        if self.node.take_news() {
            report_to_all(&self.state);
        }
        if let Some(name) = self.node.runner.replica.awaited_member().map(|id| self.state.membership.name(id)) {
            let text = format!("writes are slowed until the new member {name} has caught up");
            let slowed = Draft::new(Level::Warn, "raft.writes.slowed", text).with("peer", &*name);
            self.state.events.emit(slowed.repeats(name));
        }
        let disk = self.node.disk();
        let agreement = self.node.runner.replica.agreement();
        let schedule_ahead = self.node.runner.replica.schedule_ahead(now);
        *self.state.health.observed.lock() = Observed { disk, agreement, schedule_ahead };
        *self.state.published.followers_behind.lock() = self.node.runner.replica.followers_behind(now);
        let place = self.state.health.paths.first().map_or("memory", String::as_str);
        // The alarm `space-critical` explains a write that waits for space.
        let is_full = self.state.health.is_waiting_for_space();
        announce(&self.state, AlarmKind::DiskHung, hung_disk(disk, place).filter(|_| !is_full));
        announce(&self.state, AlarmKind::SlowStorage, slow_disk(disk, place));
        announce(&self.state, AlarmKind::ClockSkew, wrong_clock(now, agreement));
        announce(&self.state, AlarmKind::ClusterTime, schedule_ahead.and_then(wrong_schedule));
        let is_rebuilt = || self.incomplete.is_none() && self.node.runner.replica.shards_behind().is_empty();
        if self.state.health.alarms.is_raised(AlarmKind::LogIncomplete) && is_rebuilt() {
            announce(&self.state, AlarmKind::LogIncomplete, None);
        }
    }

    fn report_damage(&mut self) {
        let found = self.state.checkpoints.damage.all();
        if found.is_empty() && self.damaged.is_empty() {
            return;
        }
        // At the start, the other members have not reported yet.
        let reports = self.state.reports();
        let is_intact = |id: &u64| reports.get(id).is_none_or(|(_, report)| !report.has(AlarmKind::Damaged));
        let voters = &self.node.runner.replica.members(RECORDS).configuration.voters;
        let advice = match voters.iter().any(|id| *id != self.state.me && is_intact(id)) {
            true => "this member replaces it with a snapshot while the other voters are running; check the disk",
            false => {
                "no intact member can replace it; restore a backup, or stop all nodes and give up the damaged rows \
                 with `codeq recover apply DATA_DIR --drop-damaged` (see \"Data is damaged\" in \
                 docs/operate/failures.md)"
            }
        };
        let text = |Finding { file, what, .. }: &Finding| format!("{file} is damaged ({what}), and {advice}");
        let known: BTreeSet<ShardId> = std::mem::replace(&mut self.damaged, found.keys().copied().collect());
        for (shard, finding) in found.iter().filter(|(shard, _)| !known.contains(shard)) {
            self.state.counters.damage_found.fetch_add(1, Ordering::Relaxed);
            let damaged = Draft::new(Level::Error, "storage.damaged", text(finding));
            self.state.events.emit(damaged.with("shard", u64::from(shard.0)));
        }
        announce(&self.state, AlarmKind::Damaged, found.values().next().map(text));
    }

    /// Ends the damage of a shard whose checkpoint a snapshot or a backup has replaced.
    pub(super) fn on_replaced(&mut self, shard: ShardId) {
        if self.state.checkpoints.damage.clear(shard, Instant::now()) {
            self.state.counters.rebuilds.fetch_add(1, Ordering::Relaxed);
            let text = format!("replaced the damaged checkpoint of shard {shard} with a verified one; check the disk");
            self.state.events.emit(Draft::new(Level::Warn, "storage.rebuilt", text).with("shard", u64::from(shard.0)));
        }
    }

    /// Logs a step of the schedule clock that nothing confirms.
    pub(super) fn log_step(&self, shard: ShardId, by: Millis) {
        let text = format!(
            "the clock has advanced by {} since the last entry of shard {shard}, so the deletion of ended tasks \
             waits for up to a day; if the clock is wrong, correct it and run `codeq cluster reset-time`",
            rounded(by.0)
        );
        let stepped = Draft::new(Level::Warn, "clock.step", text);
        self.state.events.emit(stepped.with("shard", u64::from(shard.0)).with("stepMs", by.0));
    }
}

fn hung_disk(disk: DiskHealth, place: &str) -> Option<String> {
    let waited = || rounded(disk.waited.0);
    disk.is_hung()
        .then(|| format!("a read or write in {place} has not returned for {}; check or replace the disk", waited()))
}

fn slow_disk(disk: DiskHealth, place: &str) -> Option<String> {
    let sync = disk.sync.filter(|_| disk.is_slow)?;
    Some(format!("writing and syncing the log in {place} takes {} ms; check or replace the disk", sync.0))
}

fn wrong_clock(now: Now, agreement: Agreement) -> Option<String> {
    let ahead = agreement.clock_ahead(now);
    (ahead != 0).then(|| match agreement.is_settled() {
        true => format!("the clock of this node is {} the time of the majority; correct it", differs(ahead)),
        false => format!("the clock of this node is {} that of another voter; check both", differs(ahead)),
    })
}

fn wrong_schedule(ahead: i64) -> Option<String> {
    (ahead.unsigned_abs() > SCHEDULE_SKEW_MAX.0).then(|| {
        format!(
            "the cluster's time is {} the clocks of its nodes, so tasks run and expire {}; if these clocks are right, \
             run `codeq cluster reset-time`",
            differs(ahead),
            if ahead > 0 { "early" } else { "late" }
        )
    })
}

fn differs(ahead: i64) -> String {
    format!("{} {}", rounded(ahead.unsigned_abs()), if ahead < 0 { "behind" } else { "ahead of" })
}

/// Describes a time in milliseconds in the largest unit of which it has at least two.
fn rounded(ms: u64) -> String {
    let units = [(86_400_000, "days"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    let (length, unit) = units.into_iter().find(|(length, _)| ms >= 2 * length).unwrap_or((1, "ms"));
    format!("{} {unit}", (ms + length / 2) / length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_schedule_clock_is_named_with_its_effect() {
        assert_eq!([10_000, -10_000].map(wrong_schedule), [None, None]);
        let text = |ahead| wrong_schedule(ahead).expect("it differs");
        assert!(text(863_990_000).contains("10 days ahead of") && text(863_990_000).contains("early"));
        assert!(text(-90_000).contains("90 s behind") && text(-90_000).contains("late"));
    }
}
