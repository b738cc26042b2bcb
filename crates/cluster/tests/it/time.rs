//! The time of the nodes under test. It passes only as fast as the nodes work, so a slow machine or a slow disk causes
//! no election.

use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};

use codeq_cluster::{Clock, Handle, Millis, Stage};

use crate::register::Register;

/// One tick of consensus time. Each step also takes at least this long in real time, which pings and reports use.
const STEP: Millis = Millis(50);

/// The age of the last frame from a connected member beyond which time waits: half of the election timeout.
const SILENCE_MAX: Millis = Millis(250);

/// A manual clock, and a thread that advances it by a step whenever all nodes have kept up with the previous one.
/// Dropping this value stops the nodes.
pub(crate) struct Time {
    pub(crate) clock: Clock,
    nodes: Sender<Handle<Register>>,
}

impl Time {
    pub(crate) fn start() -> Time {
        let (nodes, added) = channel();
        let clock = Clock::manual();
        let advanced = clock.clone();
        std::thread::spawn(move || run(&advanced, &added));
        Time { clock, nodes }
    }

    /// Makes time wait for a node that uses the clock.
    pub(crate) fn wait_for(&self, node: &Handle<Register>) {
        self.nodes.send(node.clone()).expect("the thread runs");
    }
}

fn run(clock: &Clock, added: &Receiver<Handle<Register>>) {
    let mut nodes = Vec::new();
    loop {
        nodes.retain(|node: &Handle<Register>| node.stage() != Stage::Stopped);
        match added.try_recv() {
            Ok(node) => {
                nodes.push(node);
                continue;
            }
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) if !nodes.iter().any(takes_turns) => return,
            Err(TryRecvError::Disconnected) => nodes.iter().for_each(Handle::stop),
        }
        if nodes.iter().all(has_kept_up) {
            clock.advance(STEP);
        }
        std::thread::park_timeout(STEP.to_std());
    }
}

fn takes_turns(node: &Handle<Register>) -> bool {
    matches!(node.stage(), Stage::Running | Stage::Draining)
}

/// Whether a node has performed its tick, and has read what the connected members have sent.
fn has_kept_up(node: &Handle<Register>) -> bool {
    if !takes_turns(node) {
        let is_loading = matches!(node.stage(), Stage::Starting(_)) && node.cluster().is_some();
        return !is_loading;
    }
    let look = node.inspect();
    let mut silences = look.contacts.values().filter(|contact| contact.connected).filter_map(|contact| contact.heard);
    look.last_turn < STEP && silences.all(|silence| silence <= SILENCE_MAX)
}
