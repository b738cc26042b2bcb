//! Health reports. Every member sends its state to every other member over the peer connection: at an interval, when a
//! connection opens, and when an [`UrgentFields`] part changes. Each node can therefore show the state of all members.
//! Health reports do not enter the Raft log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::{Incarnation, Index, Millis, ScheduleTime, ShardId, Term};
use replica::digests::Digests;
use replica::observations::Findings;
use replica::triage::Vitals;
use replica::{Configuration, Member, Progress, ShardStatus};

use crate::health::alarms::{Alarm, AlarmKind};
use crate::health::overdraft::{Overdraft, Overdrafts};
use crate::status::Stage;

/// Maximum length of a list in a report. A report with a longer list is malformed.
const LIST_MAX: u64 = 1_024;

/// Kind numbers that mark an unreachable member and a member that is behind in the list of alarms. No alarm uses them.
/// Every release skips the items that it does not know.
const MISSING: u8 = 0;
const BEHIND: u8 = u8::MAX;

/// Maximum number of entries that a healthy member may be behind.
pub(crate) const LAG_MAX: u64 = 10_000;

/// Longest time between two turns of the main loop. After a longer one, the loop counts as blocked.
pub(crate) const TURN_MAX: Millis = Millis(2_000);

/// Number of report intervals after which a report is outdated.
const LATE: u64 = 2;

/// The health report of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Program version.
    pub build: String,
    /// Version of the peer protocol.
    pub protocol: u16,
    /// Time since the process started.
    pub uptime: Millis,
    /// Storage type: `sqlite` or `memory`.
    pub kind: String,
    /// Data directories.
    pub paths: Vec<String>,
    /// Size of the log on disk, in bytes.
    pub log_bytes: u64,
    /// Term of group 0.
    pub term: Term,
    /// Applied index of each group.
    pub applied: Vec<Index>,
    /// Zone label. Empty: no zone is configured.
    pub zone: String,
    /// Wall clock of the sender at the time of the report, in milliseconds since the Unix epoch.
    pub wall: ScheduleTime,
    /// Free space on the disk, in bytes. 0: the member has no data directory, or has not measured it yet.
    pub free_bytes: u64,
    /// Active alarms: kind, text and age.
    pub alarms: Vec<(AlarmKind, String, Millis)>,
    /// Members that responded at an address other than the recorded one, or that announce different properties.
    pub moved: Vec<Member>,
    /// Members without two-way traffic with the sender.
    pub missing: Vec<Missing>,
    /// What the member has measured on its disk.
    pub measured: Measured,
    /// What the member's application tells the others, see [`crate::Handle::report_with`]. At most [`NOTES_BYTES_MAX`]
    /// bytes.
    pub notes: Arc<[u8]>,
}

/// Measurements of a member's disk. Absent: not measured, or reported by an older version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Measured {
    /// Size of all checkpoints and the other files beside the log, in bytes.
    pub checkpoint_bytes: Option<u64>,
    /// Duration within which 99 % of the latest syncs of the log ended, in microseconds.
    pub sync_p99_micros: Option<u64>,
}

/// Maximum size of [`Report::notes`] in bytes.
pub const NOTES_BYTES_MAX: usize = 512 << 10;

/// A member that another member cannot reach, or that cannot reach the other member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// Id of the unreachable member.
    pub id: u64,
    /// Time since the last two-way traffic. Absent: there was none.
    pub heard: Option<Millis>,
    /// Description of the problem with the failing address. Empty: unknown.
    pub why: String,
}

/// The parts of a health report that are not in [`Report`]. Programs construct that type, so it gets no new fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Diagnosis {
    pub(crate) findings: Findings,
    /// The active alarms of [`Alarm::LATER`], with text and age.
    pub(crate) alarms: Vec<(Alarm, String, Millis)>,
    /// The typical duration of the latest syncs of the log.
    pub(crate) sync: Option<Millis>,
    /// Memory in use, in bytes.
    pub(crate) memory: Option<u64>,
    /// See [`replica::Replica::digests`].
    pub(crate) digests: Vec<Digests>,
    /// Absent before version 0.6.
    pub(crate) overdrafts: Option<Overdrafts>,
}

impl Diagnosis {
    pub(crate) fn is_hung(&self) -> bool {
        self.has(Alarm::DiskHung)
    }

    fn has(&self, wanted: Alarm) -> bool {
        self.alarms.iter().any(|(alarm, ..)| *alarm == wanted)
    }
}

/// The parts of a report on which other members base decisions. A change is reported at once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UrgentFields {
    missing: Vec<(u64, String)>,
    behind: Vec<(u64, String)>,
}

