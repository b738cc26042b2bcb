//! The points of all series: those in the file, plus the additions since the last write.
//!
//! - A series has a point only for intervals with events or live tasks, so an unused queue costs nothing.
//! - The series of all tenants has a point for each interval that the node observed. Where it has none, every chart has
//!   a gap. Where it has one, a series without a point had no events. Likewise for the backlog of a point.
//! - Events and the observed time are written in one transaction, so a crash leaves a gap and no wrong rate.
//! - No error of the file stops the node.

use std::collections::BTreeMap;
use std::path::PathBuf;

use cluster::Data;
use storage::StorageError;
use storage::charts::{ChartFile, DAMAGED_FILE, PointKey};

use crate::activity::recent::Period;
use crate::activity::{Backlog, Subject};
use crate::charts::catalog::{Catalog, OF_ALL, QUEUES_MAX, Series, TENANTS_MAX};
use crate::charts::point::Point;
use crate::charts::tier::{MINUTE_MS, Tier};

/// Time between two writes while there are events, in milliseconds.
const SAVE_MS: u64 = MINUTE_MS;

/// Time between two writes without events, which only record the backlogs and that the node runs.
const IDLE_SAVE_MS: u64 = 15 * MINUTE_MS;

/// Maximum size of the file after a write. Beyond it, the oldest points are removed.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The same for charts in memory.
const MEMORY_BYTES_MAX: u64 = 8 << 20;

/// Maximum number of points that remain in memory after a failed write. Beyond it, they become a gap.
const UNSAVED_MAX: usize = 20_000;

/// What the node has observed in about a second.
pub(super) struct Observation {
    /// A time within the period, in milliseconds since the Unix epoch.
    pub(super) at: u64,
    pub(super) period: Period,
    /// The tasks of tenants at the end of the period.
    pub(super) backlogs: Vec<(Subject, Backlog)>,
    /// Every few seconds: the tasks of all tenants together, and of every subject that has live ones. Otherwise empty.
    pub(super) census: Vec<(Subject, Backlog)>,
}

/// The activity of a subject in a range of time.
#[derive(Debug)]
pub struct Chart {
    /// The start of the range, in milliseconds since the Unix epoch.
    pub from: u64,
    /// The end of the range: the present.
    pub to: u64,
    /// The intervals that the node observed, by their ends, ascending. The last one may not have ended.
    pub points: Vec<(u64, Point)>,
    /// The sum of the points.
    pub total: Point,
    /// The time up to which the chart lacks data although the node may have run, and the cause.
    pub loss: Option<(u64, Loss)>,
    /// Whether the charts survive a restart.
    pub is_saved: bool,
}

/// Why a chart lacks data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The node keeps the histories of only this number of queues.
    Queues(u64),
    /// The node keeps the histories of only this number of tenants.
    Tenants(u64),
    /// The charts have reached this size in bytes.
    Bytes(u64),
    /// The file was damaged.
    Damage,
}

pub(super) struct Archive {
    file: ChartFile,
    directory: Option<PathBuf>,
    bytes_max: u64,
    catalog: Catalog,
    /// What the next write adds to the points of the file.
    unsaved: BTreeMap<PointKey, Point>,
    has_unsaved_events: bool,
    /// The time of the last write, whether or not it succeeded.
    saved_at: u64,
    /// The time up to which points were removed to stay within `bytes_max`.
    trimmed_at: u64,
    /// The time at which a damaged file was replaced.
    damaged_at: u64,
    /// An access has failed, and no write has succeeded since.
    is_failing: bool,
}

impl Archive {
    pub(super) fn open(data: &Data, now: u64) -> Archive {
        let mut archive = Archive {
            file: ChartFile::in_memory(),
            directory: None,
            bytes_max: MEMORY_BYTES_MAX,
            catalog: Catalog::default(),
            unsaved: BTreeMap::new(),
            has_unsaved_events: false,
            saved_at: now,
            trimmed_at: 0,
            damaged_at: 0,
            is_failing: false,
        };
        if let Data::Directory(directory) = data {
            archive.directory = Some(directory.clone());
            match ChartFile::open(directory).and_then(|file| archive.load(file)) {
                Ok(()) => {}
                Err(StorageError::Damaged { file, what, .. }) => archive.replace_damaged(&file, &what, now),
                Err(error) => warn_of_memory(&error),
            }
        }
        archive
    }

    fn load(&mut self, file: ChartFile) -> Result<(), StorageError> {
        (self.catalog, self.trimmed_at, self.damaged_at) =
            (Catalog::load(&file)?, file.mark("trimmed_at")?, file.mark("damaged_at")?);
        (self.file, self.bytes_max) = (file, FILE_BYTES_MAX);
        Ok(())
    }

