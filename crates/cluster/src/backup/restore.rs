//! Restores a backup into a running cluster. Every voter stages its parts next to its data and checks them. Then an
//! entry in each group's log replaces the group's data with them. See [`replica::restores`] for the rules.
//!
//! The node that received the backup runs the restore: it asks the leader to begin, sends the parts to the other
//! members, and asks the leader to commit or abort. Meanwhile it reports to the leader at regular intervals; without
//! these reports the leader aborts. After a crash of any node at any point, every group is therefore either unchanged
//! or restored.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::Position;
use base::machine::StateMachine;
use replica::leadership::RECORDS;
use replica::{RestoreId, RestoreStep, Restores};
use storage::StorageError;
use storage::backup::{BackupFile, NewFile};
use storage::staging::upload;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

use crate::admin::action::{Action, Done, Refused};
use crate::admin::execute::propose_restore;
use crate::backup::transfer;
use crate::backup::{Consistency, Manifest, consistency, inspect, verify};
use crate::driver::inbox::Control;
use crate::handle::Handle;
use crate::start::identity::random_incarnation;
use crate::status::{NodeStatus, Stage};

/// Interval of the reports to the leader.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Longest time for a decision to reach this node, and for all groups to follow it.
const DECISION_MAX: Duration = Duration::from_secs(60);

/// Why a restore failed.
#[derive(Debug)]
pub enum NotRestored {
    /// The node is starting or stopping.
    NotRunning,
    /// The node keeps its data in memory.
    InMemory,
    /// Another restore is in progress.
    Busy,
    /// The backup is invalid or does not fit this cluster, with the reason. Nothing has changed.
    BadBackup(String),
    /// A member could not stage its part, with the reason. Nothing has changed.
    Refused(String),
    /// There is no leader. Nothing has changed.
    NoLeader,
    /// The outcome is unknown.
    Unknown,
    /// The disk failed or is full. Nothing has changed.
    Failed(StorageError),
}

impl From<Refused> for NotRestored {
    fn from(refused: Refused) -> NotRestored {
        match refused {
            Refused::NoLeader => NotRestored::NoLeader,
            Refused::Busy => NotRestored::Busy,
            Refused::Unknown => NotRestored::Unknown,
            other => NotRestored::Refused(other.to_string()),
        }
    }
}

/// An incoming backup file.
pub struct Upload<'a> {
    file: NewFile,
    _permit: SemaphorePermit<'a>,
}

impl std::io::Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.file.flush()
    }
}

fn of_group_0(status: &NodeStatus) -> Restores {
    status.restores.get(&RECORDS).copied().unwrap_or_default()
}

