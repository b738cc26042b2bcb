//! The queues of this node with their rates, sorted and filtered for dashboards. A copy: the node's loop answers only
//! which queues have changed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::ShardId;
use queue::outcome::{QueueStats, Totals};

use crate::activity::{Backlog, Subject};
use crate::live::alarms::{Alarm, AlarmState};
use crate::live::parts::{Part, Parts};

/// Maximum number of queues in the copy. Empty queues leave it to make room.
const QUEUES_MAX: usize = 100_000;

/// Time without a change after which an empty queue can leave the copy, and time between searches for such queues, in
/// milliseconds.
const IDLE_MS: u64 = 5 * 60_000;

/// Maximum number of queues with points, the most recently active ones.
const POINTED_MAX: usize = 10_000;

/// Number of points of a queue: 5 minutes.
pub(crate) const POINTS: usize = 60;

/// The interval of a point.
pub const POINT_MS: u64 = 5_000;

/// Number of points from which the rates are derived.
const RATED: usize = 2;

/// Maximum number of different lists that dashboards show at a time.
const LISTS_MAX: usize = 50;

/// Number of ticks after which a list that no dashboard shows is forgotten.
const LIST_TICKS: u64 = 10;

/// Maximum number of a queue's alarms that a tenant gets.
const ALARMS_MAX: usize = 20;

/// What happened to a queue in 5 seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Point {
    /// Ready tasks at the end.
    pub ready: u32,
    /// Tasks that were created.
    pub created: u32,
    /// Tasks that were claimed.
    pub claimed: u32,
    /// Tasks that were completed.
    pub completed: u32,
    /// Tasks that failed.
    pub failed: u32,
    /// Tasks that became dead letters.
    pub dead: u32,
}

/// A queue.
#[derive(Debug)]
pub struct TrackedQueue {
    /// Its state at the last tick.
    pub stats: QueueStats,
    shard: ShardId,
    /// The listing of the shard that contained the queue.
    listing: u64,
    /// The totals at the end of the last point.
    pointed: Totals,
    /// The latest points. Empty: nothing has happened for 5 minutes, or too many other queues are more active.
    pub points: VecDeque<Point>,
    /// The time of the last change that this node has seen, in milliseconds since the Unix epoch.
    seen_at: u64,
    watch: AlarmState,
}

/// What a dashboard shows of a queue in a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// Ready tasks.
    pub ready: u64,
    /// Tasks that wait for their start time.
    pub delayed: u64,
    /// Tasks that wait for their next attempt.
    pub retrying: u64,
    /// Leased tasks.
    pub leased: u64,
    /// Dead letters.
    pub dead: u64,
    /// Created and ended tasks in 10 seconds.
    pub rates: [u64; 2],
    /// When the oldest ready task became ready, in milliseconds since the Unix epoch.
    pub oldest_ready: Option<u64>,
    /// Workers that hold leases.
    pub consumers: u64,
    /// Whether the queue is paused.
    pub paused: bool,
}

impl TrackedQueue {
    /// The number of tasks that were created and that ended in the last 10 seconds.
    pub fn rates(&self) -> [u64; 2] {
        let last = self.points.iter().rev().take(RATED);
        let (mut created, mut ended) = (0, 0);
        for point in last {
            created += u64::from(point.created);
            ended += u64::from(point.completed) + u64::from(point.failed) + u64::from(point.dead);
        }
        // A new queue has only one point yet.
        let factor = if self.points.len() == 1 { RATED as u64 } else { 1 };
        [created * factor, ended * factor]
    }

    /// Returns its row in a list.
    pub fn row(&self) -> Row {
        let QueueStats { depth, consumers, pause, oldest_ready, .. } = &self.stats;
        Row {
            ready: depth.ready_total(),
            delayed: depth.delayed,
            retrying: depth.retrying,
            leased: depth.leased,
            dead: depth.dead,
            rates: self.rates(),
            oldest_ready: oldest_ready.map(|since| since.0),
            consumers: *consumers,
            paused: pause.is_some(),
        }
    }

    fn is_empty(&self) -> bool {
        tasks_of(&self.stats) == [0; 5]
    }

