//! Tasks whose leases keep expiring: how many a worker process gets, and what happens to the others.

use base::Millis;
use queue::history::{HistoryKind, entries};
use queue::op::{Claim, ClaimOrder, Create, End};
use queue::outcome::Grant;
use queue::{Answer, Edition, Op, Outcome, Query, Signal};

use crate::paging::member::claim;
use crate::support::{Shard, lease, suspect};

const HOUR: Millis = Millis(3_600_000);
/// The longest delay of a suspect in a short queue.
const DELAY_MAX: Millis = Millis(10_000);

fn mail() -> Create<'static> {
    Create::new("acme", "mail", b"1")
}

fn with_suspects(count: usize) -> Shard {
    let mut shard = Shard::new(0);
    shard.apply(&Op::Adopt(Edition::V7));
    (0..count).for_each(|_| drop(shard.apply(&Op::Create(suspect(mail())))));
    shard
}

/// Returns a shard with 30 tasks that are ready after their leases have expired `crashes` times.
fn after_crashes(crashes: usize, adoption: &Op<'_>) -> Shard {
    let mut shard = Shard::new(0);
    shard.apply(adoption);
    (0..30).for_each(|_| drop(shard.apply(&Op::Create(mail()))));
    for _ in 0..crashes {
        for instance in 0..30 {
            shard.apply(&Op::Claim(Claim { instance: &instance.to_string(), ..claim(1) }));
        }
        // The leases end, and then the backoff.
        (0..2).for_each(|_| pass(&mut shard, HOUR));
    }
    shard
}

fn pass(shard: &mut Shard, time: Millis) {
    shard.advance(time);
    shard.tick();
}

/// Claims as the service does. Returns the tasks and the number of entries.
fn take(shard: &mut Shard, claim: Claim<'_>) -> (Vec<Grant>, usize) {
    let op = Op::Claim(Claim { lease: Some(HOUR), ..claim });
    let granted = |entries| match shard.apply(&op) {
        Outcome::Claimed(grants) => Some((grants, entries)),
        Outcome::KeptApart => None,
        other => panic!("a claim has the outcome {other:?}"),
    };
    (1..1_000).find_map(granted).expect("the claim passes all suspects")
}

/// Goal: a first crash limits nothing. After further ones, a holder gets fewer and fewer of the tasks, however often it
/// claims, and also after a restart. Another holder gets as many. The edition before has no limit.
#[test]
fn suspects_share_a_holder_less_and_less() {
    let taken = |shard: &mut Shard, worker| {
        shard.advance(DELAY_MAX);
        take(shard, Claim { worker, ..claim(100) }).0.len()
    };
    for (crashes, first, second) in [(1, 30, 0), (2, 25, 5), (3, 5, 5), (4, 1, 1)] {
        let shard = &mut after_crashes(crashes, &Op::Adopt(Edition::V7));
        assert_eq!([taken(shard, "w1"), taken(shard, "w1")], [first, 0], "{crashes} crashes");
        shard.restart();
        assert_eq!([taken(shard, "w1"), taken(shard, "w2")], [0, second], "{crashes} crashes");
    }
    assert_eq!(taken(&mut after_crashes(4, &Op::AdoptRules { is_from_0_4: false }), "w1"), 30);
}

/// Goal: a single free slot gets a task behind 600 suspects within three entries: in their list, in a lower priority,
/// and in another queue.
#[test]
fn a_claim_passes_the_suspects_that_it_cannot_take() {
    for (command, priority) in [("mail", 5), ("mail", 0), ("print", 0)] {
        let mut shard = with_suspects(0);
        shard.apply_all(&vec![Op::Create(suspect(Create { priority: 5, ..mail() })); 601]);
        shard.apply(&Op::Create(Create { command, priority, ..mail() }));
        let one = Claim { commands: vec!["mail", "print"], order: ClaimOrder::Request, ..claim(1) };
        for expected in [(vec![3], 1), (vec![1], 3), (vec![], 1)] {
            let (grants, entries) = take(&mut shard, one.clone());
            assert_eq!((grants.iter().map(|grant| grant.task.attempts).collect::<Vec<_>>(), entries), expected);
        }
    }
}

/// Goal: one worker with free slots finishes 100 suspects of 100 ms each within a minute, and each in its next attempt.
#[test]
fn short_suspects_finish_soon() {
    let mut shard = with_suspects(100);
    let mut completed = 0;
    while completed < 100 {
        let (running, _) = take(&mut shard, claim(100));
        for _ in 0..if running.is_empty() { 1 } else { 10 } {
            shard.advance(Millis(10));
            assert!(running.is_empty() || take(&mut shard, claim(99)).0.is_empty());
        }
        for grant in &running {
            let outcome = shard.apply(&lease(grant).end(End::complete(b"{}", "")));
            assert!(matches!(outcome, Outcome::Finished { attempt: 3, .. }), "{outcome:?}");
            completed += 1;
        }
        assert!(shard.stamps.lease.0 < 60_000, "only {completed} have completed");
    }
}

/// Goal: while one of 60,000 suspects runs, about 200 others return per second.
#[test]
fn many_suspects_return_slowly() {
    let mut shard = with_suspects(60_000);
    assert_eq!(take(&mut shard, claim(1)).0.len(), 1);
    let mut returned = Vec::new();
    for _ in 0..600 {
        assert!(take(&mut shard, claim(1)).0.is_empty());
        pass(&mut shard, Millis(1_000));
        returned.push(ready(&shard));
    }
    assert!(returned.iter().all(|count| *count < 600), "{returned:?}");
    assert!(returned[500..].iter().all(|count| (100..300).contains(count)), "{returned:?}");
}

fn ready(shard: &Shard) -> u64 {
    let (Answer::Queues(queues), _) = shard.query(&Query::Queues) else { panic!("asked for queues") };
    queues[0].depth.ready.iter().sum()
}

/// Goal: the end of a suspect's backoff is recorded, but no delay by a claim is.
#[test]
fn the_delays_of_a_suspect_leave_no_record() {
    let mut shard = after_crashes(4, &Op::Adopt(Edition::V7));
    assert_eq!(take(&mut shard, claim(1)).0.len(), 1);
    for _ in 0..5 {
        shard.advance(DELAY_MAX);
        assert_eq!(shard.apply(&Op::Claim(claim(1))), Outcome::KeptApart);
        assert!(!shard.effects.signals.iter().any(|signal| matches!(signal, Signal::Events(_))));
    }
    shard.advance(DELAY_MAX);
    let (grants, _) = take(&mut shard, Claim { worker: "w2", ..claim(1) });
    let task = shard.history(grants[0].task.id).expect("it is leased");
    let kinds: Vec<_> = entries(&task).expect("it has a history").iter().map(|entry| entry.what).collect();
    let attempts = [HistoryKind::Claimed, HistoryKind::Expired, HistoryKind::Ready].repeat(4);
    assert_eq!(kinds, [&[HistoryKind::Created], &attempts[..], &[HistoryKind::Claimed]].concat());
}
