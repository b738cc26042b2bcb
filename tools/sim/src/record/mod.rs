//! Translates what clients saw and what the logs contain into the types of the judge.
//!
//! [`Translate`] has a translation for each pair of types. The type of the result selects it: a text is a name or a
//! digest. In these modules, `judged` is the judge's `history::record`.

mod batches;
mod bulk;
mod callbacks;
mod calls;
pub(crate) mod names;
mod outcomes;
mod queues;
mod schedules;
mod tasks;
mod translate;

pub use calls::call;
pub(crate) use calls::{entry, read};
pub use names::Names;
pub(crate) use outcomes::outcomes;
pub use schedules::{rule, timetable};
pub use translate::Translate;
pub(crate) use translate::position;
