//! The producer sessions of a shard, and their rows in the checkpoint.
//!
//! A session has one row, which a checkpoint writes if the session has created a task since the previous one. Its size
//! depends only on the number of unsettled sequences.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::rows::{Changes, RowReader, Value};
use base::{Index, LeaseTime};

use crate::format::tables::SESSIONS;
use crate::types::id::TaskKey;
use crate::types::rejection::Rejection;
use crate::types::session::{
    IMPORT_UNSETTLED_MAX, IMPORTS_MAX, SESSIONS_MAX, SessionId, SessionKey, SessionUsage, UNSETTLED_MAX,
};

/// Maximum number of expired sessions that an entry removes.
const TIDIED_PER_ENTRY: usize = 4_096;

/// Maximum number of idle sessions that an operation removes.
const FORGOTTEN_PER_OPERATION: u64 = 4_096;

/// The end of an import's session. Such a session is not among [`Sessions::uses`], so it is never forgotten as idle.
pub(crate) const NEVER: LeaseTime = LeaseTime(1 << 62);

/// The sessions of all tenants. A lookup checks whether a session has expired; [`Sessions::tidy`] only frees memory.
#[derive(Default)]
pub(crate) struct Sessions {
    of_tenants: BTreeMap<Arc<str>, BTreeMap<SessionId, Session>>,
    /// The sessions by (time of expiry, row).
    ends: BTreeMap<(LeaseTime, u64), Name>,
    /// The sessions by (entry of their last task, row). `ends` has another order if the windows of queues differ.
    uses: BTreeMap<(Index, u64), Name>,
    /// See [`SessionUsage::forgotten`].
    pub(crate) forgotten: Option<u64>,
    /// The sessions that changed since the last freeze.
    changed: Vec<Name>,
    /// The rows of the sessions that were removed since then.
    removed: Vec<u64>,
}

/// A tenant and one of its sessions.
type Name = (Arc<str>, SessionId);

struct Session {
    /// The key of its row, which is the key of its first task.
    row: u64,
    /// The highest floor of its keys.
    floor: u64,
    ends: LeaseTime,
    /// The entry of its last task. That task is always in `unsettled`, so the row needs no column for it.
    used: Index,
    /// The tasks from `floor` on, by ascending sequence.
    unsettled: VecDeque<Unsettled>,
    is_changed: bool,
}

/// A task whose creation the producer may still repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unsettled {
    pub(crate) sequence: u64,
    /// The key of the task.
    pub(crate) task: u64,
    /// The checksum of the request.
    pub(crate) checksum: u32,
}

impl Sessions {
    /// Returns the task that a key has created, if any.
    ///
    /// Rejects a sequence below the floor, and a new one for which there is no room.
    pub(crate) fn find(&self, tenant: &str, key: &SessionKey, now: LeaseTime) -> Result<Option<Unsettled>, Rejection> {
        let Some(sessions) = self.of_tenants.get(tenant) else { return Ok(None) };
        match sessions.get(&key.session) {
            Some(session) if now < session.ends => session.find(key),
            None if self.forgotten.is_none() && sessions.len() >= SESSIONS_MAX => Err(Rejection::TooManySessions),
            _ => Ok(None),
        }
    }

    /// Records the new task of a key for which [`Sessions::find`] has found none. The session lasts at least until
    /// `ends`.
    pub(crate) fn add(&mut self, tenant: &Arc<str>, key: &SessionKey, new: Unsettled, now: LeaseTime, ends: LeaseTime) {
        let sessions = match self.of_tenants.get_mut(tenant) {
            Some(sessions) => sessions,
            None => self.of_tenants.entry(tenant.clone()).or_default(),
        };
        let name = || (tenant.clone(), key.session);
        let session = sessions.entry(key.session).or_insert_with(|| {
            self.ends.insert((ends, new.task), name());
            Session::new(new.task, ends)
        });
        if session.ends <= now {
            // It has expired, and begins again as if it had been removed.
            self.ends.remove(&(session.ends, session.row));
            self.uses.remove(&(session.used, session.row));
            self.removed.push(session.row);
            self.ends.insert((ends, new.task), name());
            *session = Session::new(new.task, ends);
        } else if session.ends < ends {
            self.ends.remove(&(session.ends, session.row));
            self.ends.insert((ends, session.row), name());
            session.ends = ends;
        }
        let used = TaskKey(new.task).index();
        if session.used != used || session.unsettled.is_empty() {
            self.uses.remove(&(session.used, session.row));
            self.uses.extend((session.ends < NEVER).then(|| ((used, session.row), name())));
            session.used = used;
        }
        let is_import = session.ends == NEVER;
        let least_floor = if is_import { (key.sequence + 1).saturating_sub(IMPORT_UNSETTLED_MAX) } else { 0 };
        session.add(key.floor.max(least_floor), new);
        if !std::mem::replace(&mut session.is_changed, true) {
            self.changed.push(name());
        }
        if is_import && session.row == new.task {
            self.limit_imports(tenant);
        }
    }

