//! Creates, reads and verifies backup files.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::machine::StateMachine;
use base::{Incarnation, Index, ScheduleTime, ShardId};
use data_encoding::HEXLOWER;
use replica::forming::ClusterId;
use replica::{CheckpointHold, NodeControl};
use storage::StorageError;
use storage::backup::{Backup, BackupFile, Content, NewFile, scan};
use storage::checkpoint::{Outgoing, Pinned};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::admin::action::Right;
use crate::backup::consistency::{self, Alignment, Consistency, Part, align};
use crate::checkpoints::damage::Damage;
use crate::checkpoints::on_demand;
use crate::handle::Handle;
use crate::http::manifest::{FORMAT, Manifest, ManifestFile, SavedGroup, Verdict};
use crate::state::State;
use crate::status::Stage;

const MANIFEST: &str = "manifest.json";
const SUMS: &str = "SHA256SUMS";

/// Largest manifest; it is read into memory as a whole.
const MANIFEST_BYTES_MAX: u64 = 64 << 20;

/// Longest time for a member to write its checkpoints.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// How often a backup tries to save a consistent cut.
const CUT_ATTEMPTS: u32 = 5;

/// Pause before another attempt. Shards that were held back catch up in it.
const CUT_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Time after which a request for checkpoints fails, if the node then waits for free space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a backup failed.
#[derive(Debug)]
pub enum NoBackup {
    /// The node is starting or stopping.
    NotRunning,
    /// The node keeps its data in memory.
    InMemory,
    /// Another backup is being made.
    Busy,
    /// The user lacks the permission, with the one that is needed.
    NotAllowed(String),
    /// The disk failed or is full, a checkpoint is damaged, or a shard of this node lags behind the others for seconds.
    Failed(StorageError),
}

/// A new backup. Reading it yields the bytes of the file.
pub struct Taken {
    /// The contents of its `manifest.json`.
    pub manifest: Manifest,
    backup: Backup,
    _permit: OwnedSemaphorePermit,
}

impl Taken {
    /// Bytes left to read.
    pub fn left(&self) -> u64 {
        self.backup.left()
    }

    /// Writes the backup durably to a new file in a directory, under a name that [`crate::backup::kept`] and
    /// [`crate::BackupDirectory`] find. Returns the path and the size in bytes.
    ///
    /// # Errors
    /// The disk failed or is full, or the file does not read back as it was written. No file remains.
    pub fn keep_in(mut self, directory: &Path) -> Result<(PathBuf, u64), StorageError> {
        let path = directory.join(storage::kept::name(self.manifest.created_at_ms, &self.manifest.cluster_id));
        let mut file = NewFile::create(&path)?;
        let failed = |cause| StorageError::Failed { doing: "write", file: path.display().to_string(), cause };
        let bytes = io::copy(&mut self.backup, &mut file).map_err(failed)?;
        // The checksums are those of copies whose rows were verified.
        let written = BackupFile::open(file.partial())?;
        for Verdict { part, problem, .. } in compare_checksums(&written)? {
            if let Some(problem) = problem {
                return Err(written.refused(format!("{part} is damaged: {problem}")));
            }
        }
        file.finish()?;
        Ok((path, bytes))
    }
}

impl Read for Taken {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.backup.read(buffer)
    }
}

impl<S: StateMachine> Handle<S> {
    /// Writes a checkpoint of every group now. Returns the index of each checkpoint, which includes everything applied
    /// before the call.
    ///
    /// # Errors
    /// The node is starting or stopping.
    pub async fn checkpoint(&self) -> Result<BTreeMap<ShardId, Index>, NoBackup> {
        if self.stage() != Stage::Running {
            return Err(NoBackup::NotRunning);
        }
        let (done, saved) = oneshot::channel();
        self.state.inbox.control(NodeControl::Save(Box::new(|indexes| drop(done.send(indexes)))));
        self.until_saved(saved).await
    }

