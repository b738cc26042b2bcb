//! Detects a lost quorum, members that do not respond to the leader, replication lag, learners that are not promoted,
//! and clock skew.

use std::collections::BTreeMap;

use base::machine::StateMachine;
use base::{Incarnation, Index, Millis, Mono, ShardId, Term};
use replica::leadership::RECORDS;
use replica::time::SKEW_MAX;
use replica::{Members, Progress, Role};

use crate::events::reminders::{Notification, Reminder};
use crate::events::{Draft, Level};
use crate::health::alarms::AlarmKind;
use crate::health::report::{LAG_MAX, Report, is_late};
use crate::state::State;
use crate::status::BUILD;

/// Time after the start during which a missing quorum is not reported, unless the node had a quorum before. Peer
/// connections may still be opening.
const STARTING: Millis = Millis(5_000);

/// Time after which a learner that is not promoted is logged.
const JOINING_MAX: Millis = Millis(5_000);

/// Time after which a learner that is not promoted raises an alarm.
const LEARNING_MAX: Millis = Millis(300_000);

/// A group that this node leads.
#[derive(Clone, Debug)]
pub(super) struct LedGroup {
    group: ShardId,
    term: Term,
    progress: Vec<Progress>,
}

/// The state of the cluster at one moment, as seen by this node.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterSample {
    now: Mono,
    me: u64,
    members: Members,
    /// Time since the last contact with each other member. A member without any contact is absent.
    heard: BTreeMap<u64, Millis>,
    /// Longest time without contact after which a member still counts as reachable.
    contact_max: Millis,
    /// Difference between the clock of each other member and this node's, in milliseconds. Positive: the other clock is
    /// ahead.
    skews: BTreeMap<u64, i64>,
    led: Vec<LedGroup>,
}

/// The conditions that are currently observed.
#[derive(Default)]
pub(super) struct MemberMonitor {
    /// Whether this node has had a quorum since its start.
    had_quorum: bool,
    quorum: Reminder,
    silent: BTreeMap<u64, Reminder>,
    lagging: BTreeMap<(ShardId, u64), Reminder>,
    /// Learners that this node has observed as the leader, each with the start time.
    learners: BTreeMap<u64, (Mono, Reminder)>,
    skewed: BTreeMap<u64, Reminder>,
}

impl MemberMonitor {
    /// Returns the events to report.
    pub(super) fn check(&mut self, sample: &ClusterSample) -> Vec<Draft> {
        let mut drafts = Vec::new();
        self.quorum(sample, &mut drafts);
        self.contacts(sample, &mut drafts);
        self.lags(sample, &mut drafts);
        self.learners(sample, &mut drafts);
        self.skews(sample, &mut drafts);
        drafts
    }

    fn quorum(&mut self, sample: &ClusterSample, drafts: &mut Vec<Draft>) {
        let voters = &sample.members.configuration.voters;
        if voters.is_empty() {
            return;
        }
        let missing: Vec<String> =
            voters.iter().filter(|id| !sample.is_there(**id)).map(|id| sample.name(*id)).collect();
        let all = voters.len();
        let needed = voters.len() / 2 + 1;
        let reachable = voters.len() - missing.len();
        self.had_quorum |= reachable >= needed;
        let is_lost = reachable < needed && (self.had_quorum || sample.now >= Mono(0) + STARTING);
        let lost = |text: String| {
            Draft::new(Level::Error, "cluster.quorum.lost", text)
                .with("reachable", reachable)
                .with("needed", needed)
                .with("missing", missing.clone())
        };
        let absent = missing.join(", ");
        drafts.extend(self.quorum.check(sample.now, is_lost).map(|said| match said {
            Notification::Began => lost(format!(
                "quorum lost: {reachable} of {all} voters reachable, {needed} required; unreachable: {absent}"
            )),
            Notification::Lasts(age) => {
                let text = format!(
                    "no quorum for {} s: {reachable} of {all} voters reachable, {needed} required",
                    age.0 / 1_000
                );
                lost(text).with("durationMs", age.0).unkept()
            }
            Notification::Ended(age) => {
                let text = format!("quorum regained after {} ms", age.0);
                Draft::new(Level::Info, "cluster.quorum.regained", text)
                    .with("reachable", reachable)
                    .with("needed", needed)
                    .with("missing", missing.clone())
                    .with("durationMs", age.0)
            }
        }));
    }