    fn limit_imports(&mut self, tenant: &Arc<str>) {
        let newest_first = self.ends.range((NEVER, 0)..).rev().map(|(_, name)| name);
        if let Some(oldest) = newest_first.filter(|(owner, _)| owner == tenant).nth(IMPORTS_MAX).cloned() {
            self.remove(&oldest);
        }
    }

    /// Returns the highest id and the highest sequence among the sessions of a tenant, or zeros.
    pub(crate) fn highest(&self, tenant: &str, now: LeaseTime) -> (SessionId, u64) {
        let current = self.of_tenants.get(tenant).into_iter().flatten().filter(|(_, session)| now < session.ends);
        current.fold((SessionId::default(), 0), |(_, sequence), (id, session)| {
            (*id, sequence.max(session.unsettled.back().map_or(session.floor, |last| last.sequence)))
        })
    }

    /// Returns when the next session expires.
    pub(crate) fn next_end(&self) -> Option<LeaseTime> {
        self.ends.first_key_value().map(|((ends, _), _)| *ends).filter(|ends| *ends < NEVER)
    }

    /// Removes expired sessions.
    pub(crate) fn tidy(&mut self, now: LeaseTime) {
        for _ in 0..TIDIED_PER_ENTRY {
            let Some(first) = self.ends.first_entry().filter(|first| first.key().0 <= now) else { return };
            let name = first.remove();
            self.remove(&name);
        }
    }

    /// See [`crate::Op::ForgetSessions`].
    pub(crate) fn forget(&mut self, idle_since: Index, keep: u64) {
        let excess = (self.uses.len() as u64).saturating_sub(keep).min(FORGOTTEN_PER_OPERATION);
        let idle = self.uses.range(..=(idle_since, u64::MAX)).take(excess as usize);
        let names: Vec<Name> = idle.map(|(_, name)| name.clone()).collect();
        names.iter().for_each(|name| self.remove(name));
        self.forgotten = Some(self.forgotten.unwrap_or(0) + names.len() as u64);
    }

    fn remove(&mut self, (tenant, id): &Name) {
        let sessions = self.of_tenants.get_mut(tenant).expect("a session belongs to its tenant");
        let session = sessions.remove(id).expect("the indexes name only existing sessions");
        if sessions.is_empty() {
            self.of_tenants.remove(tenant);
        }
        self.ends.remove(&(session.ends, session.row));
        self.uses.remove(&(session.used, session.row));
        self.removed.push(session.row);
    }

    pub(crate) fn counts(&self) -> impl Iterator<Item = (&Arc<str>, u64)> {
        self.of_tenants.iter().map(|(tenant, sessions)| (tenant, sessions.len() as u64))
    }

    pub(crate) fn usage(&self) -> SessionUsage {
        SessionUsage {
            count: self.uses.len() as u64,
            forgotten: self.forgotten,
            oldest_use: self.uses.first_key_value().map_or(Index(0), |((used, _), _)| *used),
            newest_use: self.uses.last_key_value().map_or(Index(0), |((used, _), _)| *used),
        }
    }

    /// Lists the changes since the previous call.
    pub(crate) fn save(&mut self, changes: &mut Changes) {
        for row in std::mem::take(&mut self.removed) {
            changes.delete(SESSIONS, 0, row as i64);
        }
        for (tenant, id) in std::mem::take(&mut self.changed) {
            let Some(session) = self.of_tenants.get_mut(&tenant).and_then(|all| all.get_mut(&id)) else { continue };
            session.is_changed = false;
            changes.put(SESSIONS, 0, session.row as i64, |row| {
                row.text(&tenant);
                row.value(Value::Blob(&id));
                row.number(session.floor);
                row.number(session.ends.0);
                row.value(Value::Blob(&session.encode_unsettled()));
            });
        }
    }

