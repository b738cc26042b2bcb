//! The versions of the members, as far as this node knows them. A node refuses operations that a member could not
//! apply.

use std::sync::atomic::{AtomicU64, Ordering};

use base::machine::StateMachine;
use parking_lot::Mutex;
use replica::{Operations, Unavailable};

/// A program version: major and minor. Releases that differ only in the third number know the same operations.
pub(crate) type Version = (u32, u32);

/// The oldest version that may run in the same cluster. Every member counts as at least this version: an older one
/// takes no part until it is upgraded (`peer::version_check`).
pub(crate) const OLDEST_SUPPORTED: Version = (0, 3);

/// The versions of the other members.
pub(crate) struct Versions {
    /// The oldest one, in one number, because every request reads it.
    oldest: AtomicU64,
    /// The name of each member with its version. `None`: it may be running and has not reported its version yet.
    members: Mutex<Vec<(String, Option<String>)>>,
}

impl Versions {
    /// Assumes the oldest version until the members are known. A node without a peer address has no other members.
    pub(crate) fn new(is_alone: bool) -> Versions {
        Versions { oldest: AtomicU64::new(if is_alone { u64::MAX } else { 0 }), members: Mutex::default() }
    }

    /// Replaces the versions of all members.
    pub(crate) fn set(&self, members: Vec<(String, Option<String>)>) {
        let versions = members.iter().map(|(_, build)| build.as_deref().map_or((0, 0), parse));
        let (major, minor) = versions.min().unwrap_or((u32::MAX, u32::MAX));
        *self.members.lock() = members;
        self.oldest.store(u64::from(major) << 32 | u64::from(minor), Ordering::Relaxed);
    }

    fn oldest(&self) -> Version {
        let packed = self.oldest.load(Ordering::Relaxed);
        OLDEST_SUPPORTED.max(((packed >> 32) as u32, packed as u32))
    }

    /// Returns a member that runs an older version than `version`, as the beginning of a sentence.
    pub(crate) fn behind(&self, version: Version) -> Option<String> {
        if self.oldest() >= version {
            return None;
        }
        let unknown = || match self.members.lock().iter().find(|(_, build)| build.is_none()) {
            Some((name, _)) => format!("member {name} has not reported its version yet"),
            None => "this node does not know the members yet".into(),
        };
        Some(self.older(version).unwrap_or_else(unknown))
    }

    /// Like [`Versions::behind`], but only for a member that has reported its version.
    pub(crate) fn older(&self, version: Version) -> Option<String> {
        if self.oldest() >= version {
            return None;
        }
        let members = self.members.lock();
        let mut known = members.iter().filter_map(|(name, build)| Some((name, build.as_deref()?)));
        known
            .find(|(_, build)| parse(build) < version)
            .map(|(name, build)| format!("member {name} runs version {build}"))
    }

    /// Refuses operations that a member of an older version could not apply.
    pub(crate) fn check<S: StateMachine>(&self, operations: &Operations) -> Result<(), Unavailable> {
        let oldest = self.oldest();
        let are_known = || operations.iter().all(|operation| S::since(operation) <= oldest);
        if oldest >= S::newest() || are_known() { Ok(()) } else { Err(Unavailable::Upgrading) }
    }
}

/// Reads a version such as `0.3.0`. An unknown format counts as the oldest version.
pub(crate) fn parse(build: &str) -> Version {
    let mut parts = build.split('.').map(|part| part.parse().ok());
    match (parts.next(), parts.next()) {
        (Some(Some(major)), Some(Some(minor))) => (major, minor),
        _ => (0, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_by_their_numbers() {
        assert!(parse("0.10.1") > parse("0.9.7") && parse("1.0.0") > parse("0.10.1"));
        assert_eq!([parse("0.3.0-rc1"), parse("2.1"), parse("x.3"), parse("")], [(0, 3), (2, 1), (0, 0), (0, 0)]);
    }

    /// Goal: the member that holds a request up is named, whether its version is old or not known yet.
    #[test]
    fn the_member_with_an_older_version_is_named() {
        assert_eq!(Versions::new(true).behind((9, 9)), None);
        let versions = Versions::new(false);
        let member = |name: &str, build: Option<&str>| (name.to_owned(), build.map(str::to_owned));
        assert_eq!(versions.behind((0, 4)).as_deref(), Some("this node does not know the members yet"));
        versions.set(vec![member("b", Some("0.4.1")), member("c", Some("0.3.0"))]);
        assert_eq!(versions.behind((0, 4)).as_deref(), Some("member c runs version 0.3.0"));
        assert_eq!(versions.behind((0, 3)), None);
        versions.set(vec![member("b", None), member("c", Some("0.4.0"))]);
        assert_eq!(versions.behind((0, 4)).as_deref(), Some("member b has not reported its version yet"));
        assert_eq!(versions.older((0, 4)), None);
        assert_eq!(versions.older((0, 5)).as_deref(), Some("member c runs version 0.4.0"));
        versions.set(vec![member("c", Some("0.4.0"))]);
        assert_eq!(versions.behind((0, 4)), None);
        versions.set(Vec::new());
        assert_eq!(versions.behind((9, 9)), None);
    }

    #[test]
    fn every_member_counts_as_at_least_the_oldest_supported_version() {
        let versions = Versions::new(false);
        assert_eq!(versions.behind(OLDEST_SUPPORTED), None);
        versions.set(vec![("b".into(), None), ("c".into(), Some("0.1.0".into()))]);
        assert_eq!(versions.behind(OLDEST_SUPPORTED), None);
    }
}
