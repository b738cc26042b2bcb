//! Client requests and their replies.
//!
//! `calls` sends a request to the leader that `routes` names: through the loop's inbox on this node, or through a link
//! to another one. `replies` returns the outcomes to the clients' runtimes. The node compensates for a reply whose
//! client has left, for example by releasing a lease.

pub(crate) mod calls;
pub(crate) mod replies;
pub(crate) mod routes;
