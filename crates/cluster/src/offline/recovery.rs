//! Operations on data directories without a running node: restore from a backup, and recovery after the permanent loss
//! of a quorum. Both begin a new cluster with one voter, a new id and a new incarnation, so that it and the remains of
//! the old cluster refuse each other. The other nodes join it with empty directories.

use std::path::{Path, PathBuf};

use base::log::Entry;
use base::machine::{ShardInfo, StateMachine};
use base::rows::{Changes, Unreadable};
use base::{Incarnation, Index, Position, ScheduleTime, ShardId, Term};
use data_encoding::HEXLOWER;
use replica::forming::{ClusterId, Proposal};
use replica::{Fault, Member, Members, Replay, ReplayError};
use storage::StorageError;
pub use storage::aside::checkpoint_file;
use storage::aside::discard;
use storage::backup::BackupFile;
pub use storage::checkpoint::CheckpointFile;
use storage::checkpoint::{Checkpoint, Meta, SqliteCheckpoint, verify_file};
use storage::disk::RealDisk;
use storage::identity::{DataDir, Identity, interrupted, recorded};
use storage::wal::{Recovered, look};

use crate::backup::Manifest;
use crate::backup::archive::manifest_of;
use crate::backup::consistency::{align_files, describe};
use crate::backup::staging::{damaged, renew};
use crate::offline::salvage::{Mend, Mended, salvage};
use crate::start::identity::{accept, discard_checkpoint, random_incarnation};

/// A new cluster that begins with existing data.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The name of its one node.
    pub node: String,
    /// The node's previous peer address, `host:port`; empty: unknown.
    pub peer: String,
    /// Its id.
    pub cluster: ClusterId,
    /// The incarnation, which is part of the ids of new tasks.
    pub incarnation: Incarnation,
    /// Its groups, with the last entry that each one contains.
    pub groups: Vec<(ShardId, Term, Index)>,
}

/// The result of a recovery.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Recovery {
    /// The new cluster.
    pub cluster: NewCluster,
    /// The copy of the directory's previous contents.
    pub copy: PathBuf,
    /// What was lost, one line each: with damaged rows (see [`Survivor::look_despite_damage`]), or because a shard lags
    /// behind the others.
    pub losses: Vec<String>,
}

/// Restores a backup into an empty directory, as a cluster of one node. `now`: recorded as the creation time of the
/// directory. After a crash, the directory is empty or no node starts with it.
///
/// # Errors
/// The backup is invalid, the directory is not empty or in use, or the disk failed or is full.
pub fn restore<S: StateMachine>(
    backup: &Path,
    directory: &Path,
    node: &str,
    now: ScheduleTime,
) -> Result<(NewCluster, Manifest), StorageError> {
    let file = BackupFile::open(backup)?;
    let manifest = manifest_of(&file)?;
    let directory = DataDir::open(directory)?;
    if let Some(identity) = directory.identity()? {
        let what = format!(
            "it contains the data of node {}; restore into an empty directory, then start the other nodes with empty \
             directories",
            identity.node
        );
        return Err(StorageError::Foreign { directory: directory.path().display().to_string(), what });
    }
    let shards: Vec<ShardId> = manifest.groups.iter().map(|group| ShardId(group.group)).collect();
    if shards.is_empty() || !shards.iter().zip(0..).all(|(shard, number)| shard.0 == number) {
        return Err(file.refused("its shards are not numbered from 0"));
    }
    let extracted = extract(&file, &manifest, directory.path());
    let settled = extracted.and_then(|()| {
        // The manifest says whether the shards fit together.
        align_files::<S>(directory.path(), &shards)?;
        settle::<S>(&directory, node, &shards, now)
    });
    if settled.is_err() && matches!(recorded(directory.path()), Ok(None)) {
        // This empties the directory again. Files that cannot be removed make the next attempt fail with their name.
        shards.iter().for_each(|shard| drop(discard_checkpoint(directory.path(), *shard)));
        drop(discard(&directory.path().join("founding")));
    }
    Ok((settled?, manifest))
}