    /// Reports voters that stop responding to the leader, once per outage.
    fn contacts(&mut self, sample: &ClusterSample, drafts: &mut Vec<Draft>) {
        let Some(led) = sample.led.first() else { return self.silent.clear() };
        let voters: Vec<u64> = led.progress.iter().filter(|member| !member.learner).map(|member| member.id).collect();
        self.silent.retain(|id, _| voters.contains(id));
        let acks = voters.iter().filter(|id| sample.is_there(**id)).count();
        let all = voters.len();
        let needed = voters.len() / 2 + 1;
        for id in voters.iter().filter(|id| **id != sample.me) {
            let is_silent = !sample.is_there(*id);
            if self.silent.entry(*id).or_default().check(sample.now, is_silent) == Some(Notification::Began) {
                let peer = sample.name(*id);
                let since = sample.heard.get(id).copied();
                let text = match since {
                    Some(since) => format!(
                        "no response from {peer} for {} ms; {acks} of {all} voters respond, {needed} required",
                        since.0
                    ),
                    None => format!(
                        "no response from {peer} since this node started; {acks} of {all} voters respond, {needed} \
                         required"
                    ),
                };
                let mut draft = Draft::new(Level::Warn, "raft.leader.contact", text).with("peer", peer);
                if let Some(since) = since {
                    draft = draft.with("sinceMs", since.0);
                }
                drafts.push(draft.with("acks", acks).with("needed", needed).of(led.group, led.term, Role::Leader));
            }
        }
    }

    fn lags(&mut self, sample: &ClusterSample, drafts: &mut Vec<Draft>) {
        let followed = |(group, id): &(ShardId, u64)| {
            let led = sample.led.iter().find(|led| led.group == *group);
            led.is_some_and(|led| led.progress.iter().any(|member| member.id == *id))
        };
        self.lagging.retain(|key, _| followed(key));
        for led in &sample.led {
            let last = led.progress.iter().map(|member| member.matched).max().unwrap_or(Index(0));
            // An unreachable member is reported by `contacts`.
            for member in led.progress.iter().filter(|member| member.active) {
                let lag = last.0 - member.matched.0;
                let reminder = self.lagging.entry((led.group, member.id)).or_default();
                // The lag ends below a tenth of the limit, so that it is not reported repeatedly.
                let lags = lag > if reminder.is_on() { LAG_MAX / 10 } else { LAG_MAX };
                let peer = sample.name(member.id);
                let why = if member.full { ": its disk is full" } else { "" };
                let lacks = || {
                    Draft::new(Level::Warn, "raft.replication.lagging", format!("{peer} is {lag} entries behind{why}"))
                };
                let draft = reminder.check(sample.now, lags).map(|said| match said {
                    Notification::Began => lacks(),
                    Notification::Lasts(_) => lacks().unkept(),
                    Notification::Ended(age) => {
                        let text = format!("{peer} has caught up after {} ms", age.0);
                        Draft::new(Level::Info, "raft.replication.caughtup", text).with("durationMs", age.0)
                    }
                });
                let with = |draft: Draft| {
                    draft.with("peer", peer.clone()).with("next", member.next.0).with("lag", lag).of(
                        led.group,
                        led.term,
                        Role::Leader,
                    )
                };
                drafts.extend(draft.map(with));
            }
        }
    }

    /// Reports learners that wait for promotion, in group 0, which manages the members.
    fn learners(&mut self, sample: &ClusterSample, drafts: &mut Vec<Draft>) {
        let Some(led) = sample.led.iter().find(|led| led.group == ShardId(0)) else { return self.learners.clear() };
        let waits = |member: &&Progress| member.learner && !sample.members.is_demoted(member.id);
        let waiting: Vec<&Progress> = led.progress.iter().filter(waits).collect();
        self.learners.retain(|id, _| waiting.iter().any(|member| member.id == *id));
        let last = led.progress.iter().map(|member| member.matched).max().unwrap_or(Index(0));
        for member in waiting {
            let (since, reminder) = self.learners.entry(member.id).or_insert((sample.now, Reminder::default()));
            let is_late = sample.now - *since >= JOINING_MAX;
            if reminder.check(sample.now, is_late).is_some() {
                let name = sample.name(member.id);
                let lag = last.0 - member.matched.0;
                let why = if member.active { "" } else { " and not responding" };
                let text = format!("{name} is still a learner, {lag} entries behind{why}");
                let draft = Draft::new(Level::Info, "raft.member.waiting", text).with("member", name).with("lag", lag);
                drafts.push(draft.of(led.group, led.term, Role::Leader));
            }
        }
    }

