//! Tests of the founding, with simulated nodes.

use super::*;

fn greeting(name: &str, id: u64, plan: Plan) -> Greeting {
    let peer = format!("{name}:7000");
    let me = Member { id, name: name.into(), peer, url: String::new() };
    Greeting {
        label: "codeq".into(),
        me,
        shards: 1,
        plan,
        bootstrap: false,
        accepted: None,
        cluster: None,
        acquaintances: vec![],
    }
}

fn list(names: &[&str]) -> Plan {
    Plan::List(names.iter().map(|name| name.to_string()).collect())
}

/// Simulated nodes. Each one is in contact with all others that are up. Accepted proposals are durable.
struct World {
    nodes: Vec<Forming>,
    up: Vec<bool>,
    formed: Vec<Option<Proposal>>,
    conflicts: Vec<String>,
    several: Vec<(usize, Vec<String>)>,
    asked: Vec<(usize, String)>,
    now: Mono,
}

impl World {
    fn new(greetings: Vec<Greeting>) -> World {
        let count = greetings.len();
        World {
            nodes: greetings.into_iter().map(Forming::new).collect(),
            up: vec![true; count],
            formed: vec![None; count],
            conflicts: vec![],
            several: vec![],
            asked: vec![],
            now: Mono(1_000),
        }
    }

    fn take(&mut self, node: usize, steps: Vec<Step>) {
        for step in steps {
            match step {
                Step::Accept(proposal) => self.nodes[node].on_accepted(proposal),
                Step::Formed(proposal) => {
                    assert!(self.formed[node].as_ref().is_none_or(|formed| *formed == proposal));
                    self.nodes[node].own.cluster = Some(proposal.cluster);
                    self.formed[node] = Some(proposal);
                }
                Step::Ask(address) => self.asked.push((node, address)),
                Step::Several(names) => self.several.push((node, names)),
                Step::Conflict(conflict) => self.conflicts.push(conflict.text),
            }
        }
    }

    fn round(&mut self) {
        self.now = self.now + Millis(200);
        for from in 0..self.nodes.len() {
            for to in 0..self.nodes.len() {
                if from != to && self.up[from] && self.up[to] {
                    let mut bytes = Vec::new();
                    self.nodes[from].greeting().encode(&mut bytes);
                    let mut reader = Reader::new(&bytes);
                    let greeting = Greeting::decode(&mut reader).expect("it was encoded here");
                    reader.finish().expect("it was read whole");
                    let steps = self.nodes[to].on_greeting(self.now, greeting, None);
                    self.take(to, steps);
                }
            }
            if self.up[from] {
                let steps = self.nodes[from].tick(self.now, Incarnation(100 + from as u64));
                self.take(from, steps);
            }
        }
    }

    fn formed(&self) -> usize {
        self.formed.iter().flatten().count()
    }
}

fn three() -> World {
    let names = ["a", "b", "c"];
    World::new(names.iter().zip(1..).map(|(name, id)| greeting(name, id, list(&names))).collect())
}

#[test]
fn listed_nodes_found_one_cluster_when_all_are_there() {
    let mut world = three();
    world.up[2] = false;
    (0..50).for_each(|_| world.round());
    assert_eq!(world.formed(), 0, "two of three must wait");
    assert_eq!(world.nodes[0].progress(world.now, ""), "2 of 3 nodes known, c is missing");
    assert_eq!(three().nodes[0].progress(Mono(0), ""), "1 of 3 nodes known, b and c are missing");
    world.up[2] = true;
    (0..5).for_each(|_| world.round());
    assert_eq!(world.formed(), 3);
    let first = world.formed[0].clone().expect("it is founded");
    assert!(world.formed.iter().all(|formed| formed.as_ref() == Some(&first)));
    assert_eq!((first.first.as_str(), first.incarnation, first.founders.len()), ("a", Incarnation(100), 3));
}

#[test]
fn a_flagged_node_proposes_and_two_of_them_still_found_one_cluster() {
    let mut world = three();
    world.nodes[1].own.bootstrap = true;
    world.nodes[2].own.bootstrap = true;
    (0..5).for_each(|_| world.round());
    assert_eq!(world.formed(), 3);
    assert_eq!(world.formed[0].as_ref().map(|proposal| proposal.first.as_str()), Some("b"));
    assert_eq!(world.several, [(1, vec!["b".to_owned(), "c".to_owned()])], "the one that proposes says so, once");
}