fn extract(file: &BackupFile, manifest: &Manifest, directory: &Path) -> Result<(), StorageError> {
    for group in &manifest.groups {
        let part = file.part(&group.file).ok_or_else(|| file.refused(format!("{} is missing", group.file)))?;
        let path = checkpoint_file(directory, ShardId(group.group));
        let hash = file.extract(part, &path)?;
        if HEXLOWER.encode(&hash) != group.sha256 {
            return Err(file.refused(format!("{} is damaged: its SHA-256 does not match", group.file)));
        }
        verify_file(&path).map_err(|error| match error {
            StorageError::Damaged { what, .. } => file.refused(format!("{} is damaged: {what}", group.file)),
            other => other,
        })?;
    }
    Ok(())
}

/// Founds a cluster of one node in a directory that contains only its checkpoints.
fn settle<S: StateMachine>(
    directory: &DataDir,
    node: &str,
    shards: &[ShardId],
    now: ScheduleTime,
) -> Result<NewCluster, StorageError> {
    let me = Member { id: random_incarnation().0, name: node.into(), ..Member::default() };
    let alone = Proposal::alone("", me.clone(), shards.len() as u16, random_incarnation());
    let mut groups = Vec::new();
    for shard in shards {
        let Meta { index, term, .. } = renew::<S>(
            &checkpoint_file(directory.path(), *shard),
            &Members::of_voters([me.clone()]),
            alone.incarnation,
        )?;
        groups.push((*shard, term, index));
    }
    accept(Some(directory), &alone)?;
    directory.found(&Identity {
        node: node.into(),
        incarnation: Incarnation(me.id),
        cluster: alone.cluster.0,
        cluster_incarnation: alone.incarnation,
        shards: shards.len() as u16,
        provider: "sqlite".into(),
        created_at: now,
    })?;
    let cluster = alone.cluster;
    let incarnation = alone.incarnation;
    Ok(NewCluster { node: node.into(), peer: String::new(), cluster, incarnation, groups })
}

/// A data directory of a cluster that has lost its quorum. The directory is locked, so that no node starts with it.
pub struct Survivor {
    /// The identity of its node.
    pub identity: Identity,
    /// The state of each group in it.
    pub groups: Vec<SurvivingGroup>,
    directory: DataDir,
    /// Where its data is: the directory itself, or the copy that an interrupted recovery has left.
    data: PathBuf,
    log: Option<Recovered>,
    /// What the log lacks.
    lacks: Option<String>,
    /// Set if a recovery drops damaged rows.
    mend: Option<Mend>,
}

/// The state of a group in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurvivingGroup {
    /// The group.
    pub shard: ShardId,
    /// The latest term that the node knows.
    pub term: Term,
    /// The term of the last entry.
    pub last_term: Term,
    /// The index of that entry.
    pub last: Index,
    /// The last entry that the node knows to be committed.
    pub commit: Index,
    /// The last entry in the checkpoint.
    pub checkpoint: Index,
    /// Why this group cannot be recovered from this directory; `None`: it can.
    pub problem: Option<String>,
}

impl Survivor {
    /// Inspects the data of a stopped node.
    ///
    /// # Errors
    /// It is not a data directory, or a process uses it. Damage of a group is reported in [`SurvivingGroup::problem`].
    pub fn look<S: StateMachine>(path: &Path) -> Result<Survivor, StorageError> {
        Survivor::inspect::<S>(path, None)
    }

    /// Inspects the data of a stopped node like [`Survivor::look`], but accepts damaged rows. A recovery from this
    /// survivor drops them, and calls `mend` for each group.
    ///
    /// # Errors
    /// It is not a data directory, or a process uses it.
    pub fn look_despite_damage<S: StateMachine>(path: &Path, mend: Mend) -> Result<Survivor, StorageError> {
        Survivor::inspect::<S>(path, Some(mend))
    }

