//! Client requests and their replies.
//!
//! `calls` sends a request to the leader that `routes` names: through the loop's inbox on this node, or through a link
//! to another one. `delivery` returns the outcomes through the lanes in `replies`. It compensates for a reply whose
//! client has left, for example by releasing a lease, and `compensations` repeats that through a change of leaders.

pub(crate) mod calls;
mod compensations;
mod delivery;
pub(crate) mod replies;
pub(crate) mod routes;
pub(crate) mod state;