#[test]
fn whoever_dies_on_the_way_finds_the_same_cluster_when_it_comes_back() {
    for dies in 0..3 {
        for after in 1..5 {
            let mut world = three();
            (0..after).for_each(|_| world.round());
            world.up[dies] = false;
            (0..20).for_each(|_| world.round());
            // The accepted proposal is durable. All other state is lost.
            let own = world.nodes[dies].own.clone();
            world.nodes[dies] = Forming::new(own);
            world.up[dies] = true;
            (0..5).for_each(|_| world.round());
            assert_eq!(world.formed(), 3, "node {dies} died after {after} rounds");
            assert!(world.conflicts.is_empty());
        }
    }
}

#[test]
fn expected_nodes_found_with_as_many_as_were_asked_for() {
    let mut world = World::new((1..5).map(|id| greeting(&format!("n{id}"), id, Plan::Expect(3))).collect());
    (0..5).for_each(|_| world.round());
    assert_eq!(world.formed(), 3, "the fourth finds a cluster that it can join");
    assert!(world.formed[3].is_none());
    assert!(world.asked.iter().any(|(node, _)| *node == 3));
    assert!(world.nodes[3].own.accepted.is_none());
}

/// Goal: five nodes that expect three found exactly one cluster, whichever of them meet first, although greetings
/// arrive late and nodes restart. The other two ask for admission.
#[test]
fn competing_proposals_end_in_one_cluster() {
    let mut changes = 0;
    for seed in 0..300 {
        let node = |place: u64| greeting(&format!("n{place}"), mix_all(&[seed, place]), Plan::Expect(3));
        let mut world = World::new((0..5).map(node).collect());
        let (mut sent, mut first) = (Vec::new(), vec![None; 5]);
        for step in 0..60 {
            let random = |salt: u64, count: usize| mix_all(&[seed, step, salt]) as usize % count;
            sent.push(world.nodes[random(0, 5)].own.clone());
            let to = random(1, 5);
            if random(2, 20) == 0 {
                world.nodes[to] = Forming::new(world.nodes[to].own.clone());
            }
            let steps = world.nodes[to].on_greeting(world.now, sent[random(3, sent.len())].clone(), None);
            world.take(to, steps);
            let steps = world.nodes[to].tick(world.now, Incarnation(1));
            world.take(to, steps);
            first[to] = first[to].take().or(world.nodes[to].own.accepted.clone());
        }
        (0..10).for_each(|_| world.round());
        let clusters: BTreeSet<ClusterId> = world.formed.iter().flatten().map(|formed| formed.cluster).collect();
        assert_eq!((clusters.len(), world.formed()), (1, 3), "seed {seed}");
        assert!(world.conflicts.is_empty(), "seed {seed}: {:?}", world.conflicts);
        for (node, formed) in world.formed.iter().enumerate() {
            assert_eq!(formed.is_none(), world.asked.iter().any(|(who, _)| *who == node), "seed {seed}");
            changes += usize::from(formed.is_some() && first[node].is_some() && first[node] != *formed);
        }
    }
    assert!(changes > 0, "no founder has given up a proposal");
}

#[test]
fn proposals_without_a_common_founder_are_reported() {
    let mut world = World::new((0..4).map(|id| greeting(&format!("n{id}"), id, Plan::Expect(2))).collect());
    for proposer in [0, 2] {
        let other = world.nodes[proposer + 1].own.clone();
        world.nodes[proposer].on_greeting(world.now, other, None);
        let steps = world.nodes[proposer].tick(world.now, Incarnation(1));
        world.take(proposer, steps);
    }
    world.round();
    assert!(world.conflicts[0].contains("two clusters may form"), "{:?}", world.conflicts);
}

/// Returns nodes with these plans that know all addresses.
fn each_alone(plans: &[(&str, Plan)]) -> World {
    let all: Vec<String> = plans.iter().map(|(name, _)| format!("{name}:7000")).collect();
    let greetings = plans
        .iter()
        .zip(1..)
        .map(|((name, plan), id)| Greeting { acquaintances: all.clone(), ..greeting(name, id, plan.clone()) });
    World::new(greetings.collect())
}

#[test]
fn nodes_that_may_each_found_alone_and_know_each_other_found_one_cluster() {
    let mut world = each_alone(&["a", "b", "c"].map(|name| (name, Plan::Expect(1))));
    (0..100).for_each(|_| world.round());
    assert!(world.formed[0].is_some() && world.formed() == 1, "the lowest name founds");
    assert!((1..3).all(|node| world.asked.contains(&(node, "a:7000".into()))), "the others join");
    assert!(world.conflicts.is_empty(), "{:?}", world.conflicts);
    // The first node loses its disk and restarts with the same settings. One of the others is a member by now.
    world.nodes[1].own.cluster = world.formed[0].as_ref().map(|founded| founded.cluster);
    world.nodes[0] = Forming::new(Greeting {
        acquaintances: vec!["b:7000".into(), "c:7000".into()],
        ..greeting("a", 50, Plan::Expect(1))
    });
    world.formed[0] = None;
    (0..100).for_each(|_| world.round());
    assert_eq!(world.formed(), 0);
    assert!(world.asked.contains(&(0, "b:7000".into())));
}