    /// Ends a point.
    fn point(&mut self) {
        let (now, before) = (self.stats.totals, std::mem::replace(&mut self.pointed, self.stats.totals));
        let count = |now: u64, before: u64| now.saturating_sub(before).min(u64::from(u32::MAX)) as u32;
        let point = Point {
            ready: count(self.stats.depth.ready_total(), 0),
            created: count(now.created, before.created),
            claimed: count(now.claimed, before.claimed),
            completed: count(now.completed, before.completed),
            failed: count(now.failed, before.failed),
            dead: count(now.dead, before.dead),
        };
        let is_quiet = |point: &Point| Point { ready: 0, ..*point } == Point::default();
        if self.points.is_empty() && is_quiet(&point) {
            return;
        }
        if self.points.len() == POINTS {
            self.points.pop_front();
        }
        self.points.push_back(point);
        if self.points.len() == POINTS && self.points.iter().all(is_quiet) {
            self.points = VecDeque::new();
        }
    }
}

/// The tasks of a queue by state: ready, delayed, retrying, leased, dead.
fn tasks_of(stats: &QueueStats) -> [u64; 5] {
    let depth = &stats.depth;
    [depth.ready_total(), depth.delayed, depth.retrying, depth.leased, depth.dead]
}

/// A tenant's queues together.
#[derive(Debug, Default)]
pub struct OfTenant {
    queues: BTreeMap<Arc<str>, TrackedQueue>,
    /// The tasks of all queues by state, as `tasks_of` orders them.
    pub tasks: [u64; 5],
    /// The number of queues with ready tasks.
    ready_queues: u64,
    /// When the oldest ready task became ready, in milliseconds since the Unix epoch.
    pub oldest_ready: Option<u64>,
    /// The number of paused queues.
    pub paused: u64,
    /// The alarms of the queues, at most `ALARMS_MAX`.
    pub alarms: Vec<Alarm>,
}

impl OfTenant {
    /// Finds a queue by name.
    pub fn queue(&self, command: &str) -> Option<&TrackedQueue> {
        self.queues.get(command)
    }

    pub(crate) fn backlog(&self) -> Backlog {
        Backlog { tasks: self.tasks, ready_queues: self.ready_queues, oldest_ready: self.oldest_ready }
    }

    /// Returns the number of queues.
    pub fn len(&self) -> usize {
        self.queues.len()
    }

    /// Whether the tenant has no queue.
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }
}

/// Sort order of a list. Those by number begin with the largest one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Order {
    /// By name.
    #[default]
    Command,
    /// Most ready tasks first.
    Ready,
    /// Most delayed tasks first.
    Delayed,
    /// Most leased tasks first.
    Leased,
    /// Most dead letters first.
    Dead,
    /// Highest rate of created tasks first.
    In,
    /// Highest rate of ended tasks first.
    Out,
    /// By the time since which a task is ready. Queues without a ready task come last.
    Oldest,
    /// Most work first: ready, retrying and leased tasks, and those that ended in the last 10 seconds.
    Busy,
}

impl Order {
    /// All orders with their names in the API.
    pub const NAMES: [(Order, &'static str); 9] = [
        (Order::Command, "command"),
        (Order::Ready, "-ready"),
        (Order::Delayed, "-delayed"),
        (Order::Leased, "-leased"),
        (Order::Dead, "-dead"),
        (Order::In, "-in"),
        (Order::Out, "-out"),
        (Order::Oldest, "oldest"),
        (Order::Busy, "-busy"),
    ];

    /// Returns the order with this name.
    pub fn named(name: &str) -> Option<Order> {
        Order::NAMES.into_iter().find(|(_, known)| *known == name).map(|(order, _)| order)
    }

    /// The number by which a list is sorted, ascending.
    fn key(self, queue: &TrackedQueue) -> u64 {
        let depth = &queue.stats.depth;
        u64::MAX
            - match self {
                Order::Command => u64::MAX,
                Order::Ready => depth.ready_total(),
                Order::Delayed => depth.delayed,
                Order::Leased => depth.leased,
                Order::Dead => depth.dead,
                Order::In => queue.rates()[0],
                Order::Out => queue.rates()[1],
                Order::Busy => depth.ready_total() + depth.retrying + depth.leased + queue.rates()[1],
                Order::Oldest => queue.stats.oldest_ready.map_or(0, |since| u64::MAX - since.0),
            }
    }
}

/// Selects and sorts the queues of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct List {
    /// The start of the name.
    pub prefix: String,
    /// A part of the name, in lower case.
    pub search: String,
    /// Only queues with tasks.
    pub non_empty: bool,
    /// Only paused queues, or only the others.
    pub paused: Option<bool>,
    /// Only these queues.
    pub commands: Option<BTreeSet<String>>,
    /// The order of the list.
    pub order: Order,
}

