//! Health reports. Every member sends its state to every other member over the peer connection: at an interval, when a
//! connection opens, and when an [`UrgentFields`] part changes. Each node can therefore show the state of all members.
//! Health reports do not enter the Raft log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::{Incarnation, Index, Millis, ScheduleTime, ShardId, Term};
use replica::disputes::{Record, Testimony};
use replica::triage::Vitals;
use replica::{Configuration, Member, Progress, ShardStatus};

use crate::health::alarms::AlarmKind;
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
#[non_exhaustive]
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
    /// Members that are behind, each with the reason: the sender itself, and those that lag in a shard that it leads,
    /// or need a snapshot of it.
    pub(crate) behind: Vec<(u64, String)>,
    /// The disk space that the last offered snapshot needs, in bytes, if the sender lacked it.
    pub(crate) refused_snapshot: Option<u64>,
    /// The typical duration of the latest syncs of the log.
    pub(crate) sync: Option<Millis>,
    /// Memory in use, in bytes.
    pub(crate) memory: Option<u64>,
    /// See [`replica::Replica::testimonies`].
    pub(crate) testimonies: Vec<Testimony>,
    pub(crate) overdrafts: Overdrafts,
    /// The rest of the time for which the sender avoids leading, because it has stepped down.
    pub(crate) hold: Millis,
}

/// Measurements of a member's disk. Absent: not measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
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
    pub(crate) fn vitals(&self) -> Vitals {
        Vitals {
            wall: self.wall,
            sync: self.sync,
            is_slow: self.has(AlarmKind::SlowStorage),
            is_hung: self.has(AlarmKind::DiskHung),
            is_full: self.has(AlarmKind::SpaceCritical),
            is_damaged: self.has(AlarmKind::Damaged),
            is_stalling: self.has(AlarmKind::Stalling),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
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
        bytes.put_varint((self.alarms.len() + self.missing.len() + self.behind.len()) as u64);
        for (kind, text, since) in &self.alarms {
            bytes.put_u8(*kind as u8);
            bytes.put_bytes(text.as_bytes());
            bytes.put_varint(since.0);
        }
        for Missing { id, heard, why } in &self.missing {
            bytes.put_u8(MISSING);
            bytes.put_bytes(format!("{} {why}", Incarnation(*id)).as_bytes());
            // 0: no two-way traffic yet.
            bytes.put_varint(heard.map_or(0, |heard| heard.0 + 1));
        }
        for (id, why) in &self.behind {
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
        more.put_option(self.sync.map(|sync| sync.0));
        more.put_option(self.memory);
        self.refused_snapshot.into_iter().for_each(|needed| more.put_varint(needed));
        bytes.put_bytes(&more);
        bytes.put_varint(self.testimonies.len() as u64);
        for Testimony { digests, .. } in &self.testimonies {
            bytes.put_varint(digests.len() as u64);
            for (index, digest) in digests {
                bytes.put_varint(index.0);
                bytes.put_u64(*digest);
            }
        }
        for Overdraft { used, margin, unsaved } in [self.overdrafts.memory, self.overdrafts.disk] {
            bytes.put_varint(used);
            bytes.put_varint(margin);
            bytes.put_varint(unsaved);
        }
        for Testimony { record, is_damaged, .. } in &self.testimonies {
            bytes.put_u8(u8::from(*is_damaged));
            bytes.put_bytes(&record.encode());
        }
        bytes.put_varint(self.hold.0);
        bytes
    }

    /// Returns the program version in an encoded report. Every release begins its report with it, including those whose
    /// remaining fields [`Report::decode`] refuses.
    pub(crate) fn build_of(bytes: &[u8]) -> Result<String, Malformed> {
        Reader::new(bytes).text().map(str::to_owned)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Report, Malformed> {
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
        let mut behind = Vec::new();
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
                behind.push((since, text.clone()));
            }
            // Skips alarms of newer versions.
            alarms.extend(AlarmKind::of_number(kind).map(|kind| (kind, text, Millis(since))));
        }
        let moved = (0..count(&mut reader)?).map(|_| Member::read(&mut reader)).collect::<Result<_, _>>()?;
        let mut more = Reader::new(reader.bytes()?);
        let measured = Measured { checkpoint_bytes: more.option()?, sync_p99_micros: more.option()? };
        let notes = more.bytes()?;
        let (sync, memory) = (more.option()?.map(Millis), more.option()?);
        let refused_snapshot = (!more.is_empty()).then(|| more.varint()).transpose()?;
        // A report of 0.6 does not say which shard is damaged.
        let is_damaged = alarms.iter().any(|(kind, ..)| *kind == AlarmKind::Damaged);
        let mut testimonies = Vec::new();
        for _ in 0..count(&mut reader)? {
            let of_shard = (0..count(&mut reader)?).map(|_| Ok((Index(reader.varint()?), reader.u64()?)));
            let digests = of_shard.collect::<Result<_, Malformed>>()?;
            testimonies.push(Testimony { digests, record: Record::default(), is_damaged });
        }
        let mut next = || Ok(Overdraft { used: reader.varint()?, margin: reader.varint()?, unsaved: reader.varint()? });
        let overdrafts = Overdrafts { memory: next()?, disk: next()? };
        let mut hold = Millis(0);
        if !reader.is_empty() {
            for testimony in &mut testimonies {
                (testimony.is_damaged, testimony.record) = (reader.u8()? != 0, Record::decode(reader.bytes()?)?);
            }
            hold = Millis(reader.varint()?);
        }
        // Newer versions may append fields.
        Ok(Report {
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
            behind,
            refused_snapshot,
            sync,
            memory,
            testimonies,
            overdrafts,
            hold,
        })
    }
}

