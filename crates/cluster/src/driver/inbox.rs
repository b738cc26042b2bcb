//! The queues between other threads and the loop: bounded queues of requests, one for each shard.
//!
//! A full queue refuses a request at once, so a refused request has had no effect. The loop sleeps only when all queues
//! are empty; a thread that queues something wakes it.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread::Thread;
use std::time::Duration;

use base::machine::StateMachine;
use base::{Index, ShardId};
use crossbeam_queue::{ArrayQueue, SegQueue};
use replica::node::MESSAGES_MAX;
use replica::recall::Recall;
use replica::{Event, FetchResult, Logged, Members, Message, NodeControl, RestoreId};
use storage::StorageError;
use storage::checkpoint::RowReader;

use crate::checkpoints::readers::READERS;
use crate::requests::replies::ReplyTo;

/// States of the loop. While it dozes, requests do not wake it.
const AWAKE: u8 = 0;
const DOZING: u8 = 1;
const ASLEEP: u8 = 2;

/// A checkpoint is durable, or shown.
pub(crate) struct Saved {
    pub(crate) shard: ShardId,
    pub(crate) index: Index,
    /// Time spent writing it.
    pub(crate) took: Duration,
}

/// Commands for the loop other than client requests. There are only a few at a time, or one for each waiting request.
pub(crate) enum Control<S: StateMachine> {
    /// An event for the replica.
    Node(NodeControl<S, ReplyTo<S>>),
    /// A snapshot is the shard's checkpoint now, with this state.
    Installed(ShardId, Box<S>, [Box<dyn RowReader>; READERS]),
    /// A staged part of a backup is the shard's checkpoint now, with this state and these members.
    Restored(ShardId, Box<S>, Box<Members>, [Box<dyn RowReader>; READERS]),
    /// A checkpoint is durable, or shown.
    Saved(Saved),
    /// A job of the log has ended after this time.
    Logged(Logged, Duration),
    /// A fetch has ended, with the first error of its reads.
    Fetched(FetchResult<S>, Option<StorageError>),
    /// Writing the log, a checkpoint or a file has failed, or data on disk is damaged.
    Failed(StorageError),
    /// Another cluster has this node's name among its members.
    Recalled(Box<Recall>),
    /// Transfer the leadership of a group, if this node is the leader.
    Transfer(ShardId, u64),
    /// Decide the disputes of one shard, or of all, for this node, as the named operator asks.
    Trust(Option<ShardId>, String, tokio::sync::oneshot::Sender<Result<String, crate::admin::action::Refused>>),
    /// The node that runs the current restore has reported.
    StillRestoring(RestoreId),
    /// Stop: answer waiting clients, write a last checkpoint, end.
    Stop,
}

impl<S: StateMachine> From<NodeControl<S, ReplyTo<S>>> for Control<S> {
    fn from(control: NodeControl<S, ReplyTo<S>>) -> Control<S> {
        Control::Node(control)
    }
}

impl<S: StateMachine> From<Event<S, ReplyTo<S>>> for Control<S> {
    fn from(event: Event<S, ReplyTo<S>>) -> Control<S> {
        Control::Node(NodeControl::Event(event))
    }
}

/// The queues in front of the loop.
pub(crate) struct Inbox<S: StateMachine> {
    shards: Vec<ArrayQueue<Event<S, ReplyTo<S>>>>,
    /// From other members.
    messages: ArrayQueue<(ShardId, Message)>,
    control: SegQueue<Control<S>>,
    rest: AtomicU8,
    owner: OnceLock<Thread>,
}

impl<S: StateMachine> Inbox<S> {
    /// Queues for `shards` shards of `depth` requests each.
    pub(crate) fn new(shards: u16, depth: usize) -> Inbox<S> {
        Inbox {
            shards: (0..shards).map(|_| ArrayQueue::new(depth)).collect(),
            messages: ArrayQueue::new(MESSAGES_MAX),
            control: SegQueue::new(),
            rest: AtomicU8::new(AWAKE),
            owner: OnceLock::new(),
        }
    }