#[test]
fn a_node_that_may_found_alone_waits_for_others_only_for_a_while() {
    let mut world = each_alone(&[("a", Plan::Expect(1)), ("b", Plan::Expect(1))]);
    world.up[1] = false;
    (0..45).for_each(|_| world.round());
    assert_eq!(world.formed(), 0, "9 s");
    (0..10).for_each(|_| world.round());
    assert_eq!(world.formed(), 1, "11 s");
    let mut alone = World::new(vec![greeting("a", 1, Plan::Expect(1))]);
    (0..2).for_each(|_| alone.round());
    assert_eq!(alone.formed(), 1, "it knows no address");
    let mut waited_for = each_alone(&[("a", Plan::Join), ("b", Plan::Expect(1))]);
    (0..20).for_each(|_| waited_for.round());
    assert!(waited_for.formed[1].is_some(), "the other one waits to be admitted");
}

#[test]
fn a_list_of_only_itself_is_complete() {
    let mut world = World::new(vec![greeting("a", 1, list(&["a"]))]);
    (0..2).for_each(|_| world.round());
    assert_eq!(world.formed(), 1);
}

#[test]
fn a_wiped_node_founds_nothing_with_the_others_data() {
    let mut world = three();
    world.round();
    (0..5).for_each(|_| world.round());
    // Two of the three nodes lose their disks. They try to found a cluster again, which the third node's cluster
    // prevents.
    for node in [1, 2] {
        let fresh = greeting(["a", "b", "c"][node], 50 + node as u64, list(&["a", "b", "c"]));
        world.nodes[node] = Forming::new(fresh);
        world.formed[node] = None;
    }
    (0..50).for_each(|_| world.round());
    assert_eq!(world.formed(), 1);
    // They request admission from the third node, like new nodes.
    assert!([1, 2].iter().all(|node| world.asked.contains(&(*node, "a:7000".into()))));
}

#[test]
fn nodes_that_do_not_fit_say_so_once() {
    let cases = [
        (greeting("b", 2, list(&["a", "b", "c"])), "cluster.initialCluster names"),
        (Greeting { label: "other".into(), ..greeting("b", 2, list(&["a", "b"])) }, "cluster.clusterToken"),
        (Greeting { shards: 4, ..greeting("b", 2, list(&["a", "b"])) }, "was started with shards"),
        (greeting("a", 2, list(&["a", "b"])), "also has the name a"),
        (greeting("z", 2, Plan::Expect(2)), "is not in cluster.initialCluster"),
    ];
    for (other, expected) in cases {
        let mut world = World::new(vec![greeting("a", 1, list(&["a", "b"])), other]);
        (0..5).for_each(|_| world.round());
        assert_eq!(world.formed(), 0);
        assert!(world.conflicts[0].contains(expected), "{:?}", world.conflicts);
        assert!(world.conflicts.len() <= 2, "each side says it once: {:?}", world.conflicts);
    }
}

#[test]
fn a_conflict_with_two_nodes_is_reported_once_for_each_and_shown_while_it_lasts() {
    let mut world = three();
    world.nodes[2].own.shards = 2;
    (0..5).for_each(|_| world.round());
    assert_eq!(world.conflicts.len(), 4, "{:?}", world.conflicts);
    let missing = "2 of 3 nodes known, c is missing";
    assert_eq!(world.nodes[0].progress(world.now, ""), format!("{missing}; c was started with shards 2, a with 1"));
    world.up[2] = false;
    (0..10).for_each(|_| world.round());
    assert_eq!(world.nodes[0].progress(world.now, ""), missing);
}

#[test]
fn other_bytes_are_no_greeting() {
    let mut whole = greeting("a", 1, list(&["a", "b"]));
    whole.accepted = Some(Proposal {
        cluster: ClusterId(7),
        incarnation: Incarnation(8),
        shards: 1,
        founders: vec![whole.me.clone()],
        first: "a".into(),
    });
    let mut bytes = Vec::new();
    whole.encode(&mut bytes);
    assert!((0..bytes.len()).all(|length| Greeting::decode(&mut Reader::new(&bytes[..length])).is_err()));
}