    /// Waits for requested checkpoints, unless they wait for free space.
    async fn until_saved<T>(&self, mut saved: oneshot::Receiver<T>) -> Result<T, NoBackup> {
        loop {
            match tokio::time::timeout(SPACE_CHECK_INTERVAL, &mut saved).await {
                Ok(saved) => return saved.map_err(|_| NoBackup::NotRunning),
                Err(_) if self.state.health.is_waiting_for_space() => {
                    let cause = io::Error::new(io::ErrorKind::StorageFull, "the disk is full; make room and retry");
                    return Err(NoBackup::Failed(StorageError::Failed {
                        doing: "write",
                        file: "a checkpoint".into(),
                        cause,
                    }));
                }
                Err(_) => {}
            }
        }
    }

    /// Makes every member write its checkpoints after it has applied the entries up to `first`. Returns the indexes of
    /// the checkpoints for each member name; `None`: the member cannot be reached or did not catch up in time.
    ///
    /// # Errors
    /// This node is starting or stopping, or the user lacks the permission.
    pub async fn checkpoint_all(
        &self,
        first: &BTreeMap<ShardId, Index>,
    ) -> Result<Vec<(String, Option<BTreeMap<ShardId, Index>>)>, NoBackup> {
        self.actor.check(Right::Operate).map_err(|refused| NoBackup::NotAllowed(refused.to_string()))?;
        let others = self.state.peers.links.all();
        let asked: Vec<_> = others.iter().map(|link| (link.id, on_demand::ask(link, &self.actor, first))).collect();
        let mut answers = vec![(self.identity().node.clone(), Some(self.checkpoint().await?))];
        for (id, saved) in asked {
            let Some(member) = self.member(id) else { continue };
            let saved = match saved {
                Some(saved) => {
                    let body = tokio::time::timeout(ANSWER_MAX, saved).await.ok().and_then(Result::ok);
                    body.and_then(|body| on_demand::read(&body).ok())
                }
                None => None,
            };
            answers.push((member.name, saved));
        }
        answers.sort();
        Ok(answers)
    }

    /// Creates a backup of everything that this node has applied, from a new checkpoint. `local`: marks the backup as
    /// possibly older than the other members' data, and accepts shards that do not fit together, see [`consistency()`].
    /// Needs a tokio runtime.
    ///
    /// # Errors
    /// No backup was made; the variant says why.
    pub async fn backup(&self, local: bool) -> Result<Taken, NoBackup> {
        let cluster = self.cluster().ok_or(NoBackup::NotRunning)?;
        if self.identity().provider != "sqlite" {
            return Err(NoBackup::InMemory);
        }
        let permit = self.state.backups.backup_permits.clone().try_acquire_owned().map_err(|_| NoBackup::Busy)?;
        let mut cut = self.save_cut().await?;
        for _ in 1..CUT_ATTEMPTS {
            if cut.alignment.lagging.is_empty() {
                break;
            }
            drop(cut);
            tokio::time::sleep(CUT_RETRY_DELAY).await;
            cut = self.save_cut().await?;
        }
        if !cut.alignment.lagging.is_empty() {
            let why = consistency::describe(&cut.alignment.lagging);
            if !local {
                let text = format!("{why} on this node; retry, or make the backup on another node");
                let cause = io::Error::new(io::ErrorKind::TimedOut, text);
                return Err(NoBackup::Failed(StorageError::Failed { doing: "make", file: "a backup".into(), cause }));
            }
            tracing::warn!(event = "backup.inconsistent", "the local backup is inconsistent: {why}");
        }
        let state = self.state.clone();
        let origin = Origin {
            cluster: cluster.id,
            incarnation: cluster.incarnation,
            node: self.identity().node.clone(),
            local,
            made_at: self.state.time(),
        };
        let taken = tokio::task::spawn_blocking(move || take(cut, &state.checkpoints.damage, &origin));
        let (manifest, backup) = taken.await.map_err(|_| NoBackup::NotRunning)?.map_err(NoBackup::Failed)?;
        Ok(Taken { manifest, backup, _permit: permit })
    }