    fn skews(&mut self, sample: &ClusterSample, drafts: &mut Vec<Draft>) {
        self.skewed.retain(|id, _| sample.skews.contains_key(id));
        for (id, skew) in &sample.skews {
            let is_skewed = skew.unsigned_abs() > SKEW_MAX.0;
            let said = self.skewed.entry(*id).or_default().check(sample.now, is_skewed);
            if let Some(Notification::Began | Notification::Lasts(_)) = said {
                let peer = sample.name(*id);
                let ms = skew.unsigned_abs();
                let text = format!("the clock of {peer} is {} this node's", differs(*skew));
                let draft = Draft::new(Level::Warn, "clock.skew", text).with("peer", peer);
                let draft = draft.with("skewMs", ms).with("ahead", *skew > 0);
                drafts.push(if said == Some(Notification::Began) { draft } else { draft.unkept() });
            }
        }
    }
}

/// Describes a clock difference of `ahead` milliseconds: `5 ms ahead of` or `5 ms behind`.
fn differs(ahead: i64) -> String {
    format!("{} ms {}", ahead.unsigned_abs(), if ahead < 0 { "behind" } else { "ahead of" })
}

impl ClusterSample {
    pub(super) fn of<S: StateMachine>(state: &State<S>) -> ClusterSample {
        let now = state.clock.now().mono;
        let status = state.published.status.borrow().clone();
        let term_of = |group| status.shards.iter().find(|shard| shard.shard == group).map(|shard| shard.consensus.term);
        let led = status.progress.iter().filter(|(_, progress)| !progress.is_empty()).map(|(group, progress)| {
            LedGroup { group: *group, term: term_of(*group).unwrap_or_default(), progress: progress.clone() }
        });
        let heard = |id: u64, found: Option<Millis>| Some((id, found?));
        ClusterSample {
            now,
            me: state.me,
            members: state.membership.members(),
            heard: state.peers.links.all().iter().filter_map(|link| heard(link.id, link.contact(now).heard)).collect(),
            contact_max: state.peers.contact_max,
            skews: state.health.skews(),
            led: led.collect(),
        }
    }

    fn name(&self, id: u64) -> String {
        self.members.get(id).map_or_else(|| Incarnation(id).to_string(), |member| member.name.clone())
    }

    fn is_there(&self, id: u64) -> bool {
        id == self.me || self.heard.get(&id).is_some_and(|heard| *heard <= self.contact_max)
    }
}

/// The health reports of the other members that are not outdated.
pub(super) fn fresh_reports<S: StateMachine>(state: &State<S>) -> BTreeMap<u64, Report> {
    let reports = state.reports().into_iter();
    let fresh = reports.filter(|(_, (age, _))| !is_late(*age, state.peers.config.health_interval));
    fresh.map(|(id, (_, report))| (id, report)).collect()
}

/// Sets the alarms for the whole cluster. Only the leader of group 0 raises them.
pub(super) fn judge_as_leader<S: StateMachine>(state: &State<S>, learners: &mut BTreeMap<u64, Mono>) {
    let now = state.clock.now().mono;
    if state.requests.routes.leader(RECORDS) != state.me {
        learners.clear();
        for kind in [AlarmKind::VersionMix, AlarmKind::LearnerStuck] {
            state.health.alarms.set(kind, None, now, &state.events);
        }
        return;
    }
    let members = state.membership.members();
    let name = |id: u64| members.get(id).map_or_else(|| Incarnation(id).to_string(), |member| member.name.clone());
    let reports = fresh_reports(state);
    let other = reports.iter().find(|(_, report)| report.build != BUILD);
    let mixed =
        other.map(|(id, report)| format!("{} runs version {}, the leader runs {BUILD}", name(*id), report.build));
    state.health.alarms.set(AlarmKind::VersionMix, mixed, now, &state.events);
    let learning = |id: &u64| members.configuration.learners.contains(id) && !members.is_demoted(*id);
    learners.retain(|id, _| learning(id));
    for id in members.configuration.learners.iter().filter(|id| learning(id)) {
        learners.entry(*id).or_insert(now);
    }
    let stuck = learners.iter().find(|(_, since)| now - **since >= LEARNING_MAX);
    let stuck =
        stuck.map(|(id, since)| format!("{} has been catching up for {} s", name(*id), (now - *since).0 / 1_000));
    state.health.alarms.set(AlarmKind::LearnerStuck, stuck, now, &state.events);
}

#[cfg(test)]
mod tests {
    use super::*;
    use replica::Member;