    /// Queues a request. False: the shard's queue is full.
    ///
    /// # Panics
    /// The shard does not exist.
    pub(crate) fn push(&self, shard: ShardId, event: Event<S, ReplyTo<S>>) -> bool {
        let taken = self.shards[usize::from(shard.0)].push(event).is_ok();
        if taken && self.rest.compare_exchange(ASLEEP, AWAKE, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
            self.unpark();
        }
        taken
    }

    /// Whether the shard exists.
    pub(crate) fn has(&self, shard: ShardId) -> bool {
        usize::from(shard.0) < self.shards.len()
    }

    /// Queues messages from another member. Messages that do not fit are dropped; Raft sends them again.
    pub(crate) fn deliver(&self, messages: Vec<(ShardId, Message)>) {
        for message in messages {
            // A full queue means that the loop is too slow. Losing messages is then the same as on an overloaded
            // network.
            let _ = self.messages.push(message);
        }
        self.wake();
    }

    pub(crate) fn pop_message(&self) -> Option<(ShardId, Message)> {
        self.messages.pop()
    }

    pub(crate) fn control(&self, control: impl Into<Control<S>>) {
        self.control.push(control.into());
        self.wake();
    }

    /// Wakes the loop if it sleeps.
    pub(crate) fn wake(&self) {
        if self.rest.swap(AWAKE, Ordering::SeqCst) != AWAKE {
            self.unpark();
        }
    }

    fn unpark(&self) {
        self.owner.get().into_iter().for_each(Thread::unpark);
    }

    pub(crate) fn pop(&self, shard: ShardId) -> Option<Event<S, ReplyTo<S>>> {
        self.shards[usize::from(shard.0)].pop()
    }

    pub(crate) fn pop_control(&self) -> Option<Control<S>> {
        self.control.pop()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.control.is_empty() && self.messages.is_empty() && self.shards.iter().all(ArrayQueue::is_empty)
    }

    /// Whether the request queues are empty.
    pub(crate) fn has_no_requests(&self) -> bool {
        self.shards.iter().all(ArrayQueue::is_empty)
    }

    /// The number of queued requests of all shards.
    pub(crate) fn len(&self) -> usize {
        self.shards.iter().map(ArrayQueue::len).sum()
    }

    /// Drops the commands for a loop that has ended, except the one to stop: another loop may follow. Returns the first
    /// failure among them.
    pub(crate) fn end_of_loop(&self) -> Option<StorageError> {
        let mut failure = None;
        for control in (0..self.control.len()).filter_map(|_| self.control.pop()) {
            match control {
                Control::Failed(failed) => failure = failure.or(Some(failed)),
                Control::Stop => self.control.push(Control::Stop),
                _ => {}
            }
        }
        failure
    }

    /// The loop's thread calls this once, before it sleeps for the first time.
    pub(crate) fn own(&self) {
        let first = self.owner.set(std::thread::current());
        assert!(first.is_ok(), "a node has one loop");
    }

    /// Sleeps until a thread queues something, at most `longest`.
    pub(crate) fn sleep(&self, longest: Duration) {
        self.park(ASLEEP, longest);
    }

    /// Sleeps like [`Inbox::sleep`], but lets requests gather meanwhile.
    pub(crate) fn doze(&self, longest: Duration) {
        self.park(DOZING, longest);
    }

    fn park(&self, rest: u8, longest: Duration) {
        self.rest.store(rest, Ordering::SeqCst);
        // A thread may have queued something before it could see the state.
        if self.control.is_empty() && self.messages.is_empty() && (rest == DOZING || self.has_no_requests()) {
            std::thread::park_timeout(longest);
        }
        self.rest.store(AWAKE, Ordering::SeqCst);
    }
}