impl List {
    fn wants(&self, queue: &TrackedQueue) -> bool {
        let command = &*queue.stats.command;
        command.starts_with(&self.prefix)
            && (self.search.is_empty() || command.to_lowercase().contains(&self.search))
            && !(self.non_empty && queue.is_empty())
            && self.paused.is_none_or(|paused| paused == queue.stats.pause.is_some())
            && self.commands.as_ref().is_none_or(|commands| commands.contains(command))
    }
}

/// The place of a queue in a list: its number, and its name among equal numbers.
pub type QueueRank = (u64, Arc<str>);

/// The first queues of a list.
#[derive(Clone, Debug, Default)]
pub struct Listed {
    /// The queues, in order.
    pub places: Vec<QueueRank>,
    /// The number of queues in the whole list.
    pub total: usize,
}

/// The queues of this node.
#[derive(Default)]
pub struct Queues {
    tenants: BTreeMap<Arc<str>, OfTenant>,
    len: usize,
    parts: Parts,
    /// Shards with queues that did not fit into the copy.
    overfull: BTreeSet<ShardId>,
    /// A queue with tasks did not fit since the last tick.
    lacks_tasks: bool,
    /// The time at which idle queues left the copy to make room. From then on, an unknown queue is not necessarily new.
    dropped_at: Option<u64>,
    listings: BTreeMap<ShardId, u64>,
    /// The lists that dashboards show, as of a tick, with the tick of their last use.
    lists: BTreeMap<(Arc<str>, List, usize), (u64, Arc<Listed>)>,
}

impl Queues {
    /// Finds the queues of a tenant.
    pub fn tenant(&self, tenant: &str) -> Option<&OfTenant> {
        self.tenants.get(tenant)
    }

    /// Returns all tenants with their queues.
    pub fn tenants(&self) -> impl Iterator<Item = (&Arc<str>, &OfTenant)> {
        self.tenants.iter()
    }

    /// Returns the backlog of all tenants together, and of each tenant and queue that has live tasks.
    pub(crate) fn census(&self) -> Vec<(Subject, Backlog)> {
        let all = self.tenants.values().map(OfTenant::backlog).fold(Backlog::default(), Backlog::plus);
        let mut census = vec![(Subject::default(), all)];
        let no_command = Arc::<str>::default();
        for (tenant, own) in &self.tenants {
            let queues = own.queues.iter().map(|(command, queue)| (command, tasks_of(&queue.stats)));
            for (command, tasks) in queues.chain([(&no_command, own.tasks)]) {
                if !matches!(tasks, [0, 0, 0, 0, _]) {
                    let subject = Subject { tenant: tenant.clone(), command: command.clone() };
                    census.push((subject, Backlog { tasks, ..Backlog::default() }));
                }
            }
        }
        census
    }

    /// Whether queues are missing in the copy because there are too many.
    pub fn is_partial(&self) -> bool {
        self.dropped_at.is_some() || !self.overfull.is_empty()
    }

    /// Begins a complete listing of a shard's queues.
    pub(crate) fn begin_listing(&mut self, shard: ShardId) {
        self.overfull.remove(&shard);
        *self.listings.entry(shard).or_default() += 1;
    }

    /// Ends a complete listing: queues that it did not contain no longer exist.
    pub(crate) fn end_listing(&mut self, shard: ShardId, now: u64) {
        let listing = self.listings.get(&shard).copied().unwrap_or_default();
        for sum in self.parts.end_listing(shard, listing) {
            self.adopt(sum, true, now);
        }
        self.retain(|queue| queue.shard != shard || queue.listing == listing);
    }

    /// Adopts a queue that has changed. `is_listing`: the queue is a part of a complete listing, so it can be older
    /// than the copy.
    pub fn take(&mut self, shard: ShardId, stats: QueueStats, is_listing: bool, now: u64) {
        let listing = self.listings.get(&shard).copied().unwrap_or_default();
        let part = Part { shard, listing, stats };
        if !self.parts.wants(&part.stats) {
            return self.adopt(part, is_listing, now);
        }
        let totals = part.stats.totals;
        let (sum, is_new) = self.parts.put(part);
        let known = self.tenants.get_mut(&sum.stats.tenant).and_then(|own| own.queues.get_mut(&sum.stats.command));
        if let Some(known) = known.filter(|known| is_listing && is_new && known.stats.is_spread) {
            // The past of a part is not activity of the current point.
            known.pointed.add(&totals);
        }
        self.adopt(sum, is_listing, now);
    }