    /// Writes checkpoints that fit together if the node finds such states in time, and opens them.
    async fn save_cut(&self) -> Result<SavedCut, NoBackup> {
        if self.stage() != Stage::Running {
            return Err(NoBackup::NotRunning);
        }
        let (done, saved) = oneshot::channel();
        self.state.inbox.control(NodeControl::Cut(Box::new(|hold| drop(done.send(hold)))));
        let hold = self.until_saved(saved).await?;
        let state = self.state.clone();
        let opened = tokio::task::spawn_blocking(move || SavedCut::open(&state, hold));
        opened.await.map_err(|_| NoBackup::NotRunning)?.map_err(NoBackup::Failed)
    }
}

/// The checkpoints for a backup.
struct SavedCut {
    checkpoints: BTreeMap<ShardId, Box<dyn Pinned>>,
    alignment: Alignment,
}

impl SavedCut {
    fn open<S: StateMachine>(state: &State<S>, hold: CheckpointHold) -> Result<SavedCut, StorageError> {
        let mut checkpoints = BTreeMap::new();
        for (shard, snapshots) in state.checkpoints.snapshots().iter() {
            checkpoints.insert(*shard, state.checkpoints.damage.unless_damaged(*shard, || snapshots.pin())?);
        }
        drop(hold);
        let parts = checkpoints.iter_mut().map(|(shard, pinned)| {
            (*shard, Part { path: pinned.path().into(), meta: pinned.meta().clone(), rows: &mut **pinned })
        });
        let alignment = align::<S>(parts.collect()).inspect_err(|error| {
            state.checkpoints.damage.note(error);
        })?;
        Ok(SavedCut { checkpoints, alignment })
    }
}

/// The origin of a backup.
struct Origin {
    cluster: ClusterId,
    incarnation: Incarnation,
    node: String,
    local: bool,
    made_at: ScheduleTime,
}

fn take(cut: SavedCut, damage: &Damage, origin: &Origin) -> Result<(Manifest, Backup), StorageError> {
    let SavedCut { checkpoints, alignment } = cut;
    let mut copies = BTreeMap::new();
    for (shard, pinned) in checkpoints {
        copies.insert(shard, damage.unless_damaged(shard, || pinned.copy(&alignment.changes[&shard]))?);
    }
    let groups: Vec<SavedGroup> =
        copies.iter().map(|(shard, copy)| describe(*shard, copy)).collect::<Result<_, StorageError>>()?;
    let manifest = Manifest {
        format: FORMAT,
        build: env!("CARGO_PKG_VERSION").into(),
        cluster_id: format!("{:032x}", origin.cluster.0),
        cluster_incarnation: origin.incarnation.to_string(),
        node: origin.node.clone(),
        local: origin.local,
        created_at_ms: origin.made_at.0,
        groups,
    };
    let text = ManifestFile { manifest: manifest.clone(), consistent: Some(alignment.lagging.is_empty()) }.encode();
    let mut sums = format!("{}  {MANIFEST}\n", sha256(&text));
    manifest.groups.iter().for_each(|group| sums.push_str(&format!("{}  {}\n", group.sha256, group.file)));
    let mut parts = vec![(MANIFEST.to_owned(), Content::Text(text))];
    parts.extend(copies.into_iter().map(|(shard, copy)| (part_name(shard), Content::Copy(copy))));
    parts.push((SUMS.to_owned(), Content::Text(sums.into_bytes())));
    let backup = Backup::new(parts, origin.made_at.0 / 1000)?;
    Ok((manifest, backup))
}

fn part_name(shard: ShardId) -> String {
    format!("shard-{shard}.sqlite")
}

fn describe(shard: ShardId, copy: &Outgoing) -> Result<SavedGroup, StorageError> {
    let snapshot = copy.snapshot();
    let counts = copy.counts()?;
    let counts = counts.into_iter().map(|counted| {
        let of = counted.of.into_iter().map(|(name, value)| (name, value.into()));
        of.chain([("tasks".to_owned(), counted.number.into())]).collect()
    });
    Ok(SavedGroup {
        group: shard.0,
        term: snapshot.meta.term.0,
        index: snapshot.meta.index.0,
        file: part_name(shard),
        bytes: snapshot.length,
        sha256: HEXLOWER.encode(&snapshot.sha256),
        counts: counts.collect(),
    })
}

