//! Decides when each call starts: follows the leadership, the inbox and the times of retries.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::{Millis, Mono, ShardId};
use cluster::Freshness;
use config::settings::WebhookSettings;
use observe::duties::CallKind;
use queue::subscriptions::HOME;
use queue::webhooks::{Callback, CallbackId, CallbacksOf};
use service::queries;
use tokio::task::{Id, JoinSet};

use crate::runner::Duty;
use crate::wakeup::POLL_INTERVAL;
use crate::webhooks::callbacks::{Next, PendingCallback, deliver};
use crate::webhooks::clients;
use crate::webhooks::courier::Courier;
use crate::webhooks::inbox::Inbox;
use crate::webhooks::lanes::{Lanes, Target};
use crate::webhooks::notifications::{depth, notify};
use crate::webhooks::ready::{Notice, Ready};
use crate::webhooks::sender::Sender;

/// Number of callbacks that are read at once.
const PAGE: usize = 500;

/// Minimum time between two reads of all subscriptions.
const REFRESH: Duration = Duration::from_secs(1);

/// A call to make.
#[derive(Clone, Debug)]
enum Job {
    Callback(PendingCallback),
    Ready(Box<Notice>),
}

/// Identifies a callback in the cluster.
type Key = (ShardId, CallbackId);

/// Where a callback is.
enum Place {
    /// It waits for this time of the node's clock.
    Later(Mono),
    /// It waits for its turn or is on its way. `again`: it was restarted meanwhile, and is due at this time.
    Lanes { again: Option<Mono> },
}

/// Starts the calls. Those in progress at the stop are repeated by the next leader.
pub(crate) struct Dispatcher {
    courier: Arc<Courier>,
    inbox: Arc<Inbox>,
    /// The settings of `sender` and `lanes`.
    settings: Arc<WebhookSettings>,
    sender: Arc<Sender>,
    lanes: Lanes<Job>,
    /// Callbacks that wait for their next try.
    later: BTreeMap<(Mono, Key), (Target, PendingCallback)>,
    /// Callbacks in `lanes`, in `later` or on their way.
    known: HashMap<Key, Place>,
    calls: JoinSet<(Next, Option<bool>)>,
    running: HashMap<Id, (Target, Job)>,
    ready: Ready,
    /// When the subscriptions may be read again, if they have changed.
    refresh: Option<Instant>,
    refreshed: Instant,
}

impl Duty for Dispatcher {
    async fn run(&mut self) {
        let inbox = self.inbox.clone();
        let mut next_poll = Instant::now();
        loop {
            // Turns can be as frequent as ended tasks, so the leadership is not checked in each.
            if next_poll <= Instant::now() {
                self.follow_leadership().await;
                next_poll = Instant::now() + POLL_INTERVAL;
            }
            self.take_news().await;
            self.take_due().await;
            self.follow_settings();
            while let Some((target, job)) = self.lanes.start() {
                self.start(target, job);
            }
            let now = self.courier.shards.monotonic();
            let wait = |time: Mono| Duration::from_millis(time.0.saturating_sub(now.0));
            let next_retry = self.later.keys().next().map(|(time, _)| Instant::now() + wait(*time));
            let due = [Some(next_poll), next_retry, self.ready.next(), self.refresh].into_iter().flatten().min();
            tokio::select! {
                () = inbox.wakeup.wait_until(due) => {}
                Some(ended) = self.calls.join_next_with_id() => self.end(ended),
            }
            while let Some(ended) = self.calls.try_join_next_with_id() {
                self.end(ended);
            }
        }
    }
}

impl Dispatcher {
    pub(crate) fn new(courier: Arc<Courier>, inbox: Arc<Inbox>) -> Dispatcher {
        let settings = courier.webhooks.settings();
        Dispatcher {
            lanes: Lanes::new(settings.calls_max),
            sender: Arc::new(Sender::new(settings.clone(), clients::system)),
            settings,
            courier,
            inbox,
            later: BTreeMap::new(),
            known: HashMap::new(),
            calls: JoinSet::new(),
            running: HashMap::new(),
            ready: Ready::default(),
            refresh: Some(Instant::now()),
            refreshed: Instant::now(),
        }
    }