    fn adopt(&mut self, Part { shard, listing, stats }: Part, is_listing: bool, now: u64) {
        let tenant = self.tenants.entry(stats.tenant.clone()).or_default();
        let tasks = tasks_of(&stats);
        let tasks_before = match tenant.queues.get_mut(&stats.command) {
            Some(known) => {
                let before = tasks_of(&known.stats);
                known.watch.note(&known.stats, &stats, now);
                (known.stats, known.listing, known.shard, known.seen_at) = (stats, listing, shard, now);
                before
            }
            // Idle queues do not return.
            None if is_listing && self.dropped_at.is_some() && tasks == [0; 5] && stats.pause.is_none() => return,
            None if self.len >= QUEUES_MAX => {
                self.overfull.insert(shard);
                self.lacks_tasks |= tasks != [0; 5];
                return;
            }
            None => {
                self.len += 1;
                // Nothing is known of what happened to the queue before.
                let is_new = !is_listing && self.dropped_at.is_none();
                let pointed = if is_new { Totals::default() } else { stats.totals };
                let watch = AlarmState::new(now);
                let command = stats.command.clone();
                let known =
                    TrackedQueue { stats, shard, listing, pointed, points: VecDeque::new(), seen_at: now, watch };
                tenant.queues.insert(command, known);
                [0; 5]
            }
        };
        for place in 0..tasks.len() {
            tenant.tasks[place] = tenant.tasks[place] + tasks[place] - tasks_before[place];
        }
    }

    /// Looks through all queues, after all changes of a tick. `ends_points`: 5 seconds have passed since the previous
    /// points. Returns whether there is room again, so that the shards should be listed again.
    pub fn look(&mut self, tick: u64, now: u64, ends_points: bool) -> bool {
        let mut pointed = 0;
        for tenant in self.tenants.values_mut() {
            (tenant.oldest_ready, tenant.paused, tenant.ready_queues) = (None, 0, 0);
            tenant.alarms.clear();
            for queue in tenant.queues.values_mut() {
                if ends_points {
                    queue.point();
                }
                pointed += usize::from(!queue.points.is_empty());
                tenant.paused += u64::from(queue.stats.pause.is_some());
                tenant.ready_queues += u64::from(queue.stats.depth.ready_total() > 0);
                let since = queue.stats.oldest_ready.map(|since| since.0);
                tenant.oldest_ready = tenant.oldest_ready.into_iter().chain(since).min();
                if tenant.alarms.len() < ALARMS_MAX {
                    let died = queue.points.iter().map(|point| u64::from(point.dead)).sum();
                    tenant.alarms.extend(queue.watch.alarms(&queue.stats, died, now));
                }
            }
        }
        if pointed > POINTED_MAX {
            self.drop_points(pointed - POINTED_MAX);
        }
        self.lists.retain(|_, (used, _)| *used + LIST_TICKS > tick);
        // Empty queues do not keep one with tasks waiting.
        let is_spare = |queue: &TrackedQueue| queue.is_empty() && queue.stats.pause.is_none();
        let is_urgent = std::mem::take(&mut self.lacks_tasks)
            && self.tenants.values().any(|tenant| tenant.queues.values().any(is_spare));
        let is_due = !self.overfull.is_empty() && self.dropped_at.is_none_or(|at| now >= at + IDLE_MS);
        let makes_room = is_urgent || is_due;
        if makes_room {
            self.dropped_at = Some(now);
            self.retain(|queue| !is_spare(queue) || (!is_urgent && now.saturating_sub(queue.seen_at) < IDLE_MS));
        }
        makes_room
    }

    /// Drops the points of the queues that changed least recently.
    fn drop_points(&mut self, count: usize) {
        let all = self.tenants.values_mut().flat_map(|tenant| tenant.queues.values_mut());
        let mut pointed: Vec<&mut TrackedQueue> = all.filter(|queue| !queue.points.is_empty()).collect();
        pointed.select_nth_unstable_by_key(count - 1, |queue| queue.seen_at);
        pointed[..count].iter_mut().for_each(|queue| queue.points = VecDeque::new());
    }

