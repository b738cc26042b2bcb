//! The threads that run the steps of shards beside the loop.
//!
//! The loop divides the long steps of a turn among itself and these threads, runs the short ones, and waits for all.
//! With one long step or none, it wakes no thread. A thread passes the signals of its steps to the observer itself,
//! while other threads still apply entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use base::ShardId;
use base::machine::StateMachine;
use replica::{Executor, InOrder, ShardThreads, Step, StepKind};

use crate::driver::hooks::SharedObserver;
use crate::requests::replies::ReplyTo;

/// The expected time from which a step is worth two wake-ups.
const LONG: Duration = Duration::from_micros(100);

/// A step counts with at most this time, so that one interruption does not make the following steps long.
const COUNTED_MAX: Duration = Duration::from_micros(300);

/// The last step has 1/`SMOOTHING` of the weight in the expected time.
const SMOOTHING: u32 = 8;

const IS_RUNNING: &str = "a thread of the pool ends only if a step panics";

/// A step with its kind before it ran, and its time.
struct TimedStep<S: StateMachine> {
    step: Step<S, ReplyTo<S>>,
    kind: StepKind,
    took: Duration,
}

/// The steps of one thread in a turn.
type Share<S> = Vec<TimedStep<S>>;

/// The threads. They end when the value is dropped.
pub(super) struct Pool<S: StateMachine> {
    threads: Vec<(Sender<Share<S>>, Receiver<Share<S>>)>,
    /// The loop's share, and that of each thread. They are empty between turns.
    shares: Vec<Share<S>>,
    expected: BTreeMap<(ShardId, StepKind), Duration>,
}

impl<S: StateMachine> Pool<S> {
    /// Starts the threads. The loop counts as the first one.
    pub(super) fn start(threads: ShardThreads, observer: &Arc<SharedObserver<S>>) -> std::io::Result<Pool<S>> {
        let start = |_| {
            let ((to_thread, shares), (to_loop, done)) = (channel::<Share<S>>(), channel());
            let observer = observer.clone();
            std::thread::Builder::new().name("codeq-apply".into()).spawn(move || {
                for mut share in shares {
                    run(&mut share);
                    share
                        .iter_mut()
                        .filter_map(|timed| timed.step.signals())
                        .for_each(|signals| observer.take(signals));
                    // The loop has ended if a step of another thread has panicked.
                    let _ = to_loop.send(share);
                }
            })?;
            Ok((to_thread, done))
        };
        Ok(Pool {
            threads: (1..threads.count()).map(start).collect::<std::io::Result<_>>()?,
            shares: (0..threads.count()).map(|_| Vec::new()).collect(),
            expected: BTreeMap::new(),
        })
    }
}

impl<S: StateMachine> Executor<S, ReplyTo<S>> for Pool<S> {
    fn run(&mut self, steps: &mut Vec<Step<S, ReplyTo<S>>>) {
        if self.threads.is_empty() {
            return InOrder(seed).run(steps);
        }
        let mut long = 0;
        for step in steps.drain(..) {
            let kind = step.kind();
            let is_long = self.expected.get(&(step.shard(), kind)).is_some_and(|expected| *expected >= LONG);
            let thread = if is_long { long % self.shares.len() } else { 0 };
            long += usize::from(is_long);
            self.shares[thread].push(TimedStep { step, kind, took: Duration::ZERO });
        }
        let (own, others) = self.shares.split_first_mut().expect("the loop has a share");
        let busy = &self.threads[..long.saturating_sub(1).min(self.threads.len())];
        for ((thread, _), share) in busy.iter().zip(&mut *others) {
            thread.send(std::mem::take(share)).expect(IS_RUNNING);
        }
        run(own);
        for ((_, done), share) in busy.iter().zip(others) {
            *share = done.recv().expect(IS_RUNNING);
        }
        for TimedStep { step, kind, took } in self.shares.iter_mut().flat_map(|share| share.drain(..)) {
            let expected = self.expected.entry((step.shard(), kind)).or_default();
            *expected = (*expected * (SMOOTHING - 1) + took.min(COUNTED_MAX)) / SMOOTHING;
            steps.push(step);
        }
    }
}

fn run<S: StateMachine>(share: &mut Share<S>) {
    for TimedStep { step, took, .. } in share {
        let begun = Instant::now();
        step.run(&mut seed);
        *took = begun.elapsed();
    }
}

fn seed() -> [u8; 16] {
    let mut seed = [0; 16];
    getrandom::fill(&mut seed).expect("the operating system has random numbers");
    seed
}