    /// Adds an observation, and writes the file if that is due.
    pub(super) fn record(&mut self, Observation { at, period, backlogs, census }: &Observation) {
        let now = *at;
        period.deleted.iter().for_each(|queue| self.catalog.remove_queue(queue));
        let active = period.activities.iter().map(|(subject, activity)| (subject, activity.events.iter().sum()));
        self.catalog.admit(active, now);
        if period.is_partial {
            self.catalog.note_missing_queues(now);
        }
        for tier in Tier::ALL {
            self.unsaved_point(tier, OF_ALL, now).observed_ms += period.observed_ms;
        }
        for (subject, activity) in &period.activities {
            let Some(series) = self.catalog.find(subject) else { continue };
            for tier in Tier::ALL.into_iter().filter(|tier| *tier != Tier::DayByMinute || !subject.is_queue()) {
                self.unsaved_point(tier, series, now).activity.add(activity);
            }
        }
        for (tenant, backlog) in backlogs {
            if let Some(series) = self.catalog.find_or_add(tenant) {
                self.unsaved_point(Tier::DayByMinute, series, now).backlog = Some(*backlog);
            }
        }
        for (subject, backlog) in census {
            let Some(series) = self.catalog.find_or_add(subject) else {
                self.catalog.note_missing(subject, now);
                continue;
            };
            for tier in Tier::ALL.into_iter().filter(|tier| *tier != Tier::DayByMinute) {
                self.unsaved_point(tier, series, now).raise_backlog(backlog);
            }
        }
        self.has_unsaved_events |= !period.activities.is_empty() || !period.deleted.is_empty();
        let is_busy = self.has_unsaved_events || self.unsaved.len() > UNSAVED_MAX;
        if now.abs_diff(self.saved_at) >= if is_busy { SAVE_MS } else { IDLE_SAVE_MS } {
            self.save(now);
        }
    }

    fn unsaved_point(&mut self, tier: Tier, series: Series, now: u64) -> &mut Point {
        self.unsaved.entry(key(tier, series, tier.end_of(now))).or_default()
    }

    /// Writes the additions, and removes the points that are too old or exceed the size.
    pub(super) fn save(&mut self, now: u64) {
        self.saved_at = now;
        match self.file.transaction(|file| self.write(file, now)) {
            Ok(trimmed_at) => {
                self.unsaved.clear();
                (self.trimmed_at, self.has_unsaved_events, self.is_failing) = (trimmed_at, false, false);
            }
            Err(error) => {
                self.on_error(error, now);
                if self.unsaved.len() > UNSAVED_MAX {
                    self.unsaved.clear();
                }
            }
        }
    }

    /// Returns the new value of `trimmed_at`.
    fn write(&self, file: &ChartFile, now: u64) -> Result<u64, StorageError> {
        for key in self.unsaved.keys() {
            file.set_point(*key, &self.point(*key)?.unwrap_or_default().encode())?;
        }
        for tier in Tier::ALL {
            file.remove_until(tier as u8, tier.start(now))?;
        }
        self.catalog.store(file)?;
        let trimmed_at = trim(file, self.bytes_max, now)?.unwrap_or(self.trimmed_at);
        file.set_mark("trimmed_at", trimmed_at)?;
        file.set_mark("damaged_at", self.damaged_at)?;
        Ok(trimmed_at)
    }

    fn point(&self, key: PointKey) -> Result<Option<Point>, StorageError> {
        let mut point = self.file.point(key, |bytes| Point::decode(bytes).ok())?;
        if let Some(later) = self.unsaved.get(&key) {
            let sum = point.get_or_insert_default();
            sum.add(later);
            if key.tier == Tier::DayByMinute as u8 {
                sum.backlog = later.backlog.or(sum.backlog);
            }
        }
        Ok(point)
    }

    /// Returns a chart. `None`: the file cannot be read.
    pub(super) fn chart(&mut self, subject: &Subject, tier: Tier, now: u64) -> Option<Chart> {
        let points = self.read(now, |archive| archive.observed_points(subject, tier, now))?;
        let mut total = Point::default();
        points.iter().for_each(|(_, point)| total.add(point));
        let room = if subject.is_queue() { Loss::Queues(QUEUES_MAX as u64) } else { Loss::Tenants(TENANTS_MAX as u64) };
        let losses = [
            (self.catalog.incomplete_until(subject), room),
            (self.trimmed_at, Loss::Bytes(self.bytes_max)),
            (self.damaged_at, Loss::Damage),
        ];
        let from = tier.start(now);
        let loss = losses.into_iter().filter(|(until, _)| *until > from).max_by_key(|(until, _)| *until);
        Some(Chart { from, to: now, points, total, loss, is_saved: self.file.is_on_disk() && !self.is_failing })
    }

