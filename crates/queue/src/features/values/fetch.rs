//! Reads the heads of values. This runs outside the loop, and sees no state but its request.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use base::rows::{IndexRange, RowLookup, Unreadable, Value};

use crate::format::tables::{TABLES, VALUE_HEADS};
use crate::format::values::Head;
use crate::types::values::PAGE_MAX;

/// An order of heads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sequence {
    /// All heads, ranked by their expiry.
    Expiry,
    /// The members of the set with this row, ranked by their versions.
    Members(i64),
}

/// The first [`PAGE_MAX`] heads of a sequence whose rank exceeds `after`, and one more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Page {
    pub(super) of: Sequence,
    pub(super) after: i64,
}

/// A rank and a row.
pub(super) type Place = (i64, i64);

pub(super) const END: Place = (i64::MAX, i64::MAX);

/// What entries or queries can touch.
#[derive(Default)]
pub(super) struct Needs {
    pub(super) rows: BTreeSet<i64>,
    pub(super) pages: BTreeSet<Page>,
}

impl Needs {
    /// Returns the number of heads that it stands for.
    pub(super) fn size(&self) -> usize {
        self.rows.len() + self.pages.len() * PAGE_MAX
    }

    pub(super) fn add(&mut self, more: Needs) {
        self.rows.extend(more.rows);
        self.pages.extend(more.pages);
    }
}

/// What a fetch reads.
pub(crate) struct Request {
    pub(super) needs: Needs,
    /// The rows that can be outdated in the checkpoint. They do not count towards a page.
    pub(super) outdated: BTreeSet<i64>,
}

/// What a fetch has read.
#[derive(Default)]
pub(crate) struct Found {
    pub(super) rows: Vec<(i64, Option<Head>)>,
    /// Each with the place up to which `rows` has it.
    pub(super) pages: Vec<(Page, Place)>,
    pub(super) damage: Option<Unreadable>,
}

impl Request {
    /// A damaged row affects only the search or the page that meets it.
    pub(crate) fn read(self, rows: &mut dyn RowLookup) -> Found {
        let mut found = Found::default();
        for &key in &self.needs.rows {
            let invalid = |_| Unreadable(format!("row {key} of table value_heads is invalid"));
            match rows.get(VALUE_HEADS, 0, key).and_then(|row| row.map(Head::read).transpose().map_err(invalid)) {
                Ok(head) => found.rows.push((key, head)),
                Err(damage) => found.damage = Some(damage),
            }
        }
        for &page in &self.needs.pages {
            match self.walk(rows, page, &mut found) {
                Ok(last) => found.pages.push((page, last)),
                Err(damage) => found.damage = Some(damage),
            }
        }
        found
    }

    fn walk(&self, rows: &mut dyn RowLookup, page: Page, found: &mut Found) -> Result<Place, Unreadable> {
        let (index, set) = match page.of {
            Sequence::Expiry => ("expiry", None),
            Sequence::Members(set) => ("set", Some(Value::Int(set))),
        };
        let index = TABLES[usize::from(VALUE_HEADS)].index(index);
        let range =
            IndexRange { table: VALUE_HEADS, index, group: set.as_slice(), after: Some((page.after, i64::MAX)) };
        let (mut last, full) = (END, found.rows.len() + PAGE_MAX);
        rows.walk(&range, &mut |rank, key, row| {
            if !self.outdated.contains(&key) {
                found.rows.push((key, Some(Head::read(row)?)));
            }
            if found.rows.len() <= full {
                return Ok(ControlFlow::Continue(()));
            }
            last = (rank, key);
            Ok(ControlFlow::Break(()))
        })?;
        Ok(last)
    }
}