impl UrgentFields {
    pub(crate) fn new(missing: &[Missing], behind: &[(u64, String)]) -> UrgentFields {
        let missing = missing.iter().map(|missing| (missing.id, missing.why.clone())).collect();
        UrgentFields { missing, behind: behind.to_vec() }
    }
}

impl Report {
    /// Whether `alarm` is active on the member.
    pub(crate) fn has(&self, alarm: AlarmKind) -> bool {
        self.alarms.iter().any(|(kind, ..)| *kind == alarm)
    }

    /// What the replica needs to know about the member.
    pub(crate) fn vitals(&self, diagnosis: &Diagnosis) -> Vitals {
        // Version 0.4 reports only this measure of its syncs.
        let slowest = self.measured.sync_p99_micros.map(|micros| Millis(micros / 1_000));
        Vitals {
            wall: self.wall,
            sync: diagnosis.sync.or(slowest),
            is_slow: self.has(AlarmKind::SlowStorage),
            is_hung: diagnosis.is_hung(),
            is_full: self.has(AlarmKind::SpaceCritical),
            is_damaged: diagnosis.findings.damage.is_some(),
            is_stalling: diagnosis.has(Alarm::Stalling),
        }
    }

    pub(crate) fn encode(&self, diagnosis: &Diagnosis) -> Vec<u8> {
        let findings = &diagnosis.findings;
        let mut bytes = Vec::new();
        bytes.put_bytes(self.build.as_bytes());
        bytes.put_u16(self.protocol);
        bytes.put_varint(self.uptime.0);
        bytes.put_bytes(self.kind.as_bytes());
        bytes.put_varint(self.paths.len() as u64);
        self.paths.iter().for_each(|path| bytes.put_bytes(path.as_bytes()));
        bytes.put_varint(self.log_bytes);
        bytes.put_varint(self.term.0);
        bytes.put_varint(self.applied.len() as u64);
        self.applied.iter().for_each(|index| bytes.put_varint(index.0));
        bytes.put_bytes(self.zone.as_bytes());
        bytes.put_varint(self.wall.0);
        bytes.put_varint(self.free_bytes);
        let later = diagnosis.alarms.iter().map(|(alarm, text, age)| (*alarm, text, *age));
        let alarms: Vec<_> = Alarm::active(&self.alarms, Some(findings)).chain(later).collect();
        bytes.put_varint((alarms.len() + self.missing.len() + findings.behind.len()) as u64);
        for (alarm, text, since) in alarms {
            bytes.put_u8(alarm.number());
            bytes.put_bytes(text.as_bytes());
            bytes.put_varint(since.0);
        }
        for Missing { id, heard, why } in &self.missing {
            bytes.put_u8(MISSING);
            bytes.put_bytes(format!("{} {why}", Incarnation(*id)).as_bytes());
            // 0: no two-way traffic yet.
            bytes.put_varint(heard.map_or(0, |heard| heard.0 + 1));
        }
        for (id, why) in &findings.behind {
            bytes.put_u8(BEHIND);
            bytes.put_bytes(why.as_bytes());
            bytes.put_varint(*id);
        }
        bytes.put_varint(self.moved.len() as u64);
        self.moved.iter().for_each(|member| member.put(&mut bytes));
        let mut more = Vec::new();
        more.put_option(self.measured.checkpoint_bytes);
        more.put_option(self.measured.sync_p99_micros);
        more.put_bytes(&self.notes[..self.notes.len().min(NOTES_BYTES_MAX)]);
        more.put_option(diagnosis.sync.map(|sync| sync.0));
        more.put_option(diagnosis.memory);
        findings.snapshot_bytes.into_iter().for_each(|needed| more.put_varint(needed));
        bytes.put_bytes(&more);
        bytes.put_varint(diagnosis.digests.len() as u64);
        for digests in &diagnosis.digests {
            bytes.put_varint(digests.len() as u64);
            for (index, digest) in digests {
                bytes.put_varint(index.0);
                bytes.put_u64(*digest);
            }
        }
        for Overdraft { used, margin, unsaved } in diagnosis.overdrafts.iter().flat_map(|of| [of.memory, of.disk]) {
            bytes.put_varint(used);
            bytes.put_varint(margin);
            bytes.put_varint(unsaved);
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<(Report, Diagnosis), Malformed> {
        let mut reader = Reader::new(bytes);
        let build = reader.text()?.to_owned();
        let protocol = reader.u16()?;
        let uptime = Millis(reader.varint()?);
        let kind = reader.text()?.to_owned();
        let paths = (0..count(&mut reader)?).map(|_| reader.text().map(str::to_owned)).collect::<Result<_, _>>()?;
        let log_bytes = reader.varint()?;
        let term = Term(reader.varint()?);
        let applied = (0..count(&mut reader)?).map(|_| reader.varint().map(Index)).collect::<Result<_, _>>()?;
        let zone = reader.text()?.to_owned();
        let wall = ScheduleTime(reader.varint()?);
        let free_bytes = reader.varint()?;
        let mut alarms = Vec::new();
        let mut missing = Vec::new();
        let mut diagnosis = Diagnosis::default();
        let findings = &mut diagnosis.findings;
        for _ in 0..count(&mut reader)? {
            let kind = reader.u8()?;
            let text = reader.text()?.to_owned();
            let since = reader.varint()?;
            if kind == MISSING {
                let (id, why) = text.split_once(' ').ok_or(Malformed)?;
                let id = u64::from_str_radix(id, 16).map_err(|_| Malformed)?;
                missing.push(Missing { id, heard: since.checked_sub(1).map(Millis), why: why.to_owned() });
            }
            if kind == BEHIND {
                findings.behind.push((since, text.clone()));
            }
            for (alarm, found) in [
                (Alarm::Damaged, &mut findings.damage),
                (Alarm::MemoryLow, &mut findings.memory_low),
                (Alarm::MemoryCritical, &mut findings.memory_critical),
            ] {
                if kind == alarm.number() {
                    *found = Some((text.clone(), Millis(since)));
                }
            }
            let later = Alarm::LATER.into_iter().find(|alarm| alarm.number() == kind);
            diagnosis.alarms.extend(later.map(|alarm| (alarm, text.clone(), Millis(since))));
            // Skips alarms of newer versions.
            alarms.extend(AlarmKind::of_number(kind).map(|kind| (kind, text, Millis(since))));
        }
        let moved = (0..count(&mut reader)?).map(|_| Member::read(&mut reader)).collect::<Result<_, _>>()?;
        let mut measured = Measured::default();
        let mut notes = &[][..];
        // Versions before 0.3 end here, and so does 0.4 until it knows the receiver's version.
        if !reader.is_empty() {
            let mut more = Reader::new(reader.bytes()?);
            measured = Measured { checkpoint_bytes: more.option()?, sync_p99_micros: more.option()? };
            notes = more.bytes()?;
            if !more.is_empty() {
                (diagnosis.sync, diagnosis.memory) = (more.option()?.map(Millis), more.option()?);
            }
            diagnosis.findings.snapshot_bytes = (!more.is_empty()).then(|| more.varint()).transpose()?;
        }
        // Versions before 0.6 end here.
        for _ in 0..if reader.is_empty() { 0 } else { count(&mut reader)? } {
            let digests = (0..count(&mut reader)?).map(|_| Ok((Index(reader.varint()?), reader.u64()?)));
            diagnosis.digests.push(digests.collect::<Result<_, Malformed>>()?);
        }
        if !reader.is_empty() {
            let mut next =
                || Ok(Overdraft { used: reader.varint()?, margin: reader.varint()?, unsaved: reader.varint()? });
            diagnosis.overdrafts = Some(Overdrafts { memory: next()?, disk: next()? });
        }
        // Newer versions may append fields.
        let report = Report {
            build,
            protocol,
            uptime,
            kind,
            paths,
            log_bytes,
            term,
            applied,
            zone,
            free_bytes,
            wall,
            alarms,
            moved,
            missing,
            measured,
            notes: notes.into(),
        };
        Ok((report, diagnosis))
    }
}

fn count(reader: &mut Reader<'_>) -> Result<u64, Malformed> {
    reader.varint().and_then(|count| if count <= LIST_MAX { Ok(count) } else { Err(Malformed) })
}

/// Returns [`Findings::behind`] of the member `me`. `progress`: that of the shards that it leads. The loop computes
/// all these values, so they count only while its `last_turn` is recent.
pub(crate) fn behind(
    me: u64,
    stage: &Stage,
    last_turn: Millis,
    shards: &[ShardStatus],
    shards_behind: &BTreeSet<ShardId>,
    followers_behind: &BTreeSet<(u64, ShardId)>,
    progress: &BTreeMap<ShardId, Vec<Progress>>,
) -> Vec<(u64, String)> {
    let mut waiting: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    for shard in shards {
        let needs_snapshot = |member: &&Progress| member.snapshot.is_some() || member.next < shard.consensus.first;
        let others = progress.get(&shard.shard).into_iter().flatten().filter(|member| member.id != me);
        for member in others.filter(needs_snapshot) {
            waiting.entry(member.id).or_default().push(shard.shard.to_string());
        }
    }
    let late: Vec<String> = shards_behind.iter().map(ToString::to_string).collect();
    let own = match stage {
        Stage::Starting(_) | Stage::Unjoined(_) => Some("still starting".into()),
        Stage::Draining | Stage::Stopped => Some("shutting down".into()),
        Stage::Running if last_turn > TURN_MAX => Some("blocked: its main loop does not run".into()),
        Stage::Running => (!late.is_empty()).then(|| format!("not caught up in shard {}", late.join(", "))),
    };
    let mut others: BTreeMap<u64, String> = BTreeMap::new();
    for (id, shard) in followers_behind {
        others.entry(*id).or_insert_with(|| format!("not caught up in shard {shard}"));
    }
    for (id, shards) in waiting {
        others.insert(id, format!("waiting for a snapshot of shard {}", shards.join(", ")));
    }
    own.map(|why| (me, why)).into_iter().chain(others).collect()
}

/// Whether a report of this age is outdated.
pub(crate) fn is_late(age: Millis, interval: Millis) -> bool {
    age.0 > interval.0 * LATE
}

/// Whether the members with a recent report and without a full disk form a quorum.
pub(crate) fn others_suffice(
    configuration: &Configuration,
    reports: &BTreeMap<u64, (Millis, Report)>,
    interval: Millis,
) -> bool {
    let suffices = |(age, report): &(Millis, Report)| !is_late(*age, interval) && !report.has(AlarmKind::SpaceCritical);
    configuration.is_majority(|id| reports.get(&id).is_some_and(suffices))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_read_back_and_are_late_after_two_intervals() {
        let report = Report {
            build: "1.2.3".into(),
            protocol: 1,
            uptime: Millis(5_000),
            kind: "sqlite".into(),
            paths: vec!["/data".into()],
            log_bytes: 1 << 20,
            term: Term(7),
            applied: vec![Index(9), Index(0)],
            zone: "dc2".into(),
            wall: ScheduleTime(1_700_000_000_000),
            free_bytes: 1 << 30,
            alarms: vec![(AlarmKind::SpaceLow, "little".into(), Millis(3))],
            moved: vec![Member { id: 7, name: "b".into(), peer: "elsewhere:7000".into(), url: String::new() }],
            missing: vec![
                Missing { id: 7, heard: None, why: "a cannot reach it at b:7000: Connection refused".into() },
                Missing { id: u64::MAX, heard: Some(Millis(0)), why: String::new() },
            ],
            measured: Measured { checkpoint_bytes: Some(1 << 30), sync_p99_micros: None },
            notes: (*b"workers").into(),
        };
        let findings = Findings {
            snapshot_bytes: Some(9),
            behind: vec![(u64::MAX, "waiting for a snapshot of shard 0".into())],
            damage: Some(("a row is damaged".into(), Millis(4))),
            memory_low: Some(("61 of 100 MiB".into(), Millis(5))),
            memory_critical: Some(("71 of 100 MiB".into(), Millis(6))),
        };
        let alarms = Alarm::LATER.map(|alarm| (alarm, alarm.name().to_owned(), Millis(7))).to_vec();
        let digests = vec![Digests::from([(Index(9), u64::MAX)]), Digests::new()];
        let memory = Overdraft { used: 9, margin: 10, unsaved: 0 };
        let disk = Overdraft { used: 0, margin: 1 << 30, unsaved: 11 };
        let overdrafts = Some(Overdrafts { memory, disk });
        let diagnosis =
            Diagnosis { findings, alarms, sync: Some(Millis(8)), memory: Some(1 << 30), digests, overdrafts };
        let bytes = report.encode(&diagnosis);
        let whole = Ok((report.clone(), diagnosis.clone()));
        assert_eq!(Report::decode(&bytes), whole);
        let later = [bytes.as_slice(), &[1, 2, 3]].concat();
        assert_eq!(Report::decode(&later), whole, "a newer version may append fields");
        let read = (0..bytes.len()).filter_map(|length| Report::decode(&bytes[..length]).ok());
        let diagnosis = Diagnosis { overdrafts: None, ..diagnosis };
        let without_overdrafts = (report.clone(), diagnosis.clone());
        let diagnosis = Diagnosis { digests: Vec::new(), ..diagnosis };
        let without_digests = (report.clone(), diagnosis.clone());
        let findings = Findings { snapshot_bytes: None, ..diagnosis.findings };
        let diagnosis = Diagnosis { findings, sync: None, memory: None, ..diagnosis };
        let older = (Report { measured: Measured::default(), notes: Arc::default(), ..report }, diagnosis);
        assert_eq!(
            read.collect::<Vec<_>>(),
            [older, without_digests, without_overdrafts],
            "only the report of an older version is shorter"
        );
        assert!(!is_late(Millis(10), Millis(5)) && is_late(Millis(11), Millis(5)));
    }
}