    fn observed_points(&self, subject: &Subject, tier: Tier, now: u64) -> Result<Vec<(u64, Point)>, StorageError> {
        let series = self.catalog.find(subject);
        // Without a series, only intervals that began after the last lack of room are known to have had no events.
        let known_after =
            self.catalog.incomplete_until(subject) + if series.is_some() { 0 } else { tier.interval_ms() };
        let mut points = Vec::new();
        for end in tier.ends(now).filter(|end| *end > known_after) {
            let Some(of_all) = self.point(key(tier, OF_ALL, end))? else { continue };
            let own = series.map(|series| self.point(key(tier, series, end))).transpose()?.flatten();
            let own = own.unwrap_or_default();
            let backlog = of_all.backlog.map(|_| own.backlog.unwrap_or_default());
            points.push((end, Point { observed_ms: of_all.observed_ms, backlog, ..own }));
        }
        Ok(points)
    }

    /// Returns the points of the minutes that have ended after `after`. `None`: the file cannot be read.
    pub(super) fn minutes(&mut self, tenant: &Subject, after: u64, now: u64) -> Option<Vec<(u64, Point)>> {
        let tier = Tier::DayByMinute;
        self.read(now, |archive| {
            let Some(series) = archive.catalog.find(tenant) else { return Ok(Vec::new()) };
            let mut points = Vec::new();
            for end in tier.ends(now).filter(|end| after < *end && *end <= now) {
                points.extend(archive.point(key(tier, series, end))?.map(|point| (end, point)));
            }
            Ok(points)
        })
    }

    /// Tries twice, because a damaged file is replaced after the first error.
    fn read<T>(&mut self, now: u64, read: impl Fn(&Archive) -> Result<T, StorageError>) -> Option<T> {
        (0..2).find_map(|_| self.file.transaction(|_| read(self)).map_err(|error| self.on_error(error, now)).ok())
    }

    fn on_error(&mut self, error: StorageError, now: u64) {
        match error {
            StorageError::Damaged { file, what, .. } if self.file.is_on_disk() => {
                self.replace_damaged(&file, &what, now);
            }
            _ if self.is_failing => {}
            _ => {
                self.is_failing = true;
                tracing::warn!(event = "charts.failed", "{error}; the charts can get a gap until this succeeds");
            }
        }
    }

    fn replace_damaged(&mut self, file: &str, what: &str, now: u64) {
        tracing::warn!(
            event = "charts.damaged",
            "{file} is damaged: {what}; it is renamed to {DAMAGED_FILE}, and the charts begin anew. Check the disk"
        );
        (self.file, self.bytes_max) = (ChartFile::in_memory(), MEMORY_BYTES_MAX);
        (self.damaged_at, self.has_unsaved_events) = (now, true);
        match ChartFile::replace_damaged(self.directory.as_ref().expect("a file is in a directory")) {
            Ok(file) => (self.file, self.bytes_max) = (file, FILE_BYTES_MAX),
            Err(error) => warn_of_memory(&error),
        }
    }
}

fn key(tier: Tier, series: Series, end: u64) -> PointKey {
    PointKey { tier: tier as u8, at: end, series: series.id }
}

/// Shortens all charts, by an eighth at a time, until they fit into `bytes_max`. Returns the time up to which points
/// were removed.
fn trim(file: &ChartFile, bytes_max: u64, now: u64) -> Result<Option<u64>, StorageError> {
    let mut until = None;
    while file.used_bytes()? > bytes_max && until != Some(now) {
        let mut oldest = now;
        for tier in Tier::ALL {
            oldest = oldest.min(file.oldest(tier as u8)?.unwrap_or(now));
        }
        let cut = oldest + (now - oldest) / 8;
        for tier in Tier::ALL {
            file.remove_until(tier as u8, cut)?;
            // Points in the future come from a clock that was wrong.
            file.remove_after(tier as u8, tier.end_of(now))?;
        }
        until = Some(cut);
    }
    Ok(until)
}

fn warn_of_memory(error: &StorageError) {
    tracing::warn!(event = "charts.not_saved", "{error}; this node keeps its charts in memory until it restarts");
}

#[cfg(test)]
mod tests;
