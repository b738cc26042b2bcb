//! Locks the mutexes of the standard library, so that programs that use this crate need no other kind.

use std::sync::{Mutex, MutexGuard};

pub(crate) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().expect("nothing panics while it holds this lock")
}