impl<S: StateMachine> Handle<S> {
    /// Creates the file for a backup that is to be restored into this cluster.
    ///
    /// # Errors
    /// The node does not run, keeps its data in memory, or restores another backup; or the disk failed.
    pub fn upload(&self) -> Result<Upload<'_>, NotRestored> {
        if self.stage() != Stage::Running {
            return Err(NotRestored::NotRunning);
        }
        let staging = &self.state.backups.staging;
        let directory = staging.directory.as_deref().ok_or(NotRestored::InMemory)?;
        let permit = self.state.backups.restore_permits.try_acquire().map_err(|_| NotRestored::Busy)?;
        let file = NewFile::create(&upload(directory)).map_err(NotRestored::Failed)?;
        Ok(Upload { file, _permit: permit })
    }

    /// Replaces all data of this cluster with a backup. Operations are refused meanwhile. Task ids stay the same;
    /// leases are lost. Every voter must be reachable. When this returns, a majority of every group and this node have
    /// the restored data. Needs a tokio runtime.
    ///
    /// # Errors
    /// The backup was not restored, except for [`NotRestored::Unknown`], where the outcome is unknown.
    pub async fn restore(&self, upload: Upload<'_>) -> Result<Manifest, NotRestored> {
        let path = upload.file.partial().to_owned();
        let manifest = self.validate_backup(&path).await?;
        self.check_voters()?;
        let incarnation = random_incarnation();
        let begun = self.step(RestoreStep::Begin(incarnation)).await?.index;
        let id = RestoreId { begun, incarnation };
        tracing::info!(
            target: "raft",
            event = "admin.action",
            action = "restore",
            ok = true,
            "restore started; operations are refused until the restore is committed or aborted"
        );
        let staged = tokio::select! {
            staged = self.stage_everywhere(id, &path, &manifest) => staged,
            never = self.report_progress(id) => match never {},
        };
        let step = if staged.is_ok() { RestoreStep::Commit(id) } else { RestoreStep::Abort(id) };
        let decided = self.decide(step, id).await;
        staged?;
        if !decided? {
            return Err(NotRestored::Refused(
                "the leader aborted the restore because this node did not reach it for too long".into(),
            ));
        }
        let mut status = self.state.published.status.subscribe();
        let followed = status.wait_for(|status| status.restores.values().all(|own| own.done == Some(id)));
        // The restore is committed; groups that have not followed yet will do so.
        timeout(DECISION_MAX, followed).await.map_err(|_| NotRestored::Unknown)?.map_err(|_| NotRestored::Unknown)?;
        Ok(manifest)
    }

    async fn validate_backup(&self, path: &Path) -> Result<Manifest, NotRestored> {
        let path = path.to_owned();
        let looked = tokio::task::spawn_blocking(move || {
            let verdicts = verify(&path)?;
            let bad = verdicts.into_iter().find_map(|verdict| Some(format!("{}: {}", verdict.part, verdict.problem?)));
            if let Some(bad) = bad {
                return Ok(Err(bad));
            }
            if consistency(&path)? != Consistency::Consistent {
                tracing::warn!(
                    event = "backup.inconsistent",
                    "the backup is not known to be consistent; a restore can lose or repeat operations between shards"
                );
            }
            inspect(&path).map(Ok)
        });
        let looked = looked.await.map_err(|_| NotRestored::NotRunning)?;
        let manifest = match looked {
            Ok(Ok(manifest)) => manifest,
            Ok(Err(bad)) => return Err(NotRestored::BadBackup(format!("the backup is damaged: {bad}"))),
            Err(StorageError::BadBackup { what, .. }) => return Err(NotRestored::BadBackup(what)),
            Err(error) => return Err(NotRestored::Failed(error)),
        };
        let shards = self.identity().shards;
        let groups: Vec<u16> = manifest.groups.iter().map(|group| group.group).collect();
        if !groups.iter().copied().eq(0..shards) {
            let text = format!(
                "the backup has {} shards, but this cluster has {shards}; restore it into a cluster with as many, and \
                 move its tasks with an export",
                groups.len()
            );
            return Err(NotRestored::BadBackup(text));
        }
        Ok(manifest)
    }

    /// The ids of the voters of all groups.
    fn voters(&self) -> BTreeSet<u64> {
        self.status().voters.into_values().flatten().collect()
    }

    fn check_voters(&self) -> Result<(), NotRestored> {
        let is_up = self.state.peers.is_up();
        match self.voters().into_iter().find(|id| *id != self.id() && !is_up(*id)) {
            None => Ok(()),
            Some(id) => {
                let name = self.state.membership.name(id);
                Err(NotRestored::Refused(format!("{name} cannot be reached; a restore needs every voter")))
            }
        }
    }

    async fn step(&self, step: RestoreStep) -> Result<Position, Refused> {
        if self.state.is_alone {
            return propose_restore(&self.state, step).await;
        }
        let Done { position, .. } = self.act(Action::Restore(step)).await?;
        position.ok_or(Refused::Unknown)
    }

    /// Reports to the leader at regular intervals that this node still runs the restore.
    async fn report_progress(&self, id: RestoreId) -> std::convert::Infallible {
        loop {
            match self.state.is_alone {
                true => self.state.inbox.control(Control::StillRestoring(id)),
                // If a report is lost, the next one follows.
                false => drop(self.act(Action::StillRestoring(id)).await),
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    /// Writes a decision to the log. Returns whether the backup was restored; an earlier abort is not an error.
    async fn decide(&self, step: RestoreStep, id: RestoreId) -> Result<bool, NotRestored> {
        let mut status = self.state.published.status.subscribe();
        let decided = async {
            loop {
                // The request may fail or be lost. Repeating it has no further effect.
                let _ = self.step(step).await;
                let is_so = |status: &NodeStatus| of_group_0(status).last == Some(id) && !of_group_0(status).pending;
                if let Ok(Ok(status)) = timeout(REPORT_INTERVAL, status.wait_for(is_so)).await {
                    return of_group_0(&status).done == Some(id);
                }
            }
        };
        timeout(DECISION_MAX, decided).await.map_err(|_| NotRestored::Unknown)
    }

    /// Makes every member stage its parts. A failure of a learner is ignored: it receives a snapshot later.
    async fn stage_everywhere(&self, id: RestoreId, path: &Path, manifest: &Manifest) -> Result<(), NotRestored> {
        let mut status = self.state.published.status.subscribe();
        let heard = status.wait_for(|status| of_group_0(status).last.is_some_and(|last| last.begun >= id.begun));
        let heard = timeout(DECISION_MAX, heard).await.ok().and_then(Result::ok).map(|status| of_group_0(&status));
        if heard.is_none_or(|restores| restores.last != Some(id) || !restores.pending) {
            return Err(NotRestored::Busy);
        }
        let file = BackupFile::open(path).map_err(NotRestored::Failed)?;
        let state = self.state.clone();
        let file = Arc::new(file);
        let groups = manifest.groups.clone();
        let source = file.clone();
        let own = tokio::task::spawn_blocking(move || {
            groups
                .iter()
                .try_for_each(|group| state.backups.staging.copy::<S>(id, &source, group, &state.health.alarms))
        });
        let sending: Vec<_> = self
            .state
            .peers
            .links
            .all()
            .into_iter()
            .map(|link| {
                let file = file.clone();
                let groups = manifest.groups.clone();
                (link.id, tokio::spawn(async move { transfer::send(&link, id, &file, &groups).await }))
            })
            .collect();
        own.await.map_err(|_| NotRestored::NotRunning)?.map_err(NotRestored::Failed)?;
        let voters = self.voters();
        for (member, sent) in sending {
            let sent = sent.await.unwrap_or_else(|_| Err("this node is stopping".into()));
            if let (Err(why), true) = (&sent, voters.contains(&member)) {
                return Err(NotRestored::Refused(format!(
                    "{} cannot stage the backup: {why}",
                    self.state.membership.name(member)
                )));
            }
        }
        Ok(())
    }
}
