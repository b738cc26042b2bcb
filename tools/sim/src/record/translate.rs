//! The trait of all translations, and those of containers, numbers and texts.

use std::sync::Arc;

use base::{Index, Millis, Position, ScheduleTime, ShardId};
use history::record::{self as judged, Digest, Name};

use crate::record::names::Names;

/// A value that the judge has in another type.
pub trait Translate<T> {
    /// Translates the value.
    fn translate(&self, names: &mut Names) -> T;
}

impl<T: Translate<U> + ?Sized, U> Translate<U> for &T {
    fn translate(&self, names: &mut Names) -> U {
        (**self).translate(names)
    }
}

impl<T: Translate<U> + ?Sized, U> Translate<U> for Arc<T> {
    fn translate(&self, names: &mut Names) -> U {
        (**self).translate(names)
    }
}

impl<T: Translate<U> + ?Sized, U> Translate<U> for Box<T> {
    fn translate(&self, names: &mut Names) -> U {
        (**self).translate(names)
    }
}

impl<T: Translate<U>, U> Translate<Option<U>> for Option<T> {
    fn translate(&self, names: &mut Names) -> Option<U> {
        self.as_ref().map(|value| value.translate(names))
    }
}

impl<T: Translate<U>, U> Translate<Vec<U>> for Vec<T> {
    fn translate(&self, names: &mut Names) -> Vec<U> {
        self.iter().map(|value| value.translate(names)).collect()
    }
}

impl Translate<u64> for Millis {
    fn translate(&self, _: &mut Names) -> u64 {
        self.0
    }
}

impl Translate<u64> for ScheduleTime {
    fn translate(&self, _: &mut Names) -> u64 {
        self.0
    }
}

impl Translate<u64> for Index {
    fn translate(&self, _: &mut Names) -> u64 {
        self.0
    }
}

impl Translate<u16> for ShardId {
    fn translate(&self, _: &mut Names) -> u16 {
        self.0
    }
}

impl Translate<Name> for str {
    fn translate(&self, names: &mut Names) -> Name {
        names.of(self)
    }
}

/// The scope of an idempotency key.
impl Translate<Name> for [u8; 16] {
    fn translate(&self, names: &mut Names) -> Name {
        names.keys[self].key
    }
}

impl Translate<Digest> for str {
    fn translate(&self, _: &mut Names) -> Digest {
        Digest::of(self.as_bytes())
    }
}

impl Translate<Digest> for [u8] {
    fn translate(&self, _: &mut Names) -> Digest {
        Digest::of(self)
    }
}

impl Translate<u64> for usize {
    fn translate(&self, _: &mut Names) -> u64 {
        *self as u64
    }
}

pub(crate) fn position(at: Position) -> judged::Position {
    judged::Position { shard: at.shard.0, term: at.term.0 as u32, index: at.index.0 }
}

/// Translates the id of a producer session.
pub(crate) fn halves(session: [u8; 16]) -> [u64; 2] {
    let id = u128::from_be_bytes(session);
    [(id >> u64::BITS) as u64, id as u64]
}