    fn follow_settings(&mut self) {
        let settings = self.courier.webhooks.settings();
        if !Arc::ptr_eq(&settings, &self.settings) {
            self.lanes.set_running_max(settings.calls_max);
            self.sender = Arc::new(Sender::new(settings.clone(), clients::system));
            self.settings = settings;
        }
    }

    /// Reads the callbacks of the shards that this node has begun to lead.
    async fn follow_leadership(&mut self) {
        let led: BTreeSet<ShardId> = self.courier.shards.led().collect();
        self.inbox.news.lock().led.retain(|shard| led.contains(shard));
        for shard in led {
            // From now on, new callbacks arrive as signals.
            let is_new = self.inbox.news.lock().led.insert(shard);
            if is_new && self.read_callbacks(shard).await.is_none() {
                self.inbox.news.lock().led.remove(&shard);
            }
        }
    }

    async fn read_callbacks(&mut self, shard: ShardId) -> Option<()> {
        let mut of = CallbacksOf { has_failed: Some(false), limit: PAGE, ..CallbacksOf::default() };
        loop {
            let question = queries::callbacks(of.clone());
            let (_, page) = self.courier.shards.read(shard, question, Freshness::STALE).await.ok()?;
            for callback in page.found {
                let wait = Millis(callback.due.0.saturating_sub(page.now.0));
                self.add(&callback, self.courier.shards.monotonic() + wait);
            }
            of.from = page.next;
            if page.next.is_none() {
                break;
            }
        }
        if !self.ready.is_empty() {
            self.note_ready(shard).await;
        }
        Some(())
    }

    /// Notes the queues of a shard that have ready tasks already.
    async fn note_ready(&self, shard: ShardId) {
        if let Ok((_, queues)) = self.courier.shards.read(shard, queries::all_queues(), Freshness::STALE).await {
            let full = queues.into_iter().filter(|queue| queue.depth.ready_total() > 0);
            self.inbox.news.lock().ready.extend(full.map(|queue| (queue.tenant, queue.command)));
        }
    }

    /// Plans the next try of a callback. For a known one, the earlier time applies.
    fn add(&mut self, callback: &Callback, due: Mono) {
        let key = (callback.task.shard, callback.id());
        match self.known.get_mut(&key) {
            Some(Place::Lanes { again }) => *again = Some(due),
            Some(Place::Later(planned)) if *planned <= due => {}
            known => {
                if let Some(Place::Later(planned)) = known {
                    self.later.remove(&(*planned, key));
                }
                self.plan(Target::of(&callback.tenant, &callback.url), PendingCallback::of(callback), due);
            }
        }
    }

    fn plan(&mut self, target: Target, pending: PendingCallback, due: Mono) {
        let key = (pending.task.shard, pending.id);
        self.known.insert(key, Place::Later(due));
        self.later.insert((due, key), (target, pending));
    }

    async fn take_news(&mut self) {
        let (callbacks, ready) = {
            let mut news = self.inbox.news.lock();
            if std::mem::take(&mut news.subscriptions) {
                self.refresh.get_or_insert(self.refreshed + REFRESH);
            }
            (std::mem::take(&mut news.callbacks), std::mem::take(&mut news.ready))
        };
        for callback in callbacks {
            if callback.has_failed {
                self.courier.metrics.calls.add(CallKind::TaskResult, &callback.command, false);
                let task = callback.task;
                tracing::warn!(event = "webhook.dropped", %task, "too many callbacks wait for delivery");
            } else {
                self.add(&callback, self.courier.shards.monotonic());
            }
        }
        let now = Instant::now();
        if self.refresh.is_some_and(|time| time <= now) {
            self.read_subscriptions().await;
        }
        let minute = self.courier.shards.now().0 / 60_000;
        for (tenant, command) in ready {
            let notices = self.ready.notify(&tenant, &command, now, minute);
            notices.into_iter().for_each(|notice| self.announce(notice));
        }
    }