/// Reads the manifest of a backup file.
///
/// # Errors
/// The file cannot be read, is not a backup, or has a damaged manifest.
pub fn inspect(path: &Path) -> Result<Manifest, StorageError> {
    manifest_of(&BackupFile::open(path)?)
}

/// Reads from the manifest of a backup file whether its shards fit together.
///
/// # Errors
/// The file cannot be read, is not a backup, or has a damaged manifest.
pub fn consistency(path: &Path) -> Result<Consistency, StorageError> {
    Ok(consistency_of(&read_manifest(&BackupFile::open(path)?)?))
}

fn consistency_of(ManifestFile { manifest, consistent }: &ManifestFile) -> Consistency {
    // Shards send messages since 0.3.
    let has_no_messages = ["0.1.", "0.2."].iter().any(|release| manifest.build.starts_with(release));
    match consistent {
        Some(true) => Consistency::Consistent,
        Some(false) => Consistency::Inconsistent,
        None if has_no_messages => Consistency::Consistent,
        None => Consistency::Unknown,
    }
}

pub(crate) fn manifest_of(file: &BackupFile) -> Result<Manifest, StorageError> {
    Ok(read_manifest(file)?.manifest)
}

fn read_manifest(file: &BackupFile) -> Result<ManifestFile, StorageError> {
    let Some(part) = file.part(MANIFEST) else {
        let why = file.broken().map(|why| format!(": {why}")).unwrap_or_default();
        return Err(file.refused(format!("it has no {MANIFEST}{why}")));
    };
    let text = file.text(part, MANIFEST_BYTES_MAX)?;
    let contents = ManifestFile::decode(&text).map_err(|why| file.refused(format!("{MANIFEST} is damaged: {why}")))?;
    let found = contents.manifest.format;
    if found > FORMAT {
        return Err(file.refused(format!("its format is {found}; this release of codeq reads formats up to {FORMAT}")));
    }
    let sums = sums_of(file)?;
    if sums.get(MANIFEST) != Some(&sha256(&text)) {
        return Err(file.refused(format!("{MANIFEST} is damaged: its checksum differs from the one in {SUMS}")));
    }
    Ok(contents)
}

fn sums_of(file: &BackupFile) -> Result<BTreeMap<String, String>, StorageError> {
    let Some(part) = file.part(SUMS) else {
        let why = file.broken().map(|why| format!(": {why}")).unwrap_or_default();
        return Err(file.refused(format!("it has no {SUMS}{why}")));
    };
    let text = file.text(part, MANIFEST_BYTES_MAX)?;
    let text = String::from_utf8(text).map_err(|_| file.refused(format!("{SUMS} is damaged: it is not UTF-8 text")))?;
    let line = |line: &str| line.split_once("  ").map(|(sum, name)| (name.to_owned(), sum.to_owned()));
    let lines: Option<BTreeMap<String, String>> = text.lines().map(line).collect();
    lines.ok_or_else(|| file.refused(format!("{SUMS} is damaged: it is not a list of checksums")))
}

/// Verifies a backup file: the checksum of every part, and the pages, indexes and rows of every checkpoint. Needs space
/// for a copy of the largest checkpoint, beside the file or in the temporary directory.
///
/// # Errors
/// The file cannot be read at all, or there is no space for the copy.
pub fn verify(path: &Path) -> Result<Vec<Verdict>, StorageError> {
    let file = BackupFile::open(path)?;
    let mut verdicts = compare_checksums(&file)?;
    // Earlier releases made backups of damaged checkpoints, with valid checksums.
    for verdict in verdicts.iter_mut().filter(|verdict| verdict.problem.is_none()) {
        if let Some(part) = file.part(&verdict.part).filter(|part| part.name.ends_with(".sqlite")) {
            verdict.problem = file.find_damage(part)?;
        }
    }
    Ok(verdicts)
}

