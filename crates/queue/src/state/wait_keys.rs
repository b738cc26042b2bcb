//! The keys for which claims and other requests wait.

use std::hash::Hasher;

use base::machine::WaitKey;
use base::rng::mix_all;
use siphasher::sip::SipHasher24;

/// Returns the key for claims that wait for this queue.
pub(crate) fn work_in(tenant: &str, command: &str) -> WaitKey {
    hash(&[tenant, "/", command])
}

/// Returns the key for claims that wait for any queue of a tenant. Queue names are not empty, so no queue has this key.
pub(crate) fn work_of(tenant: &str) -> WaitKey {
    hash(&[tenant, "/"])
}

/// Returns the key for claims of workers that wait until the queue has room for another holder.
pub(crate) fn place_in(tenant: &str, command: &str) -> WaitKey {
    hash(&[tenant, ":", command])
}

/// Returns the key for claims of a worker that has to wait for other keys when it gets a place in a queue that limits
/// them. The key has no supplier: each of its claims is looked at.
pub(crate) fn places_of(tenant: &str, holder: u64) -> WaitKey {
    WaitKey(mix_all(&[work_of(tenant).0, holder]))
}

/// Clients choose the names, so the hash must make it infeasible to find a name with a given hash.
pub(crate) fn hash(parts: &[&str]) -> WaitKey {
    let mut hasher = SipHasher24::new();
    parts.iter().for_each(|part| hasher.write(part.as_bytes()));
    WaitKey(hasher.finish())
}

/// Returns the key for claims that wait until the limits of their tenant allow another task.
pub(crate) fn room_of(tenant: &str) -> WaitKey {
    hash(&[tenant, "//"])
}

/// Returns the key for requests that wait until the task changes or ends.
pub(crate) fn change_of(task: u64) -> WaitKey {
    WaitKey(base::rng::mix(task ^ 0x656e_6420_6f66))
}
