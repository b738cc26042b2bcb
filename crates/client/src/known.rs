//! What the clients of a process share, so that a new client needs neither a new session nor a search for a server.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};

use crate::lock::lock;
use crate::session::ProducerSession;

/// Maximum number of lists of endpoints that the process remembers.
const LISTS_MAX: usize = 1_024;

static KNOWN: Mutex<BTreeMap<Vec<String>, Known>> = Mutex::new(BTreeMap::new());

/// The state for one list of endpoints. It belongs to no runtime, and outlasts the clients.
#[derive(Clone, Default)]
pub(crate) struct Known {
    /// The index of the endpoint that is asked first.
    pub(crate) preferred: Arc<AtomicUsize>,
    pub(crate) session: Arc<ProducerSession>,
}

impl Known {
    pub(crate) fn of(urls: Vec<String>) -> Known {
        let mut known = lock(&KNOWN);
        if known.len() >= LISTS_MAX && !known.contains_key(&urls) {
            known.clear();
        }
        known.entry(urls).or_default().clone()
    }
}
