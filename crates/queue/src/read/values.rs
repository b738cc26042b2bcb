//! Finds the old values of a tenant in a checkpoint.

use std::ops::ControlFlow;

use base::codec::Malformed;
use base::rows::{Projection, Row, RowView, Scan};
use base::{ScheduleTime, ShardId};

use crate::format::tables::{TABLES, VALUE_CONTENTS};
use crate::read::checkpoint::Unlisted;

/// Maximum number of rows that a search reads.
const ROWS_MAX: usize = 2_000;

/// A value or a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The key of the value or of the set.
    pub key: String,
    /// The name of the member.
    pub member: Option<String>,
    /// Its version.
    pub version: u64,
    /// When it was written. `None`: before version 0.6.
    pub at: Option<ScheduleTime>,
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OldValues {
    /// In the order of their versions.
    pub found: Vec<Written>,
    /// The version after which the next search begins.
    pub next: Option<u64>,
}

/// Returns the values of `tenant` after the version `after` that were not written later than `latest`.
///
/// # Errors
/// The rows cannot be read, or a row is damaged.
pub fn old_values<L: RowView + ?Sized>(
    (shard, rows): (ShardId, &mut L),
    tenant: &str,
    latest: ScheduleTime,
    after: u64,
) -> Result<OldValues, Unlisted<L::Error>> {
    let table = VALUE_CONTENTS;
    let column = |name| Projection::Value(TABLES[usize::from(table)].column(name));
    let wanted = &["tenant", "name", "member", "written_at"].map(column);
    let scan = Scan { table, slice: 0, index: None, after: Some((0, after as i64)), descending: false, wanted };
    let (mut old, mut left, mut damaged) = (OldValues::default(), ROWS_MAX, None);
    rows.scan(&scan, &mut |_, key, row| {
        let Ok((owner, written)) = read(key as u64, row) else {
            damaged = Some(key);
            return ControlFlow::Break(());
        };
        left -= 1;
        old.next = (left == 0).then_some(written.version);
        old.found.extend((owner == tenant && written.at <= Some(latest)).then_some(written));
        if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    damaged.map_or(Ok(old), |key| Err(Unlisted::Damaged { shard, table, key }))
}

fn read(version: u64, row: Row<'_>) -> Result<(&str, Written), Malformed> {
    let mut r = row.reader();
    let (tenant, key, member) = (r.text()?, r.text()?.into(), Some(r.text()?).filter(|name| !name.is_empty()));
    Ok((tenant, Written { key, member: member.map(Into::into), version, at: r.maybe_number()?.map(ScheduleTime) }))
}
