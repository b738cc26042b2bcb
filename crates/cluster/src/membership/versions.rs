//! The oldest version among the members, as far as this node knows it.

use std::sync::atomic::{AtomicU64, Ordering};

/// A program version: major and minor. Releases that differ only in the third number know the same operations.
pub(crate) type Version = (u32, u32);

/// The oldest version that may run in the same cluster. An older member takes no part until it is upgraded
/// (`peer::version_check`).
pub(crate) const OLDEST_SUPPORTED: Version = (0, 6);

/// The oldest version of the other members, in one number, because every request reads it.
pub(crate) struct Versions(AtomicU64);

impl Versions {
    /// Assumes the oldest version until the members are known. A node without a peer address has no other members.
    pub(crate) fn new(is_alone: bool) -> Versions {
        Versions(AtomicU64::new(if is_alone { u64::MAX } else { 0 }))
    }

    /// Replaces the versions of all other members. `None`: the member has not reported, so it can have any version.
    pub(crate) fn set<'a>(&self, builds: impl Iterator<Item = Option<&'a str>>) {
        let (major, minor) = builds.map(|build| build.map_or((0, 0), parse)).min().unwrap_or((u32::MAX, u32::MAX));
        self.0.store(u64::from(major) << 32 | u64::from(minor), Ordering::Relaxed);
    }

    pub(crate) fn oldest(&self) -> Version {
        let packed = self.0.load(Ordering::Relaxed);
        ((packed >> 32) as u32, packed as u32)
    }
}

/// Reads a version such as `0.6.0`. An unknown format counts as the oldest version.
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
        assert_eq!([parse("0.7.0-rc1"), parse("2.1"), parse("x.3"), parse("")], [(0, 7), (2, 1), (0, 0), (0, 0)]);
    }

    #[test]
    fn a_member_that_has_not_reported_counts_as_the_oldest() {
        let versions = Versions::new(false);
        assert_eq!(versions.oldest(), (0, 0));
        versions.set([Some("0.7.1"), Some("0.6.0")].into_iter());
        assert_eq!(versions.oldest(), (0, 6));
        versions.set([Some("0.7.1"), None].into_iter());
        assert_eq!(versions.oldest(), (0, 0));
        versions.set([].into_iter());
        assert_eq!(versions.oldest(), Versions::new(true).oldest());
    }
}