    fn inspect<S: StateMachine>(path: &Path, mend: Option<Mend>) -> Result<Survivor, StorageError> {
        let copy = interrupted(path)?;
        let data = copy.clone().unwrap_or_else(|| path.to_owned());
        let Some(identity) = recorded(&data)? else {
            let what = "it is not the data directory of a node".into();
            return Err(StorageError::Foreign { directory: path.display().to_string(), what });
        };
        let directory = DataDir::open(path)?;
        if identity.cluster == 0 {
            let what = "its node has not joined a cluster, and has no data; name the directory of another node".into();
            return Err(StorageError::Foreign { directory: path.display().to_string(), what });
        }
        let log_disk = match copy {
            Some(copy) => RealDisk::new(copy.join("wal")),
            None => directory.log_disk()?,
        };
        let lacks = identity.log_extent(RealDisk::new(&data)).missing(&log_disk)?;
        let mut log = look(&log_disk);
        if lacks.is_some() {
            // Of an incomplete log, only the parts count that continue the checkpoints.
            let mut usable = log.unwrap_or_default();
            let all = usable.clone();
            usable.shards.retain(|shard, _| inspect_group::<S>(&data, *shard, Some(&all), None).problem.is_none());
            log = Ok(usable);
        }
        let problem = log.as_ref().err().map(ToString::to_string);
        let log = log.ok();
        let group = |shard: ShardId| {
            let mut group = inspect_group::<S>(&data, shard, log.as_ref(), problem.clone());
            if group.problem.is_none() && mend.is_none() {
                group.problem = verify_file(&checkpoint_file(&data, shard)).err().map(|error| error.to_string());
            }
            group
        };
        let groups = (0..identity.shards).map(ShardId).map(group).collect();
        Ok(Survivor { identity, groups, directory, data, log, lacks, mend })
    }

    /// A sentence about what the log lacks, if files of it were deleted or shortened.
    pub fn incomplete_log(&self) -> Option<String> {
        let (path, lacks) = (self.path().display(), self.lacks.as_ref()?);
        Some(format!("the log in {path} is incomplete ({lacks}), so it may lack acknowledged operations"))
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }
}

fn inspect_group<S: StateMachine>(
    directory: &Path,
    shard: ShardId,
    log: Option<&Recovered>,
    problem: Option<String>,
) -> SurvivingGroup {
    let own = log.and_then(|log| log.shards.get(&shard));
    let mut group = SurvivingGroup {
        shard,
        term: own.map(|own| own.hard_state.term).unwrap_or_default(),
        last_term: Term::default(),
        last: Index::default(),
        commit: own.map(|own| own.hard_state.commit).unwrap_or_default(),
        checkpoint: Index::default(),
        problem,
    };
    let path = checkpoint_file(directory, shard);
    match CheckpointFile::open(&path, S::schema()).map(|file| file.meta().clone()) {
        Err(error) => group.problem = group.problem.or(Some(error.to_string())),
        Ok(meta) => {
            let rest = own.map(|own| behind(&own.entries, &meta)).unwrap_or_default();
            let last = rest.last().map_or((meta.term, meta.index), |entry| (entry.term, entry.index));
            (group.last_term, group.last) = last;
            group.checkpoint = meta.index;
            group.commit = group.commit.max(meta.index);
            group.term = group.term.max(last.0);
            let begins = rest.first().map_or(meta.index.next(), |entry| entry.index);
            if begins != meta.index.next() {
                let text = format!("entry {} is missing between checkpoint and log", meta.index.next());
                group.problem = group.problem.or(Some(text));
            }
            if group.commit > group.last && group.problem.is_none() {
                let text = format!("its log ends at entry {}, but entry {} was committed", group.last, group.commit);
                group.problem = Some(text);
            }
        }
    }
    group
}

/// The log entries after the checkpoint.
fn behind<'a>(entries: &'a [Entry], meta: &Meta) -> &'a [Entry] {
    let first = entries.partition_point(|entry| entry.index <= meta.index);
    &entries[first..]
}

/// Which directory each group is recovered from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Choice {
    /// The survivor with this index has the latest entry of every group.
    One(usize),
    /// For each group, the index of the survivor that has its latest entry.
    Several(Vec<usize>),
}