/// Verifies the checksums of a backup that can be read only once. Needs no space, and does not check the rows.
///
/// # Errors
/// The stream fails, or a part is missing or damaged.
pub fn verify_stream(stream: impl Read) -> io::Result<(Manifest, Consistency)> {
    let parts = scan(stream, |name| if [MANIFEST, SUMS].contains(&name) { MANIFEST_BYTES_MAX } else { 0 })?;
    let part = |name: &str| parts.get(name).ok_or_else(|| io::Error::other(format!("{name} is missing")));
    let sums = String::from_utf8_lossy(&part(SUMS)?.head);
    let verified = |name: &str| {
        let found = part(name)?;
        let is_listed = sums.lines().any(|line| line == format!("{}  {name}", HEXLOWER.encode(&found.sha256)));
        is_listed.then_some(found).ok_or_else(|| io::Error::other(format!("{name} differs from its checksum")))
    };
    let contents = ManifestFile::decode(&verified(MANIFEST)?.head).map_err(io::Error::other)?;
    contents.manifest.groups.iter().try_for_each(|group| verified(&group.file).map(drop))?;
    let consistency = consistency_of(&contents);
    Ok((contents.manifest, consistency))
}

/// Compares every part of a backup file with its checksum. The checksum of a group is in the manifest and in
/// `SHA256SUMS`, so that a damaged list can be distinguished from a damaged group.
fn compare_checksums(file: &BackupFile) -> Result<Vec<Verdict>, StorageError> {
    let (sums, mut list_problem) = match sums_of(file) {
        Ok(sums) => (sums, None),
        Err(error) => (BTreeMap::new(), Some(error.to_string())),
    };
    let manifest = file.part(MANIFEST).and_then(|part| file.text(part, MANIFEST_BYTES_MAX).ok());
    let manifest: Option<Manifest> = manifest.and_then(|text| Some(ManifestFile::decode(&text).ok()?.manifest));
    let in_manifest: BTreeMap<&str, &str> =
        manifest.iter().flat_map(|all| &all.groups).map(|group| (group.file.as_str(), group.sha256.as_str())).collect();
    let mut verdicts = Vec::new();
    for part in file.parts().iter().filter(|part| part.name != SUMS) {
        let found = HEXLOWER.encode(&file.sha256(part)?);
        let listed = sums.get(&part.name).map(String::as_str);
        let fits = |sum: Option<&str>| sum == Some(found.as_str());
        let problem = match in_manifest.get(part.name.as_str()).copied() {
            in_manifest if fits(in_manifest) && !fits(listed) => {
                list_problem =
                    list_problem.or(Some(format!("its checksum of {} differs from the one in {MANIFEST}", part.name)));
                None
            }
            _ if fits(listed) => None,
            None if listed.is_none() => Some(format!("{SUMS} does not list it")),
            _ => Some(format!("its checksum differs from the one in {SUMS}")),
        };
        verdicts.push(Verdict { part: part.name.clone(), bytes: part.length, problem });
    }
    let named = sums.keys().map(String::as_str).chain(in_manifest.keys().copied());
    let missing: std::collections::BTreeSet<&str> = named.filter(|name| file.part(name).is_none()).collect();
    let verdict = |name: &str| Verdict { part: name.into(), bytes: 0, problem: Some("it is missing".into()) };
    verdicts.extend(missing.into_iter().map(verdict));
    let bytes = file.part(SUMS).map_or(0, |part| part.length);
    verdicts.push(Verdict { part: SUMS.into(), bytes, problem: list_problem });
    if let Some(why) = file.broken() {
        verdicts.push(Verdict { part: "the tar file".into(), bytes: 0, problem: Some(why.into()) });
    }
    // Valid checksums do not prove that the manifest is valid: another program may have written the file.
    if verdicts.iter().all(|verdict| verdict.problem.is_none())
        && let Err(error) = manifest_of(file)
    {
        verdicts[0].problem = Some(error.to_string());
    }
    Ok(verdicts)
}

fn sha256(bytes: &[u8]) -> String {
    use sha2::Digest;
    HEXLOWER.encode(&sha2::Sha256::digest(bytes))
}