    async fn read_subscriptions(&mut self) {
        let read = self.courier.shards.read(HOME, queries::subscriptions(None), Freshness::STALE).await;
        let Ok((_, subscriptions)) = read else {
            self.refresh = Some(Instant::now() + REFRESH);
            return;
        };
        let was_empty = self.ready.is_empty();
        self.ready.set(subscriptions);
        self.refresh = None;
        self.refreshed = Instant::now();
        self.inbox.has_subscriptions.store(!self.ready.is_empty(), Ordering::Relaxed);
        self.courier.metrics.calls.set_subscriptions(self.ready.by_command());
        if was_empty && !self.ready.is_empty() {
            let led: Vec<ShardId> = self.inbox.news.lock().led.iter().copied().collect();
            for shard in led {
                self.note_ready(shard).await;
            }
            self.inbox.wakeup.wake();
        }
    }

    /// Moves the callbacks whose next try is due, and notifies the subscriptions that missed something during their
    /// interval.
    async fn take_due(&mut self) {
        let now = Instant::now();
        let of_node = self.courier.shards.monotonic();
        while let Some(entry) = self.later.first_entry().filter(|entry| entry.key().0 <= of_node) {
            let ((_, key), (target, pending)) = entry.remove_entry();
            self.known.insert(key, Place::Lanes { again: None });
            self.lanes.push(&target, Job::Callback(pending));
        }
        for (subscription, missed) in self.ready.missed(now) {
            let mut full = BTreeSet::new();
            for command in missed {
                if depth(&self.courier.shards, &subscription.tenant, &command).await > 0 {
                    full.insert(command);
                }
            }
            if let Some(notice) = self.ready.resume(&subscription, full, now) {
                self.announce(notice);
            }
        }
    }

    fn announce(&mut self, notice: Notice) {
        let target = Target::of(&notice.0.tenant, &notice.0.url);
        self.lanes.push(&target, Job::Ready(Box::new(notice)));
    }

    fn start(&mut self, target: Target, job: Job) {
        let (courier, sender) = (self.courier.clone(), self.sender.clone());
        let call = match job.clone() {
            Job::Callback(pending) => {
                self.known.insert((pending.task.shard, pending.id), Place::Lanes { again: None });
                self.calls.spawn(deliver(courier, sender, pending))
            }
            Job::Ready(notice) => self.calls.spawn(async move { (Next::Over, notify(courier, sender, *notice).await) }),
        };
        self.running.insert(call.id(), (target, job));
    }

    fn end(&mut self, ended: Result<(Id, (Next, Option<bool>)), tokio::task::JoinError>) {
        // The panic handler has logged the bug.
        let (id, (next, has_answered)) = ended.unwrap_or_else(|bug| (bug.id(), (Next::After(POLL_INTERVAL), None)));
        let (target, job) = self.running.remove(&id).expect("a call is known until it ends");
        self.lanes.end(&target, has_answered);
        let Job::Callback(mut pending) = job else { return };
        let again = match self.known.remove(&(pending.task.shard, pending.id)) {
            Some(Place::Lanes { again }) => again,
            _ => None,
        };
        let due = match next {
            Next::Over => None,
            Next::Deposed => {
                self.inbox.news.lock().led.remove(&pending.task.shard);
                None
            }
            Next::At { due, tries } => {
                pending.tries = tries;
                Some(due)
            }
            Next::After(wait) => Some(self.courier.shards.monotonic() + Millis(wait.as_millis() as u64 + 1)),
        };
        if let Some(due) = due.into_iter().chain(again).min() {
            self.plan(target, pending, due);
        }
    }
}