/// Chooses the directories with the latest entries: the highest term of the last entry, then the highest index. Of
/// equal directories, the first one in the list wins.
///
/// # Errors
/// The reason, as text, why no choice is possible.
pub fn choose(survivors: &[Survivor]) -> Result<Choice, String> {
    let Some(first) = survivors.first() else { return Err("name at least one data directory".into()) };
    if let Some(other) = survivors.iter().find(|other| other.identity.cluster != first.identity.cluster) {
        return Err(format!(
            "{} and {} belong to different clusters: name directories of one cluster only",
            first.path().display(),
            other.path().display()
        ));
    }
    let mut best = Vec::new();
    for place in 0..usize::from(first.identity.shards) {
        let sound = survivors.iter().enumerate().filter_map(|(number, survivor)| {
            let group = survivor.groups.get(place).filter(|group| group.problem.is_none())?;
            Some(((group.last_term, group.last, std::cmp::Reverse(number)), number))
        });
        match sound.max() {
            Some((_, number)) => best.push(number),
            None => return Err(format!("shard {place} is damaged in every directory; restore a backup instead")),
        }
    }
    let has_all = |number: usize| {
        let group = |place: usize, number: usize| &survivors[number].groups[place];
        let as_good = |place: usize| {
            let own = group(place, number);
            let top = group(place, best[place]);
            own.problem.is_none() && (own.last_term, own.last) == (top.last_term, top.last)
        };
        (0..best.len()).all(as_good)
    };
    Ok(match (0..survivors.len()).find(|number| has_all(*number)) {
        Some(number) => Choice::One(number),
        None => Choice::Several(best),
    })
}

/// Makes the directory of `target` a cluster of one node. `sources`: for each group, the survivor that its data comes
/// from. First copies the directory's contents into a folder inside it. Includes all entries in the logs, committed or
/// not. If this is interrupted, the directory is unchanged or no node starts with it; a second run continues from the
/// copy.
///
/// # Errors
/// A group cannot be read, or the disk failed or is full.
pub fn recover<S: StateMachine>(
    survivors: &[Survivor],
    target: usize,
    sources: &[usize],
    now: ScheduleTime,
) -> Result<(NewCluster, PathBuf), StorageError> {
    let Recovery { cluster, copy, losses } = recover_with_losses::<S>(survivors, target, sources, now)?;
    losses.iter().for_each(|loss| tracing::warn!(event = "recovery.loss", "{loss}"));
    Ok((cluster, copy))
}

/// Like [`recover`], which logs the losses, but returns them.
///
/// # Errors
/// A group cannot be read, or the disk failed or is full.
pub fn recover_with_losses<S: StateMachine>(
    survivors: &[Survivor],
    target: usize,
    sources: &[usize],
    now: ScheduleTime,
) -> Result<Recovery, StorageError> {
    recover_prepared::<S>(survivors, target, sources, now, |_| ())
}

/// Like [`recover_with_losses`], but calls `prepare` before a state machine applies the log, to limit its memory.
///
/// # Errors
/// A group cannot be read, or the disk failed or is full.
pub fn recover_prepared<S: StateMachine>(
    survivors: &[Survivor],
    target: usize,
    sources: &[usize],
    now: ScheduleTime,
    prepare: fn(&mut S),
) -> Result<Recovery, StorageError> {
    let Survivor { identity, directory, data, .. } = &survivors[target];
    let peer = address::<S>(data, identity).unwrap_or_default();
    let copy = if data == directory.path() {
        directory.copy_aside(&format!("before-recovery-{}", now.0))?
    } else {
        data.clone()
    };
    let mut staged = Vec::new();
    let used = survivors.iter().enumerate().filter(|(number, _)| sources.contains(number));
    let mut losses: Vec<String> = used.filter_map(|(_, survivor)| survivor.incomplete_log()).collect();
    for (shard, source) in (0..).map(ShardId).zip(sources) {
        let to = directory.path().join(format!("recovered-{shard}.sqlite"));
        // An earlier attempt may have left this file.
        discard(&to)?;
        losses.extend(stage::<S>(&survivors[*source], shard, &to, prepare)?);
        staged.push((shard, to));
    }
    directory.put_in_place(&copy, &staged)?;
    let shards: Vec<ShardId> = staged.iter().map(|(shard, _)| *shard).collect();
    let lagging = align_files::<S>(directory.path(), &shards)?;
    if !lagging.is_empty() {
        losses.push(format!("{}, so some operations between shards are lost or repeated", describe(&lagging)));
    }
    let cluster = settle::<S>(directory, &identity.node, &shards, now)?;
    directory.settled()?;
    Ok(Recovery { cluster: NewCluster { peer, ..cluster }, copy, losses })
}

