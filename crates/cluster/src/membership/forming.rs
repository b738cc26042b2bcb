//! How a node joins a cluster: it greets the nodes that it knows until it has founded a cluster with them or was
//! admitted to one. The rules are in [`replica::forming`].

use std::sync::Arc;

use base::machine::StateMachine;
use base::{Incarnation, Millis, Mono};
use replica::Member;
use replica::forming::{Conflict, Forming, Greeting, Proposal, Step};
use storage::StorageError;
use tokio::sync::{mpsc, oneshot};

use crate::config::PeerConfig;
use crate::events::reminders::{Notification, Reminder};
use crate::events::{Draft, Level};
use crate::membership::discovery::{Discovery, GREETING_INTERVAL, Joined};
use crate::peer::connection::{ask, greet};
use crate::start::identity::random_incarnation;
use crate::state::State;

/// Makes an accepted proposal durable.
pub(crate) type StoreProposal = Box<dyn Fn(&Proposal) -> Result<(), StorageError> + Send>;

/// Time without a cluster after which a node logs it. Nodes that start together find each other within this time.
const LOG_AFTER: Millis = Millis(3_000);

/// Greets the nodes at these addresses, and the nodes that those know, until this node belongs to a cluster. The
/// receiver gets the result.
pub(crate) fn find_cluster<S: StateMachine>(
    state: &Arc<State<S>>,
    addresses: Vec<String>,
    accept: StoreProposal,
) -> oneshot::Receiver<Result<Joined, StorageError>> {
    let (form, formed) = oneshot::channel();
    let received = state.membership.discovery.begin();
    state.membership.greeting.lock().acquaintances = addresses;
    let runtime = state.peers.runtime.get().expect("it is made before the thread starts");
    let state = state.clone();
    runtime.clone().spawn(async move {
        if let Some(joined) = form_cluster(&state, received, accept).await {
            state.membership.discovery.end();
            // An error means that the node has stopped.
            let _ = form.send(joined);
        }
    });
    formed
}

/// Returns `None` if the node has stopped.
async fn form_cluster<S: StateMachine>(
    state: &Arc<State<S>>,
    mut received: mpsc::UnboundedReceiver<Discovery>,
    accept: StoreProposal,
) -> Option<Result<Joined, StorageError>> {
    let mut forming = Forming::new(state.membership.greeting());
    let begun = state.clock.now().mono;
    let mut waiting = Reminder::default();
    let mut greeted = Vec::new();
    let mut asking: Option<tokio::task::JoinHandle<()>> = None;
    let mut interval = crate::clock::interval(GREETING_INTERVAL);
    loop {
        let now: Mono = state.clock.now().mono;
        let steps = tokio::select! {
            heard = received.recv() => match heard {
                Some(Discovery::Greeting(greeting, address)) => forming.on_greeting(now, *greeting, address.as_deref()),
                Some(Discovery::Addresses(addresses)) => {
                    addresses.iter().for_each(|address| forming.meet(address));
                    Vec::new()
                }
                Some(Discovery::Refused { address, reason }) => {
                    forming.on_obstacle(now, &address, &reason);
                    Vec::new()
                }
                Some(Discovery::Admitted(cluster)) => {
                    state.membership.greeting.lock().cluster = Some(cluster.id);
                    return Some(Ok(Joined::Admitted(cluster)));
                }
                None => return None,
            },
            _ = interval.tick() => {
                let random: Incarnation = random_incarnation();
                forming.tick(now, random)
            }
        };
        for step in steps {
            match step {
                Step::Accept(proposal) => {
                    let text = format!("cluster {} proposed by {}", proposal.cluster, proposal.first);
                    let proposed = Draft::new(Level::Debug, "raft.bootstrap.proposed", text)
                        .with("by", &*proposal.first)
                        .with("proposal", proposal.cluster.to_string());
                    state.events.emit(proposed);
                    if let Err(failure) = accept(&proposal) {
                        return Some(Err(failure));
                    }
                    forming.on_accepted(proposal);
                }
                Step::Formed(proposal) => {
                    let mut own = state.membership.greeting.lock();
                    own.accepted = Some(proposal.clone());
                    own.cluster = Some(proposal.cluster);
                    drop(own);
                    return Some(Ok(Joined::Founded(proposal)));
                }
                Step::Ask(address) => {
                    if asking.as_ref().is_none_or(tokio::task::JoinHandle::is_finished) {
                        asking = Some(tokio::spawn(ask(state.clone(), address)));
                    }
                }
                Step::Several(names) => {
                    let names = names.join(", ");
                    tracing::warn!(
                        target: "raft",
                        event = "raft.bootstrap.several",
                        "cluster.bootstrap is set on several nodes: {names}; set it on one of them only. This node \
                         proposes the cluster"
                    );
                }
                Step::Conflict(Conflict { other, theirs, ours, text }) => {
                    let conflict = Draft::new(Level::Error, "raft.bootstrap.conflict", &*text)
                        .with("other", other)
                        .with("theirs", theirs)
                        .with("ours", ours);
                    state.events.emit(conflict);
                }
            }
        }
        let own = forming.greeting();
        for address in &own.acquaintances {
            if !greeted.contains(address) && *address != own.me.peer {
                greeted.push(address.clone());
                tokio::spawn(greet(state.clone(), address.clone()));
            }
        }
        *state.membership.greeting.lock() = own.clone();
        let progress = forming.progress(now, &state.membership.wait_reason.lock());
        let age = now - begun;
        let (expect, known, missing) = forming.known(now);
        if let Some(said) = waiting.check(now, age >= LOG_AFTER) {
            // Warns once and repeats at the level `debug`, because a node may wait for a long time.
            let level = if said == Notification::Began { Level::Warn } else { Level::Debug };
            let text = format!("this node does not belong to a cluster yet: {progress}");
            let waits = Draft::new(level, "raft.bootstrap.waiting", text)
                .with("expect", expect)
                .with("known", known)
                .with("missing", missing);
            state.events.emit(if said == Notification::Began { waits } else { waits.unkept() });
        }
        state.published.status.send_if_modified(|status| status.is_unjoined(&progress));
    }
}

/// The greeting of a node without a cluster.
pub(crate) fn own_greeting(config: &PeerConfig, me: Member, shards: u16) -> Greeting {
    Greeting {
        label: config.label.clone(),
        me,
        shards,
        plan: config.plan.clone(),
        bootstrap: config.bootstrap,
        accepted: None,
        cluster: None,
        acquaintances: Vec::new(),
    }
}
