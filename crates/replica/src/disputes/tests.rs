//! What a member decides from the testimonies of the others.

use super::*;

const AT: Index = Index(5);

/// The testimonies of the members 1, 2, … that are present. The first three vote.
struct Cluster {
    members: BTreeMap<u64, Testimony>,
    group: Configuration,
}

impl Cluster {
    /// Returns members that have these digests after the same entry.
    fn of(digests: &[u64]) -> Cluster {
        let members = (1..).zip(digests).map(|(id, digest)| (id, at(AT, *digest))).collect();
        Cluster { members, group: Configuration { voters: vec![1, 2, 3], learners: vec![4], ..Default::default() } }
    }

    fn member(&mut self, id: u64) -> &mut Testimony {
        self.members.get_mut(&id).expect("it is present")
    }

    /// Lets the members exchange some reports. Returns what each of them does then.
    fn hear(&mut self) -> Vec<&'static str> {
        for _ in 0..3 {
            let reported = self.members.clone();
            for (me, own) in &mut self.members {
                let others = reported.iter().filter(|(id, _)| *id != me).map(|(id, theirs)| (*id, theirs)).collect();
                own.record = Hearing { me: *me, own, others, group: &self.group }.decide();
            }
        }
        let word = |Testimony { record, .. }: &Testimony| match record.outvoted_at {
            Some(_) => "outvoted",
            None if record.is_disputed() => "disputes",
            None => "serves",
        };
        self.members.values().map(word).collect()
    }

    fn trust(&mut self, id: u64) {
        let record = &mut self.member(id).record;
        record.overruled.append(&mut record.opponents);
    }
}

fn at(index: Index, digest: u64) -> Testimony {
    Testimony { digests: [(index, digest)].into(), ..Testimony::default() }
}

fn copy(of: u64, index: Index, digest: u64) -> Testimony {
    Testimony { record: Record::default().before_copy(of, index), ..at(index, digest) }
}

#[test]
fn only_a_majority_of_the_voters_at_the_same_entry_outvotes_a_member() {
    assert_eq!(Cluster::of(&[7, 8, 8]).hear(), ["outvoted", "serves", "serves"]);
    assert_eq!(Cluster::of(&[7, 8]).hear(), ["disputes"; 2]);
    assert_eq!(Cluster::of(&[7, 8, 9]).hear(), ["disputes"; 3]);
    let mut apart = Cluster::of(&[7]);
    apart.members.extend([(2, at(Index(6), 8)), (3, at(Index(6), 8))]);
    assert_eq!(apart.hear(), ["serves"; 3]);
    let mut with_learner = Cluster::of(&[7, 8]);
    with_learner.members.insert(4, at(AT, 8));
    assert_eq!(with_learner.hear(), ["disputes"; 3]);
}

#[test]
fn a_learner_stops_no_voter() {
    let mut cluster = Cluster::of(&[7]);
    cluster.members.insert(4, at(AT, 8));
    assert_eq!(cluster.hear(), ["serves", "disputes"]);
}

#[test]
fn a_dispute_outlasts_its_entry_and_its_opponent_until_a_voter_decides() {
    let mut cluster = Cluster::of(&[7, 8]);
    cluster.hear();
    cluster.members.remove(&2);
    cluster.member(1).digests = [(Index(9), 70)].into();
    assert_eq!(cluster.hear(), ["disputes"]);
    cluster.members.insert(3, copy(1, Index(9), 70));
    assert_eq!(cluster.hear(), ["disputes"; 2], "a copy takes over the dispute of its source");
    cluster.members.insert(3, at(Index(9), 70));
    assert_eq!(cluster.hear(), ["serves"; 2]);
}

#[test]
fn a_copy_votes_only_after_another_voter_has_confirmed_it() {
    let mut cluster = Cluster::of(&[7]);
    cluster.members.insert(3, copy(1, AT, 7));
    assert_eq!(cluster.hear(), ["serves"; 2]);
    cluster.members.insert(2, at(AT, 8));
    assert_eq!(cluster.hear(), ["disputes"; 3]);

    // The source has gone wrong after it has sent the snapshot.
    let mut cluster = Cluster::of(&[7, 8]);
    cluster.members.insert(3, copy(1, AT, 8));
    assert_eq!(cluster.hear(), ["outvoted", "serves", "serves"]);
}

#[test]
fn a_cluster_that_has_grown_from_one_member_confirms_its_copies() {
    let mut cluster = Cluster::of(&[7]);
    cluster.members.extend([(2, copy(1, AT, 7)), (3, copy(1, AT, 7))]);
    cluster.hear();
    cluster.member(1).digests = [(AT, 8)].into();
    assert_eq!(cluster.hear(), ["outvoted", "serves", "serves"]);
}

#[test]
fn a_dispute_does_not_pass_to_the_snapshot_that_has_replaced_a_party() {
    let mut cluster = Cluster::of(&[7, 8]);
    cluster.hear();
    cluster.members.extend([(1, copy(3, Index(9), 80)), (3, at(Index(9), 80))]);
    assert_eq!(cluster.hear(), ["serves", "disputes", "serves"], "the second one gets a snapshot too");
}

#[test]
fn damage_decides_if_only_one_party_has_it() {
    let mut cluster = Cluster::of(&[7, 8]);
    cluster.hear();
    cluster.member(1).is_damaged = true;
    assert_eq!(cluster.hear(), ["disputes", "serves"]);
    cluster.member(2).is_damaged = true;
    assert_eq!(cluster.hear(), ["disputes"; 2]);
}

#[test]
fn the_decision_of_an_operator_waits_for_an_absent_opponent() {
    let mut cluster = Cluster::of(&[7, 8]);
    cluster.members.insert(3, copy(1, AT, 7));
    cluster.hear();
    let absent = cluster.members.remove(&2).expect("it is present");
    cluster.trust(1);
    assert_eq!(cluster.hear(), ["serves"; 2]);
    cluster.members.insert(2, absent);
    assert_eq!(cluster.hear(), ["serves", "outvoted", "serves"]);
    assert_eq!(cluster.member(1).record, Record::default(), "the decision does not apply to a later dispute");
}

#[test]
fn contrary_decisions_leave_one_state() {
    let mut cluster = Cluster::of(&[7, 8]);
    cluster.hear();
    [1, 2].into_iter().for_each(|id| cluster.trust(id));
    assert_eq!(cluster.hear(), ["serves", "outvoted"]);
}

#[test]
fn a_record_reads_back() {
    let (opponents, overruled) = ([(u64::MAX, AT), (2, Index(9))].into(), [(3, AT)].into());
    let record = Record { copy_of: Some(u64::MAX), copied_at: Index(4), opponents, overruled, outvoted_at: Some(AT) };
    let bytes = record.encode();
    assert_eq!(Record::decode(&bytes), Ok(record));
    assert!((0..bytes.len()).all(|length| Record::decode(&bytes[..length]).is_err()));
}