/// The node's peer address in its own checkpoint.
fn address<S: StateMachine>(data: &Path, identity: &Identity) -> Option<String> {
    let file = CheckpointFile::open(&checkpoint_file(data, ShardId(0)), S::schema()).ok()?;
    let members = Members::decode(&file.meta().configuration).ok()?;
    members.get(identity.incarnation.0).map(|member| member.peer.clone())
}

/// Copies a group's checkpoint and applies the log entries after it. Returns what was lost with damaged rows.
fn stage<S: StateMachine>(
    from: &Survivor,
    shard: ShardId,
    to: &Path,
    prepare: fn(&mut S),
) -> Result<Vec<String>, StorageError> {
    CheckpointFile::open(&checkpoint_file(&from.data, shard), S::schema())?.copy_to(to)?;
    let Mended { operations, losses, .. } =
        from.mend.map(|mend| salvage::<S>(to, shard, mend)).transpose()?.unwrap_or_default();
    let mut checkpoint = SqliteCheckpoint::open(to, S::schema())?;
    let meta = checkpoint.meta()?.ok_or_else(|| damaged(to, "it contains no committed checkpoint"))?;
    let info = ShardInfo { shard, incarnation: from.identity.cluster_incarnation };
    let restored = S::restore(info, &mut *checkpoint.rows());
    let mut machine = restored.map_err(|Unreadable(what)| damaged(to, &what))?;
    prepare(&mut machine);
    let entries = from.log.as_ref().and_then(|log| log.shards.get(&shard)).map_or(&[][..], |log| &log.entries);
    let rest = behind(entries, &meta);
    if rest.is_empty() && operations.is_empty() {
        return Ok(losses);
    }
    let failed = |error: ReplayError| match error {
        ReplayError::Fault(Fault { index, .. }) => {
            damaged(from.path(), &format!("entry {index} of shard {shard} needs a newer release of codeq"))
        }
        ReplayError::Unreadable(Unreadable(what)) => damaged(to, &what),
        ReplayError::Storage(error) => error,
    };
    let members = Members::decode(&meta.configuration).map_err(|_| damaged(to, "its members cannot be decoded"))?;
    let applied = Position { shard, term: meta.term, index: meta.index };
    let mut replay = Replay { machine, applied, members, reader: checkpoint.reader()? };
    for entry in rest {
        replay.apply(entry).map_err(failed)?;
        // Small entries can change many rows, which stay in memory until they are saved.
        if replay.machine.is_save_overdue() {
            save(&mut replay, &mut checkpoint, &meta)?;
        }
        page(&mut replay).map_err(failed)?;
    }
    replay.correct(&operations).map_err(failed)?;
    save(&mut replay, &mut checkpoint, &meta)?;
    Ok(losses)
}

/// Lets the state machine evict what is saved, and runs the fetches that it begins meanwhile.
fn page<S: StateMachine>(replay: &mut Replay<S>) -> Result<(), ReplayError> {
    while replay.machine.wants_to_page() {
        if let Some(fetch) = replay.machine.page() {
            let (fetched, read) = replay.reader.fetch(fetch);
            read.map_err(ReplayError::Storage)?;
            fetched(&mut replay.machine).map_err(ReplayError::Unreadable)?;
        }
    }
    Ok(())
}

/// Commits the replayed state, with the members of `meta`.
fn save<S: StateMachine>(
    replay: &mut Replay<S>,
    checkpoint: &mut SqliteCheckpoint,
    meta: &Meta,
) -> Result<(), StorageError> {
    let Replay { machine, applied, .. } = replay;
    machine.freeze();
    let mut complete = false;
    while !complete {
        let mut changes = Changes::default();
        complete = machine.collect(ROWS_AT_ONCE, &mut changes);
        checkpoint.write(&changes)?;
    }
    checkpoint.commit(&Meta { index: applied.index, term: applied.term, configuration: meta.configuration.clone() })?;
    drop(machine.saved());
    Ok(())
}

/// Rows written to a checkpoint in one step.
const ROWS_AT_ONCE: usize = 4_096;
