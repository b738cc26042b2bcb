//! Linearizable reads. A quorum confirms the commit index through the leader, once for all reads of a turn. The reads
//! are answered after this node has applied that index.
//!
//! Source: the read index of Ongaro, "Consensus: bridging theory and practice", section 6.4.

use std::collections::BTreeMap;

use base::codec::{Reader, Write};
use base::{Index, Millis, Mono, Term};

/// Time after which an unanswered round is repeated, by the next tick. Its messages may be lost.
const RETRY_INTERVAL: Millis = Millis(200);

/// Requests that wait for the same confirmation.
struct Round<R> {
    number: u64,
    /// When the round began.
    begun: Mono,
    /// The confirmed commit index, once it is known.
    index: Option<Index>,
    requests: Vec<Waiting<R>>,
}

struct Waiting<R> {
    deadline: Mono,
    request: R,
}

/// A request whose deadline has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Late<R> {
    /// It was waiting for a quorum.
    Unconfirmed(R),
    /// It was waiting for an entry to be applied.
    Behind(R),
}

/// Requests that wait for a confirmation.
pub(crate) struct Reads<R> {
    /// Requests since the last round began.
    gathered: Vec<Waiting<R>>,
    rounds: Vec<Round<R>>,
    /// When the last confirmation was requested.
    asked: Mono,
    /// The term of the last applied entry at the last check for a repetition.
    term: Term,
    /// Start of the latest round that a quorum has confirmed.
    confirmed: Option<Mono>,
    /// Start of the latest round whose confirmed index is applied.
    completed: Option<Mono>,
    /// Requests that wait for an entry to be applied and need no confirmation, with their deadlines.
    behind: BTreeMap<(Index, u64), (Mono, R)>,
    next_number: u64,
    /// Distinguishes the rounds of this process from those of an earlier one.
    process: u64,
}

impl<R> Reads<R> {
    pub(crate) fn new(process: u64) -> Reads<R> {
        Reads {
            gathered: Vec::new(),
            rounds: Vec::new(),
            asked: Mono(0),
            term: Term(0),
            confirmed: None,
            completed: None,
            behind: BTreeMap::new(),
            next_number: 1,
            process,
        }
    }

    /// Adds a request to the next round.
    pub(crate) fn gather(&mut self, deadline: Mono, request: R) {
        self.gathered.push(Waiting { deadline, request });
    }

    pub(crate) fn is_gathering(&self) -> bool {
        !self.gathered.is_empty()
    }

    /// Begins a round for the gathered requests. Returns its context for consensus.
    pub(crate) fn begin_round(&mut self, now: Mono) -> Vec<u8> {
        let number = self.next_number;
        self.next_number += 1;
        self.rounds.push(Round { number, begun: now, index: None, requests: std::mem::take(&mut self.gathered) });
        self.asked = now;
        self.context(number)
    }

    /// Returns when the latest confirmed round began.
    pub(crate) fn confirmed(&self) -> Option<Mono> {
        self.confirmed
    }

    /// Returns a time at which every committed entry is one that this node has applied by now.
    pub(crate) fn completed(&self) -> Option<Mono> {
        self.completed
    }

    /// Returns whether a round waits for its confirmation or for entries.
    pub(crate) fn has_open_round(&self) -> bool {
        !self.rounds.is_empty()
    }

    /// Returns whether no confirmation was requested for this time.
    pub(crate) fn is_idle_for(&self, time: Millis, now: Mono) -> bool {
        now - self.asked >= time
    }

    /// Returns a new context for the unconfirmed rounds, if the request should be repeated. No context is used twice,
    /// so that no leader can count old responses for it. `applied_term` is the term of the last
    /// applied entry: a new leader answers from its first entry on, and its predecessor no more.
    pub(crate) fn repeat_round(&mut self, now: Mono, applied_term: Term) -> Option<Vec<u8>> {
        let has_new_leader = std::mem::replace(&mut self.term, applied_term) != applied_term;
        let is_due = has_new_leader || now - self.asked >= RETRY_INTERVAL;
        self.rounds.last().filter(|round| round.index.is_none() && is_due)?;
        let number = self.next_number;
        self.next_number += 1;
        self.asked = now;
        Some(self.context(number))
    }

    fn context(&self, number: u64) -> Vec<u8> {
        let mut context = Vec::new();
        context.put_u64(self.process);
        context.put_u64(number);
        context
    }

    /// Marks the rounds that had begun when `context` was made as confirmed.
    pub(crate) fn on_confirmed(&mut self, context: &[u8], index: Index) {
        let mut reader = Reader::new(context);
        let (Ok(process), Ok(number)) = (reader.u64(), reader.u64()) else {
            return;
        };
        if process == self.process {
            for round in self.rounds.iter_mut().filter(|round| round.number <= number && round.index.is_none()) {
                round.index = Some(index);
                self.confirmed = self.confirmed.max(Some(round.begun));
            }
        }
    }

    /// Removes and returns the requests that are confirmed and applied.
    pub(crate) fn take_ready(&mut self, applied: Index) -> Vec<R> {
        let confirmed =
            self.rounds.iter().take_while(|round| round.index.is_some_and(|index| index <= applied)).count();
        self.completed = self.completed.max(self.rounds[..confirmed].last().map(|round| round.begun));
        let confirmed = self.rounds.drain(..confirmed).flat_map(|round| round.requests);
        let mut ready: Vec<R> = confirmed.map(|waiting| waiting.request).collect();
        let later = self.behind.split_off(&(applied.next(), 0));
        ready.extend(std::mem::replace(&mut self.behind, later).into_values().map(|(_, request)| request));
        ready
    }

