//! Makes the tables of values agree again, after a recovery has dropped damaged rows.

use std::collections::{BTreeMap, BTreeSet};

use base::rows::{Changes, RowSource, Unreadable};

use crate::format::tables::{VALUE_CONTENTS, VALUE_HEADS, VALUE_USAGE};
use crate::format::values::Head;

/// Deletes heads without a content and contents without a head, and counts the stored bytes again.
///
/// # Errors
/// A row cannot be read or is invalid.
pub fn mend(rows: &mut dyn RowSource, changes: &mut Changes) -> Result<(), Unreadable> {
    let (mut orphans, mut usage) = (BTreeSet::new(), BTreeMap::<u64, u64>::new());
    rows.for_each(VALUE_CONTENTS, &mut |_, version, _| {
        orphans.insert(version);
        Ok(())
    })?;
    rows.for_each(VALUE_HEADS, &mut |_, key, row| {
        let head = Head::read(row)?;
        if head.version == 0 || orphans.remove(&(head.version as i64)) {
            *usage.entry(head.owner).or_default() += u64::from(head.bytes);
        } else {
            changes.delete(VALUE_HEADS, 0, key);
        }
        Ok(())
    })?;
    rows.for_each(VALUE_USAGE, &mut |_, owner, _| {
        changes.delete(VALUE_USAGE, 0, owner);
        Ok(())
    })?;
    orphans.into_iter().for_each(|version| changes.delete(VALUE_CONTENTS, 0, version));
    usage.into_iter().for_each(|(owner, bytes)| changes.put(VALUE_USAGE, 0, owner as i64, |row| row.number(bytes)));
    Ok(())
}
