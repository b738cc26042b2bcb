//! The options of a run: the numbers that a seed draws. Each can be set by its name.
//!
//! Probabilities are in parts per million.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use base::rng::{SplitMix, mix_all};
use replica::ShardThreads;

use crate::random::{between, log_uniform};

/// The first seed whose run can have values.
const VALUES_SEED_MIN: u64 = 10_000;

/// The first seed whose run can have floods.
const FLOODS_SEED_MIN: u64 = 700_000;

/// The first seed in whose run replicas can diverge.
const DIVERGE_SEED_MIN: u64 = 800_000;

/// Defines [`Options`] from a table. A row has the name, the value in a calm run, the value that a seed draws, and the
/// class of faults that the option belongs to, if any. A drawn value can use the generator, the variables of the block
/// `before`, and the options above it.
macro_rules! options {
    (
        let $rng:ident;
        before { $($before:tt)* }
        $($(#[$doc:meta])* $name:ident: calm $calm:expr, drawn $drawn:expr $(, class $class:literal)?;)*
    ) => {
        /// See the module's documentation.
        #[derive(Clone, Copy, Debug, Default)]
        pub struct Options {
            $($(#[$doc])* pub $name: u64,)*
            /// Mean time between two faults of a kind, in ms, in the order of [`FAULTS`]. 0 disables them.
            pub faults: [u64; FAULTS.len()],
        }

        impl Options {
            /// A small cluster with work to do and without faults.
            pub fn calm() -> Options {
                Options { $($name: $calm,)* ..Options::default() }
            }

            /// Draws the options with all classes of faults.
            fn with_all_classes($rng: &mut SplitMix) -> Options {
                $($before)*
                $(let $name = $drawn;)*
                Options { $($name,)* ..Options::default() }
            }

            /// Returns all options by name.
            fn all(&mut self) -> Vec<Named<'_>> {
                let mut all = vec![
                    $(Named { name: stringify!($name), class: concat!($($class)?), value: &mut self.$name },)*
                ];
                for (fault, value) in FAULTS.iter().zip(&mut self.faults) {
                    all.push(Named { name: fault.option, class: fault.class, value });
                }
                all
            }
        }
    };
}

/// An option with its name.
struct Named<'a> {
    name: &'static str,
    /// Empty if the option belongs to no class of faults.
    class: &'static str,
    value: &'a mut u64,
}

options! {
    let rng;
    before {
        let (founders, others) = match rng.below(100) {
            0..15 => (1, 0),
            15..85 => (3, 2),
            85..95 => (5, 1),
            _ => (1, 2),
        };
        let clients = [(1, 4), (2, 8), (0, 3), (0, 2), (0, 2)].map(|(low, high)| between(rng, low, high));
        let requests_per_second = log_uniform(rng, 8, 32);
    }
    /// Nodes that found the cluster.
    nodes: calm 3, drawn founders;
    /// Nodes that can join later.
    spares: calm 2, drawn others, class "members";
    /// Producers.
    producers: calm 2, drawn clients[0];
    /// Workers.
    workers: calm 3, drawn clients[1];
    /// Readers.
    readers: calm 1, drawn clients[2];
    /// Clients that cancel and redrive tasks.
    meddlers: calm 1, drawn clients[3];
    /// Clients that pause queues, edit tasks and start bulk operations.
    operators: calm 0, drawn clients[4];
    /// Mean time between a client's requests.
    pace_ms: calm 200, drawn clients.iter().sum::<u64>() * 1_000 / requests_per_second;
    /// Time between heartbeats.
    heartbeat_ms: calm 50, drawn [20, 50, 100][rng.below(3) as usize];
    /// Raft groups.
    shards: calm 1, drawn [1, 1, 2, 4][rng.below(4) as usize];
    /// Length of the storm.
    storm_ms: calm 0, drawn between(rng, 60_000, 240_000).max(1_500_000 / requests_per_second);
    /// Minimum number of answered operations in a conclusive run.
    operations: calm 50, drawn 200;
    /// Election timeout.
    election_ms: calm 500, drawn heartbeat_ms * between(rng, 5, 12);
    /// How long the founder that has proposed the cluster pauses before the first election.
    late_proposer_ms: calm 0, drawn 0;
    /// Time between checkpoints.
    checkpoint_ms: calm 1_000, drawn log_uniform(rng, 500, 20_000);
    /// Size of the log that starts a checkpoint early.
    checkpoint_log_bytes: calm 64 << 10, drawn log_uniform(rng, 8 << 10, 1 << 20);
    /// Log size kept after a checkpoint.
    trailing_bytes: calm 0, drawn [0, 4 << 10, 16 << 10, 64 << 10][rng.below(4) as usize];
    /// Size of a segment of the log.
    segment_bytes: calm 16 << 10, drawn (4 << 10) << rng.below(5);
    /// Maximum number of operations in an entry.
    entry_operations: calm 16, drawn log_uniform(rng, 1, 64);
    /// Maximum number of requests that wait for the loop, per shard.
    inbox: calm 64, drawn log_uniform(rng, 4, 64);
    /// Live tasks of a shard; 0: no limit.
    live_tasks_max: calm 0, drawn if rng.one_in(4) { between(rng, 50, 500) } else { 0 };
    /// Payloads in memory.
    payload_memory: calm 1 << 30, drawn if rng.one_in(2) { 1 << 30 } else { log_uniform(rng, 256, 64 << 10) };
    /// Size of a message.
    message_bytes: calm 1 << 20, drawn if rng.one_in(2) { log_uniform(rng, 1, 4 << 10) } else { 1 << 20 };
    /// Deadlines met by an entry.
    due_per_entry: calm 4_096, drawn if rng.one_in(2) { log_uniform(rng, 1, 64) } else { 4_096 };
    /// Time to install a snapshot.
    install_us: calm 5_000, drawn log_uniform(rng, 1_000, 3_000_000);
    /// How long a request waits for a leader.
    leader_wait_ms: calm 1_000, drawn between(rng, 200, 2_000);
    /// How long a node waits for the reply to a request.
    propose_timeout_ms: calm 2_000, drawn between(rng, 1_000, 5_000);
    /// Default length of a lease.
    lease_ms: calm 1_000, drawn log_uniform(rng, 200, 30_000);
    /// Base of the delays between attempts.
    backoff_ms: calm 100, drawn log_uniform(rng, 1, 2_000);
    /// Backoff policy, from 0 (fixed) to 4 (full jitter).
    backoff_kind: calm 0, drawn rng.below(5);
    /// Maximum number of attempts of a task.
    max_attempts: calm 3, drawn between(rng, 1, 6);
    /// How long an idempotency key is kept.
    key_window_ms: calm 20_000, drawn log_uniform(rng, 1_000, 60_000);
    /// How long ended tasks are kept.
    retention_ms: calm 20_000, drawn log_uniform(rng, 1_000, 120_000);
    /// Maximum delay of a new task.
    delay_ms: calm 1_000, drawn log_uniform(rng, 100, 30_000);
    /// Queues per tenant.
    queues: calm 2, drawn between(rng, 1, 4);
    /// Tenants.
    tenants: calm 1, drawn between(rng, 1, 2);
    /// Maximum number of tasks in a creation.
    batch: calm 4, drawn log_uniform(rng, 1, 16);
    /// Maximum number of tasks in a claim.
    claim_count: calm 4, drawn log_uniform(rng, 1, 16);
    /// Probability that a creation has an idempotency key.
    keyed: calm 300_000, drawn rng.below(1_000_000);
    /// Probability that a creation is delayed.
    delayed: calm 300_000, drawn rng.below(600_000);
    /// Probability that a worker is faulty.
    bad_workers: calm 300_000, drawn rng.below(700_000);
    /// Probability that a dead task is changed before it is redriven.
    amends: calm 0, drawn rng.below(500_000);
    /// Probability that a worker extends all leases.
    beats: calm 0, drawn rng.below(100_000);
    /// Minimum latency of a link.
    latency_us: calm 500, drawn log_uniform(rng, 50, 5_000);
    /// Mean latency in addition to it.
    jitter_us: calm 500, drawn log_uniform(rng, 50, 30_000), class "latency";
    /// Probability that a packet takes another 100 to 800 ms.
    spike: calm 0, drawn log_uniform(rng, 10, 5_000), class "latency";
    /// Probability that a message of consensus is lost.
    loss: calm 0, drawn log_uniform(rng, 1_000, 300_000), class "messages";
    /// Probability that it arrives late, after later ones.
    late: calm 0, drawn log_uniform(rng, 1_000, 500_000), class "messages";
    /// Probability that it arrives twice.
    twice: calm 0, drawn log_uniform(rng, 1_000, 500_000), class "messages";
    /// Maximum time until most processes start again.
    restart_ms: calm 500, drawn log_uniform(rng, 50, 10_000);
    /// Time of a sync.
    sync_us: calm 500, drawn log_uniform(rng, 100, 5_000);
    /// Maximum drift of monotonic clocks.
    drift_ppm: calm 0, drawn log_uniform(rng, 10, 10_000), class "clocks";
    /// Maximum drift of wall clocks.
    wall_drift_ppm: calm 0, drawn log_uniform(rng, 10, 50_000), class "clocks";
    /// 1: some tasks have a webhook.
    webhooks: calm 0, drawn u64::from(rng.one_in(2));
    /// 1: schedules create tasks.
    schedules: calm 0, drawn u64::from(rng.one_in(3));
    /// 1: after the run, a backup is restored while nodes crash.
    restores: calm 0, drawn u64::from(rng.one_in(4));
    /// 1: tasks belong to batches.
    batches: calm 0, drawn u64::from(storm_ms.is_multiple_of(3));
    /// 1: saves are small, and room is scarce at times. [`Options::draw`] draws it with a generator of its own.
    pressure: calm 0, drawn 0;
    /// Time from which leaders propose the newest edition; 0: never. It has a generator of its own, too.
    upgrade_ms: calm 0, drawn 0;
    /// 1: nodes keep tasks only in their checkpoints. It also has a generator of its own.
    paging: calm 0, drawn 0;
    /// Threads of each kind for the shards. It also has a generator of its own.
    threads: calm 1, drawn 1;
    /// 1: queues are spread over the shards. It also has a generator of its own.
    spread: calm 0, drawn 0;
    /// 1: leaders write values. It also has a generator of its own.
    values: calm 0, drawn 0;
    /// 1: all tasks have one of three fairness keys. It also has a generator of its own.
    floods: calm 0, drawn 0;
    /// Mean time between two wrong states of a replica; 0: none. It also has a generator of its own.
    diverge_ms: calm 0, drawn 0;
    /// Probability that a fetch finds its checkpoint damaged.
    bad_rows: calm 0, drawn 2_000, class "bit-flips";
}

/// A recurring fault.
pub(crate) struct Fault {
    /// The option with the mean time between two such faults.
    option: &'static str,
    class: &'static str,
    /// The range from which seeds draw that time, in ms.
    mean_ms: RangeInclusive<u64>,
    /// The line of a scenario that [`crate::faults`] performs.
    pub line: &'static str,
}

const fn fault(option: &'static str, class: &'static str, mean_ms: RangeInclusive<u64>, line: &'static str) -> Fault {
    Fault { option, class, mean_ms, line }
}

pub(crate) const FAULTS: [Fault; 30] = [
    fault("reset_ms", "resets", 500..=30_000, "reset|reset|reset|half-open some"),
    fault("reject_ms", "resets", 10_000..=120_000, "reject some 10..5000ms"),
    fault("cut_ms", "netsplits", 10_000..=120_000, "cut|cut|mute|deaf some 100..30000ms"),
    fault("split_ms", "netsplits", 10_000..=120_000, "split some 100..30000ms"),
    fault("crash_ms", "crashes", 7_000..=200_000, "kill|lose some nothing|prefix|suffix|any|everything"),
    fault("die_ms", "crashes", 10_000..=300_000, "die some write|rows|commit|install|spare"),
    fault("power_ms", "power", 60_000..=200_000, "lose all nothing|prefix|suffix|any|everything"),
    fault("pause_ms", "pauses", 10_000..=120_000, "pause|pause|suspend some 100..60000ms"),
    fault("slow_ms", "slow", 10_000..=60_000, "slow some 1..30s 2..20"),
    fault("slow_disk_ms", "slow-disk", 10_000..=60_000, "slow-disk some 1..10s 10..1000ms"),
    fault("disk_error_ms", "disk-errors", 20_000..=120_000, "fail some sync|write 1..20"),
    fault("no_space_ms", "no-space", 30_000..=120_000, "full some 1..10s"),
    fault("bit_flip_ms", "bit-flips", 20_000..=120_000, "flip sound"),
    fault("wipe_ms", "wipes", 40_000..=200_000, "wipe sound with-others|alone"),
    fault("jump_ms", "clocks", 30_000..=120_000, "jump some 1..3600000ms back|forth"),
    fault("join_ms", "members", 20_000..=240_000, "join idle"),
    fault("remove_ms", "members", 20_000..=240_000, "remove spare"),
    fault("move_ms", "addresses", 20_000..=240_000, "move some"),
    fault("move_all_ms", "addresses", 60_000..=720_000, "move all"),
    fault("misplace_ms", "addresses", 40_000..=480_000, "misplace some"),
    fault("transfer_ms", "transfers", 5_000..=120_000, "transfer all"),
    fault("save_ms", "saves", 1_000..=30_000, "save some"),
    fault("overload_ms", "overload", 30_000..=120_000, "overload some 1..8s"),
    fault("hang_ms", "slow-disk", 30_000..=200_000, "hang some|leader 1..40s"),
    fault("lasting_slow_disk_ms", "slow-disk", 60_000..=300_000, "slow-disk some|leader 15..60s 100..500ms"),
    fault("wrong_clock_ms", "clocks", 20_000..=120_000, "wrong-clock some 36000..86400000s back|forth|forth"),
    fault("shorten_ms", "wipes", 40_000..=200_000, "shorten dispensable cut|cut|last|all"),
    fault("rot_ms", "bit-flips", 20_000..=120_000, "rot some"),
    fault("hold_ms", "netsplits", 2_000..=60_000, "hold some 100..5000ms"),
    fault("one_way_ms", "netsplits", 10_000..=120_000, "one-way some 100..30000ms"),
];

impl Options {
    /// Returns the options of a seed, with these classes of faults. `none` selects none. The seed draws absent ones.
    ///
    /// # Errors
    /// A class is unknown.
    pub fn draw(seed: u64, classes: &[String]) -> Result<Options, String> {
        let mut rng = SplitMix::new(mix_all(&[seed, 0x0071_0057]));
        let mut options = Options::with_all_classes(&mut rng);
        options.faults = FAULTS.map(|fault| log_uniform(&mut rng, *fault.mean_ms.start(), *fault.mean_ms.end()));
        let known: BTreeSet<&str> =
            options.all().into_iter().map(|option| option.class).filter(|class| !class.is_empty()).collect();
        if let Some(unknown) = classes.iter().find(|name| *name != "none" && !known.contains(name.as_str())) {
            return Err(format!("unknown class {unknown}; the classes are {known:?}"));
        }
        let mode = rng.below(100);
        let only = rng.below(known.len() as u64) as usize;
        for (place, class) in known.into_iter().enumerate() {
            let is_on = match mode {
                _ if !classes.is_empty() => classes.iter().any(|name| name == class),
                0..5 => false,
                5..15 => place == only,
                _ => rng.one_in(2),
            };
            if !is_on {
                options.disable(class);
            }
        }
        let has_pressure = SplitMix::new(mix_all(&[seed, 4])).one_in(6);
        options.pressure = u64::from(has_pressure && classes.is_empty());
        let mut rng = SplitMix::new(mix_all(&[seed, 5]));
        options.upgrade_ms = match rng.below(3) {
            0 => 0,
            1 => 1,
            _ => between(&mut rng, 2_000, options.storm_ms / 2),
        };
        options.paging = u64::from(!SplitMix::new(mix_all(&[seed, 6])).one_in(8));
        options.threads = 1 + SplitMix::new(mix_all(&[seed, 20])).below(4);
        options.spread = u64::from(!SplitMix::new(mix_all(&[seed, 19])).one_in(4));
        // Lower seeds keep their runs, because CI and the recorded seeds rely on what they reach.
        options.values = u64::from(seed >= VALUES_SEED_MIN && SplitMix::new(mix_all(&[seed, 70])).one_in(2));
        options.floods = u64::from(seed >= FLOODS_SEED_MIN && SplitMix::new(mix_all(&[seed, 90])).one_in(2));
        let mut rng = SplitMix::new(mix_all(&[seed, 100]));
        if seed >= DIVERGE_SEED_MIN && classes.is_empty() && rng.one_in(3) {
            options.diverge_ms = log_uniform(&mut rng, 5_000, 60_000);
        }
        Ok(options)
    }

    pub(crate) fn shard_threads(&self) -> ShardThreads {
        ShardThreads::new(self.threads as usize, self.shards as u16)
    }

    /// Whether the run has paging.
    pub(crate) fn has_paging(&self) -> bool {
        self.paging > 0
    }

    /// Whether the run spreads queues, which needs several shards.
    pub(crate) fn has_spread(&self) -> bool {
        self.spread > 0 && self.shards > 1
    }

    /// Disables a class of faults.
    pub(crate) fn disable(&mut self, class: &str) {
        for option in self.all().into_iter().filter(|option| option.class == class) {
            *option.value = 0;
        }
    }

    /// Sets an option: `name=number`.
    ///
    /// # Errors
    /// The option is unknown, or the value is not a number.
    pub fn set(&mut self, text: &str) -> Result<(), String> {
        let (name, number) = text.split_once('=').ok_or_else(|| format!("{text} is not name=number"))?;
        let option = self.all().into_iter().find(|option| option.name == name);
        let option = option.ok_or_else(|| format!("unknown option {name}"))?;
        *option.value = number.parse().map_err(|_| format!("{number} is not a number"))?;
        Ok(())
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut options = *self;
        options.all().iter().try_for_each(|option| write!(f, " {}={}", option.name, option.value))
    }
}