    fn retain(&mut self, stays: impl Fn(&TrackedQueue) -> bool) {
        for tenant in self.tenants.values_mut() {
            let tasks = &mut tenant.tasks;
            tenant.queues.retain(|_, queue| {
                let stays = stays(queue);
                if !stays {
                    self.len -= 1;
                    tasks.iter_mut().zip(tasks_of(&queue.stats)).for_each(|(sum, count)| *sum -= count);
                }
                stays
            });
        }
        self.tenants.retain(|_, tenant| !tenant.queues.is_empty());
    }

    /// The first `limit` queues of a list, as of this tick. Dashboards that show the same list share the answer.
    /// `None`: dashboards show too many different lists.
    pub fn shared(&mut self, tenant: &Arc<str>, list: &List, limit: usize, tick: u64) -> Option<Arc<Listed>> {
        let key = (tenant.clone(), list.clone(), limit);
        match self.lists.get(&key) {
            Some((used, listed)) if *used == tick => return Some(listed.clone()),
            None if self.lists.len() >= LISTS_MAX => return None,
            _ => {}
        }
        let listed = Arc::new(self.listed(tenant, list, None, limit));
        self.lists.insert(key, (tick, listed.clone()));
        Some(listed)
    }

    /// The first `limit` queues of a list that come after a place.
    pub fn listed(&self, tenant: &str, list: &List, after: Option<&QueueRank>, limit: usize) -> Listed {
        let queues = self.tenants.get(tenant).into_iter().flat_map(|tenant| tenant.queues.values());
        let wanted = queues.filter(|queue| list.wants(queue));
        let mut places: Vec<(u64, &Arc<str>)> =
            wanted.map(|queue| (list.order.key(queue), &queue.stats.command)).collect();
        let total = places.len();
        if let Some((key, command)) = after {
            places.retain(|place| *place > (*key, command));
        }
        if places.len() > limit {
            places.select_nth_unstable(limit);
            places.truncate(limit);
        }
        places.sort_unstable();
        Listed { places: places.into_iter().map(|(key, command)| (key, command.clone())).collect(), total }
    }
}

#[cfg(test)]
mod tests {
    use base::ScheduleTime;
    use queue::outcome::Depth;

    use super::*;

    const SHARD: ShardId = ShardId(0);

    fn stats(command: &str, ready: u64, created: u64) -> QueueStats {
        let mut depth = Depth::default();
        depth.ready[0] = ready;
        QueueStats {
            tenant: "acme".into(),
            command: command.into(),
            depth,
            totals: Totals { created, ..Totals::default() },
            oldest_ready: (ready > 0).then_some(ScheduleTime(created)),
            ..QueueStats::default()
        }
    }

    fn names(listed: &Listed) -> Vec<&str> {
        listed.places.iter().map(|(_, command)| &**command).collect()
    }

    /// Goal: sums follow the changes of the queues, and an empty queue does not count as ready.
    #[test]
    fn sums_follow_changes() {
        let mut queues = Queues::default();
        queues.begin_listing(SHARD);
        queues.take(SHARD, stats("old", 5, 1_000), true, 0);
        queues.end_listing(SHARD, 0);
        queues.take(SHARD, stats("old", 3, 1_002), false, 0);
        queues.take(SHARD, stats("new", 7, 9), false, 0);
        queues.take(SHARD, stats("empty", 0, 9), false, 0);
        queues.look(1, 0, false);
        let tenant = queues.tenant("acme").expect("it has queues");
        assert_eq!((tenant.tasks[0], tenant.ready_queues, tenant.len()), (10, 2, 3));
        let census = queues.census();
        let ready: Vec<_> = census.iter().map(|(of, backlog)| (&*of.tenant, &*of.command, backlog.tasks[0])).collect();
        assert_eq!(ready, [("", "", 10), ("acme", "new", 7), ("acme", "old", 3), ("acme", "", 10)]);
        // A backup without the new queues was restored.
        queues.begin_listing(SHARD);
        queues.take(SHARD, stats("old", 1, 900), true, 0);
        queues.end_listing(SHARD, 0);
        let tenant = queues.tenant("acme").expect("it has queues");
        assert_eq!((tenant.tasks[0], tenant.len()), (1, 1));
    }