    /// Adds a request that waits until the entry at `index` is applied.
    pub(crate) fn wait_for(&mut self, index: Index, deadline: Mono, request: R) {
        self.behind.insert((index, self.next_number), (deadline, request));
        self.next_number += 1;
    }

    /// Removes and returns the requests whose deadline has passed.
    pub(crate) fn take_late(&mut self, now: Mono) -> Vec<Late<R>> {
        let behind = self.behind.extract_if(.., |_, (deadline, _)| *deadline <= now);
        let mut late: Vec<Late<R>> = behind.map(|(_, (_, request))| Late::Behind(request)).collect();
        let rounds = self.rounds.iter_mut().map(|round| (round.index.is_some(), &mut round.requests));
        for (is_confirmed, requests) in rounds.chain([(false, &mut self.gathered)]) {
            let cause = if is_confirmed { Late::Behind } else { Late::Unconfirmed };
            let expired = requests.extract_if(.., |waiting| waiting.deadline <= now);
            late.extend(expired.map(|waiting| cause(waiting.request)));
        }
        late
    }

    /// Returns the next deadline of a request.
    pub(crate) fn next_deadline(&self) -> Option<Mono> {
        let unconfirmed = self.rounds.iter().map(|round| &round.requests).chain([&self.gathered]).flatten();
        let given_up = unconfirmed.map(|waiting| waiting.deadline);
        self.behind.values().map(|(deadline, _)| *deadline).chain(given_up).min()
    }

    /// Removes and returns all requests that wait for a confirmation.
    pub(crate) fn drain(&mut self) -> Vec<R> {
        let rounds = std::mem::take(&mut self.rounds).into_iter().flat_map(|round| round.requests);
        rounds.chain(std::mem::take(&mut self.gathered)).map(|waiting| waiting.request).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATER: Mono = Mono(1_000);

    #[test]
    fn a_round_is_answered_when_it_is_confirmed_and_applied() {
        let mut reads = Reads::new(7);
        reads.gather(LATER, 1);
        reads.gather(LATER, 2);
        let first = reads.begin_round(Mono(0));
        reads.gather(LATER, 3);
        let second = reads.begin_round(Mono(0));
        assert!(!reads.is_gathering());
        reads.on_confirmed(&first, Index(5));
        assert!(reads.take_ready(Index(4)).is_empty());
        assert_eq!(reads.take_ready(Index(5)), [1, 2]);
        reads.on_confirmed(&second, Index(6));
        assert_eq!(reads.take_ready(Index(9)), [3]);
    }

    /// Goal: a read that the leader has confirmed fails for the lag of this node, not for a lack of a leader.
    #[test]
    fn a_confirmed_round_is_late_because_this_node_is_behind() {
        let mut reads = Reads::new(7);
        reads.gather(LATER, 1);
        let round = reads.begin_round(Mono(10));
        reads.on_confirmed(&round, Index(5));
        assert!(reads.take_ready(Index(4)).is_empty());
        assert_eq!((reads.take_late(LATER), reads.completed()), (vec![Late::Behind(1)], None));
        assert!(reads.take_ready(Index(5)).is_empty());
        assert_eq!((reads.completed(), reads.has_open_round()), (Some(Mono(10)), false));
    }

    #[test]
    fn a_request_for_an_entry_waits_until_it_is_applied_or_time_is_over() {
        let mut reads = Reads::new(7);
        reads.wait_for(Index(5), Mono(100), "five");
        reads.wait_for(Index(6), Mono(50), "six");
        reads.wait_for(Index(5), Mono(100), "five again");
        assert_eq!(reads.next_deadline(), Some(Mono(50)));
        assert!(reads.take_ready(Index(4)).is_empty());
        assert_eq!(reads.take_late(Mono(50)), [Late::Behind("six")]);
        assert_eq!(reads.take_ready(Index(5)), ["five", "five again"]);
        assert_eq!(reads.next_deadline(), None);
    }

    #[test]
    fn a_later_confirmation_covers_earlier_rounds_and_a_foreign_one_none() {
        let mut reads = Reads::new(7);
        reads.gather(LATER, 1);
        let _lost = reads.begin_round(Mono(0));
        reads.gather(LATER, 2);
        let second = reads.begin_round(Mono(0));
        let mut other = Reads::<u8>::new(8);
        let foreign = other.begin_round(Mono(0));
        reads.on_confirmed(&foreign, Index(1));
        reads.on_confirmed(b"short", Index(1));
        assert!(reads.take_ready(Index(9)).is_empty());
        reads.on_confirmed(&second, Index(3));
        assert_eq!(reads.take_ready(Index(3)), [1, 2]);
        reads.gather(LATER, 4);
        assert_eq!(reads.drain(), [4]);
    }

    #[test]
    fn what_gets_lost_is_asked_for_again_and_given_up_in_time() {
        let mut reads = Reads::new(7);
        reads.gather(LATER, 1);
        let first = reads.begin_round(Mono(0));
        reads.gather(Mono(300), 2);
        assert_eq!(reads.next_deadline(), Some(Mono(300)));
        assert_eq!(reads.repeat_round(Mono(199), Term(0)), None);
        let second = reads.repeat_round(Mono(200), Term(0)).expect("it is due");
        assert_eq!(reads.repeat_round(Mono(201), Term(0)), None);
        let third = reads.repeat_round(Mono(202), Term(1)).expect("a new leader is asked at once");
        assert!(first != second && second != third && third != first);
        assert_eq!(reads.take_late(Mono(300)), [Late::Unconfirmed(2)]);
        assert_eq!(reads.take_late(LATER), [Late::Unconfirmed(1)]);
        reads.on_confirmed(&third, Index(1));
        assert!(reads.take_ready(Index(1)).is_empty() && !reads.has_open_round());
        assert_eq!(reads.next_deadline(), None);
    }
}