    fn sample(second: u64, there: &[u64]) -> ClusterSample {
        let member = |id: u64| Member { id, name: format!("node-{id}"), ..Member::default() };
        ClusterSample {
            now: Mono(second * 1_000),
            me: 1,
            members: Members::of_voters([1, 2, 3].map(member)),
            heard: [2, 3].map(|id| (id, if there.contains(&id) { Millis(0) } else { Millis(9_000) })).into(),
            contact_max: Millis(1_000),
            ..ClusterSample::default()
        }
    }

    fn leading(sample: ClusterSample, learner: Option<u64>, lag: u64) -> ClusterSample {
        let member = |id: u64| Progress {
            id,
            learner: learner == Some(id),
            matched: Index(if id == 3 { 100_000 - lag } else { 100_000 }),
            next: Index(100_001),
            active: true,
            replicating: true,
            snapshot: None,
            full: false,
        };
        ClusterSample {
            led: vec![LedGroup { group: ShardId(0), term: Term(7), progress: vec![member(1), member(3)] }],
            ..sample
        }
    }

    fn names(drafts: &[Draft]) -> Vec<&'static str> {
        drafts.iter().map(|draft| draft.name).collect()
    }

    /// Goal: a lost quorum is reported with the unreachable voters, reported again at intervals, and reported when it
    /// is regained.
    #[test]
    fn a_majority_is_lost_and_regained() {
        let mut watch = MemberMonitor::default();
        assert!(watch.check(&sample(0, &[])).is_empty(), "the node has just started");
        assert!(watch.check(&sample(1, &[2])).is_empty(), "two of three");
        let lost = watch.check(&sample(2, &[]));
        assert_eq!(names(&lost), ["cluster.quorum.lost"]);
        assert_eq!(lost[0].text, "quorum lost: 1 of 3 voters reachable, 2 required; unreachable: node-2, node-3");
        assert!(watch.check(&sample(3, &[])).is_empty());
        assert_eq!(names(&watch.check(&sample(12, &[]))), ["cluster.quorum.lost"]);
        let regained = watch.check(&sample(15, &[3]));
        assert_eq!(names(&regained), ["cluster.quorum.regained"]);
        assert_eq!(regained[0].text, "quorum regained after 13000 ms");
        assert_eq!(
            names(&MemberMonitor::default().check(&sample(6, &[]))),
            ["cluster.quorum.lost"],
            "a quorum that never existed is reported after the start time"
        );
    }

    /// Goal: a leader reports once per outage that a voter does not respond, and reports replication lag and waiting
    /// learners.
    #[test]
    fn a_leader_tells_of_its_members() {
        let mut watch = MemberMonitor::default();
        let at = |second, there: &[u64], lag| leading(sample(second, there), None, lag);
        assert!(watch.check(&at(0, &[2, 3], 0)).is_empty());
        let contact = watch.check(&at(1, &[2], 0));
        assert_eq!(names(&contact), ["raft.leader.contact"]);
        assert_eq!(contact[0].text, "no response from node-3 for 9000 ms; 1 of 2 voters respond, 2 required");
        assert!(watch.check(&at(60, &[2], 0)).is_empty(), "once per outage");
        assert_eq!(names(&watch.check(&at(61, &[2, 3], LAG_MAX + 1))), ["raft.replication.lagging"]);
        assert!(watch.check(&at(62, &[2, 3], LAG_MAX)).is_empty());
        assert_eq!(names(&watch.check(&at(63, &[2, 3], LAG_MAX / 10))), ["raft.replication.caughtup"]);
        let joining = |second| leading(sample(second, &[2, 3]), Some(3), 5);
        assert!(watch.check(&joining(70)).is_empty());
        let waiting = watch.check(&joining(76));
        assert_eq!(names(&waiting), ["raft.member.waiting"]);
        assert_eq!(waiting[0].text, "node-3 is still a learner, 5 entries behind");
    }

    /// Goal: clock skew is reported with its direction, and not at every check.
    #[test]
    fn clocks_that_differ_are_told_of() {
        let mut watch = MemberMonitor::default();
        let at = |second, skew| ClusterSample { skews: [(2, skew)].into(), ..sample(second, &[2, 3]) };
        assert!(watch.check(&at(0, 900)).is_empty());
        let drafts = watch.check(&at(1, -1_500));
        assert_eq!(drafts[0].text, "the clock of node-2 is 1500 ms behind this node's");
        assert!(watch.check(&at(2, -1_500)).is_empty());
        assert!(watch.check(&at(3, 0)).is_empty());
        let ahead = watch.check(&at(4, 2_000));
        assert_eq!((names(&ahead), ahead[0].text.contains("2000 ms ahead of")), (vec!["clock.skew"], true));
    }
}