    /// Goal: a spread queue is one queue, whose past is no activity, and which lasts as long as one of its parts.
    #[test]
    fn parts_add_up() {
        let (mut queues, shards) = (Queues::default(), [SHARD, ShardId(1)]);
        let mail = |queues: &Queues| Some(queues.tenant("acme")?.queue("mail")?.row());
        for shard in shards {
            queues.take(shard, QueueStats { is_spread: true, ..stats("mail", 5, 1_000) }, true, 0);
        }
        queues.look(1, 0, true);
        assert_eq!(mail(&queues).map(|row| (row.ready, row.rates)), Some((10, [0, 0])));
        for (shard, left) in shards.into_iter().zip([Some(5), None]) {
            queues.begin_listing(shard);
            queues.end_listing(shard, 0);
            assert_eq!(mail(&queues).map(|row| row.ready), left);
        }
    }

    /// Goal: each order puts the right queue first, pages continue after a place, and equal lists are evaluated once a
    /// tick.
    #[test]
    fn lists_are_sorted_and_shared() {
        let mut queues = Queues::default();
        for (command, ready, created) in [("b", 2, 30), ("a", 2, 20), ("c", 9, 10), ("D", 0, 5)] {
            queues.take(SHARD, stats(command, ready, created), false, 0);
        }
        assert!(!queues.look(1, 0, true));
        let listed = |order, after: Option<&QueueRank>, limit| {
            queues.listed("acme", &List { order, ..List::default() }, after, limit)
        };
        for (order, expected) in [
            (Order::Command, ["D", "a", "b", "c"]),
            (Order::Ready, ["c", "a", "b", "D"]),
            (Order::Busy, ["c", "a", "b", "D"]),
            (Order::In, ["b", "a", "c", "D"]),
            (Order::Oldest, ["c", "a", "b", "D"]),
        ] {
            assert_eq!(names(&listed(order, None, 9)), expected, "{order:?}");
        }
        let first = listed(Order::Ready, None, 2);
        assert_eq!((names(&first), first.total), (vec!["c", "a"], 4));
        assert_eq!(names(&listed(Order::Ready, first.places.last(), 2)), ["b", "D"]);
        let search = List { search: "d".into(), non_empty: false, ..List::default() };
        assert_eq!(names(&queues.listed("acme", &search, None, 9)), ["D"]);
        let tenant: Arc<str> = "acme".into();
        let one = queues.shared(&tenant, &search, 9, 2).expect("there is room");
        let other = queues.shared(&tenant, &search, 9, 2).expect("there is room");
        assert!(Arc::ptr_eq(&one, &other));
        for limit in 0..LISTS_MAX - 1 {
            assert!(queues.shared(&tenant, &List::default(), limit, 2).is_some());
        }
        assert!(queues.shared(&tenant, &List::default(), LISTS_MAX, 2).is_none());
        assert!(!queues.look(2 + LIST_TICKS, 0, false));
        assert!(queues.shared(&tenant, &List::default(), LISTS_MAX, 2).is_some());
    }

    /// Goal: a queue with tasks enters a copy that is full of recently used empty queues, with the next listing.
    #[test]
    fn empty_queues_make_room_for_one_with_tasks() {
        let mut queues = Queues::default();
        (0..QUEUES_MAX).for_each(|number| queues.take(SHARD, stats(&number.to_string(), 0, 1), false, 0));
        queues.take(SHARD, stats("payments", 7, 7), false, 0);
        assert!(queues.look(1, 0, false), "the shard must be listed again");
        queues.begin_listing(SHARD);
        queues.take(SHARD, stats("0", 0, 1), true, 0);
        queues.take(SHARD, stats("payments", 7, 7), true, 0);
        assert_eq!(names(&queues.listed("acme", &List::default(), None, 9)), ["payments"]);
    }

    /// Goal: points show what happened in 5 seconds, and a queue without events for 5 minutes has none.
    #[test]
    fn points_end_with_the_activity() {
        let mut queues = Queues::default();
        queues.take(SHARD, stats("mail", 1, 40), false, 0);
        let look = |queues: &mut Queues| assert!(!queues.look(1, 0, true));
        look(&mut queues);
        let points = |queues: &Queues| {
            queues.tenant("acme").expect("it has queues").queue("mail").expect("it is there").points.clone()
        };
        assert_eq!(points(&queues).iter().map(|point| (point.created, point.ready)).collect::<Vec<_>>(), [(40, 1)]);
        let rates = queues.tenant("acme").and_then(|tenant| Some(tenant.queue("mail")?.rates()));
        assert_eq!(rates, Some([80, 0]), "one point stands for both");
        (1..POINTS).for_each(|_| look(&mut queues));
        assert_eq!(points(&queues).len(), POINTS);
        look(&mut queues);
        assert_eq!(points(&queues).len(), 0);
    }
}
