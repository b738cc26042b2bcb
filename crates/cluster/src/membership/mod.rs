//! The cluster that a node belongs to, and its members.
//!
//! - Founding (`forming`, `discovery`): nodes exchange greetings, and one proposes a cluster id and the founders. All
//!   founders must accept; [`replica::forming`] has the rules.
//! - Joining (`admission`, `tokens`): a new node becomes a learner in group 0, and the other groups follow group 0. A
//!   learner that has caught up becomes a voter, in group 0 last ([`replica::leadership`]).
//! - `recall` brings back a member that has lost its disk and founded a cluster of its own.
//! - `versions` holds back operations that a member could not apply.

pub(crate) mod admission;
mod changes;
pub(crate) mod discovery;
pub(crate) mod forming;
pub(crate) mod recall;
pub(crate) mod state;
pub(crate) mod tokens;
pub(crate) mod versions;