fn count(reader: &mut Reader<'_>) -> Result<u64, Malformed> {
    reader.varint().and_then(|count| if count <= LIST_MAX { Ok(count) } else { Err(Malformed) })
}

/// Returns [`Report::behind`] of the member `me`. `progress`: that of the shards that it leads. The loop computes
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
            alarms: AlarmKind::ALL.iter().map(|kind| (*kind, kind.name().into(), Millis(3))).collect(),
            moved: vec![Member { id: 7, name: "b".into(), peer: "elsewhere:7000".into(), url: String::new() }],
            missing: vec![
                Missing { id: 7, heard: None, why: "a cannot reach it at b:7000: Connection refused".into() },
                Missing { id: u64::MAX, heard: Some(Millis(0)), why: String::new() },
            ],
            measured: Measured { checkpoint_bytes: Some(1 << 30), sync_p99_micros: None },
            notes: (*b"workers").into(),
            behind: vec![(u64::MAX, "waiting for a snapshot of shard 0".into())],
            refused_snapshot: Some(9),
            sync: Some(Millis(8)),
            memory: Some(1 << 30),
            testimonies: vec![
                Testimony { digests: [(Index(9), u64::MAX)].into(), record: Record::lost(), is_damaged: true },
                Testimony::default(),
            ],
            overdrafts: Overdrafts {
                memory: Overdraft { used: 9, margin: 10, unsaved: 0 },
                disk: Overdraft { used: 0, margin: 1 << 30, unsaved: 11 },
            },
            hold: Millis(12),
        };
        let bytes = report.encode();
        assert_eq!(Report::decode(&bytes).as_ref(), Ok(&report));
        let later = [bytes.as_slice(), &[1, 2, 3]].concat();
        assert_eq!(Report::decode(&later).as_ref(), Ok(&report), "a newer version may append fields");
        let shorter: Vec<_> = (0..bytes.len()).filter_map(|length| Report::decode(&bytes[..length]).ok()).collect();
        let mut released = Report { hold: Millis(0), ..report };
        for testimony in &mut released.testimonies {
            (testimony.record, testimony.is_damaged) = (Record::default(), true);
        }
        assert_eq!(shorter, [released], "a report of 0.6 ends before the records");
        assert_eq!(Report::build_of(&bytes[..6]).as_deref(), Ok("1.2.3"));
        assert!(!is_late(Millis(10), Millis(5)) && is_late(Millis(11), Millis(5)));
    }
}