    /// Adds the session in the row `key`.
    pub(crate) fn restore(&mut self, key: u64, row: &mut RowReader<'_>) -> Result<(), Malformed> {
        let tenant = row.text()?;
        let tenant = self.of_tenants.get_key_value(tenant).map_or_else(|| tenant.into(), |(known, _)| known.clone());
        let id = row.maybe_array()?.ok_or(Malformed)?;
        let floor = row.number()?;
        let ends = LeaseTime(row.number()?);
        let unsettled = decode_unsettled(floor, row.maybe_bytes()?.unwrap_or_default())?;
        self.ends.insert((ends, key), (tenant.clone(), id));
        let used = TaskKey(unsettled.iter().map(|unsettled| unsettled.task).max().unwrap_or(key)).index();
        self.uses.extend((ends < NEVER).then(|| ((used, key), (tenant.clone(), id))));
        let session = Session { row: key, floor, ends, used, unsettled, is_changed: false };
        self.of_tenants.entry(tenant).or_default().insert(id, session).map_or(Ok(()), |_| Err(Malformed))
    }
}

impl Session {
    fn new(row: u64, ends: LeaseTime) -> Session {
        // Many sessions belong to short processes and create a single task.
        Session { row, floor: 1, ends, used: Index(0), unsettled: VecDeque::with_capacity(1), is_changed: false }
    }

    /// Returns the number of unsettled tasks below `sequence`.
    fn count_below(&self, sequence: u64) -> usize {
        match self.unsettled.back() {
            Some(last) if sequence <= last.sequence => self.unsettled.partition_point(|task| task.sequence < sequence),
            _ => self.unsettled.len(),
        }
    }

    fn find(&self, key: &SessionKey) -> Result<Option<Unsettled>, Rejection> {
        if key.sequence < self.floor {
            return Err(Rejection::SequenceSettled);
        }
        let first = self.unsettled.get(self.count_below(key.sequence)).filter(|task| task.sequence == key.sequence);
        let is_full = self.unsettled.len() >= UNSETTLED_MAX && self.count_below(key.floor) == 0;
        if first.is_none() && is_full { Err(Rejection::TooManyUnsettled) } else { Ok(first.copied()) }
    }

    fn add(&mut self, floor: u64, new: Unsettled) {
        if floor > self.floor {
            self.floor = floor;
            self.unsettled.drain(..self.count_below(floor));
        }
        self.unsettled.insert(self.count_below(new.sequence), new);
        if self.unsettled.capacity() > 8 * self.unsettled.len() {
            self.unsettled.shrink_to(2 * self.unsettled.len());
        }
    }

    /// For each task: the distance of its sequence from the previous one or the floor, its key, and its checksum.
    fn encode_unsettled(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut previous = self.floor;
        for Unsettled { sequence, task, checksum } in &self.unsettled {
            bytes.put_varint(sequence - previous);
            bytes.put_varint(*task);
            bytes.put_u32(*checksum);
            previous = *sequence;
        }
        bytes
    }
}

fn decode_unsettled(floor: u64, bytes: &[u8]) -> Result<VecDeque<Unsettled>, Malformed> {
    let mut reader = Reader::new(bytes);
    let mut unsettled = VecDeque::with_capacity(1);
    let mut sequence = floor;
    while !reader.is_empty() {
        sequence = sequence.checked_add(reader.varint()?).ok_or(Malformed)?;
        unsettled.push_back(Unsettled { sequence, task: reader.varint()?, checksum: reader.u32()? });
    }
    Ok(unsettled)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: LeaseTime = LeaseTime(0);

    fn key(session: usize, sequence: usize, floor: usize) -> SessionKey {
        SessionKey { session: (session as u128).to_be_bytes(), sequence: sequence as u64, floor: floor as u64 }
    }

    fn add(sessions: &mut Sessions, tenant: &Arc<str>, key: &SessionKey, task: usize) {
        let new = Unsettled { sequence: key.sequence, task: task as u64, checksum: 0 };
        sessions.add(tenant, key, new, NOW, LeaseTime(100));
    }

    #[test]
    fn a_full_session_accepts_only_repeats_and_a_higher_floor() {
        let (mut sessions, tenant) = (Sessions::default(), Arc::from("acme"));
        for sequence in 1..=UNSETTLED_MAX {
            add(&mut sessions, &tenant, &key(0, sequence, 1), sequence);
        }
        let next = UNSETTLED_MAX + 1;
        assert_eq!(sessions.find("acme", &key(0, next, 1), NOW), Err(Rejection::TooManyUnsettled));
        assert!(matches!(sessions.find("acme", &key(0, 7, 1), NOW), Ok(Some(Unsettled { task: 7, .. }))));
        assert_eq!(sessions.find("acme", &key(0, next, 2), NOW), Ok(None));

        add(&mut sessions, &tenant, &key(0, next, next), next);
        assert!(sessions.of_tenants["acme"][&[0; 16]].unsettled.capacity() <= 8, "settled tasks take no memory");
    }

    #[test]
    fn a_tenant_at_its_limit_keeps_its_sessions_and_hinders_no_other() {
        let (mut sessions, tenant) = (Sessions::default(), Arc::from("acme"));
        let all = (0..SESSIONS_MAX).map(|number| (key(number, 1, 1).session, Session::new(0, LeaseTime(100))));
        sessions.of_tenants.insert(tenant, all.collect());
        let new = key(SESSIONS_MAX, 1, 1);
        assert_eq!(sessions.find("acme", &new, NOW), Err(Rejection::TooManySessions));
        assert_eq!(sessions.find("acme", &key(5, 2, 2), NOW), Ok(None));
        assert_eq!(sessions.find("other", &new, NOW), Ok(None));

        sessions.forget(Index(0), 0);
        assert_eq!(sessions.find("acme", &new, NOW), Ok(None), "the limit ends even if no session is idle");
    }

    #[test]
    fn the_last_imports_of_a_tenant_outlast_time_and_other_sessions() {
        let (mut sessions, tenant) = (Sessions::default(), Arc::from("acme"));
        let of_import = |id: usize, sequence| SessionKey { sequence, ..key(id, 1, 1) };
        let mut import = |id: usize, sequence: u64, task: usize| {
            let new = Unsettled { sequence, task: task as u64, checksum: 0 };
            sessions.add(&tenant, &of_import(id, sequence), new, NOW, NEVER);
        };
        (0..=IMPORTS_MAX).for_each(|id| import(id, 1, id));
        import(2, IMPORT_UNSETTLED_MAX + 1, 2 * IMPORTS_MAX);
        let late = LeaseTime(1 << 50);
        sessions.forget(Index(u64::MAX), 0);
        sessions.tidy(late);
        assert_eq!((sessions.next_end(), sessions.usage().count), (None, 0));
        assert_eq!(sessions.find("acme", &of_import(0, 1), late), Ok(None));
        assert!(matches!(sessions.find("acme", &of_import(1, 1), late), Ok(Some(_))));
        assert_eq!(sessions.find("acme", &of_import(2, 1), late), Err(Rejection::SequenceSettled));
    }

    #[test]
    fn an_expired_session_begins_again_before_it_is_removed() {
        let (mut sessions, tenant) = (Sessions::default(), Arc::from("acme"));
        add(&mut sessions, &tenant, &key(0, 5, 5), 1);
        let (early, expired) = (key(0, 2, 1), LeaseTime(100));
        assert_eq!(sessions.find("acme", &early, LeaseTime(99)), Err(Rejection::SequenceSettled));
        assert_eq!(sessions.find("acme", &early, expired), Ok(None));

        let new = Unsettled { sequence: 2, task: 2, checksum: 0 };
        sessions.add(&tenant, &early, new, expired, LeaseTime(200));
        sessions.tidy(expired);
        assert_eq!(sessions.find("acme", &early, expired), Ok(Some(new)));
        assert_eq!(sessions.find("acme", &key(0, 5, 5), expired), Ok(None));
        assert_eq!(sessions.removed, [1]);
    }
}
