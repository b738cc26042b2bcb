//! Parsers of messages between members and of entries in their logs.

use base::codec::{Reader, Write};
use base::log::Entry;
use base::machine::{Effects, EntryInfo, StateMachine};
use base::rowstore::{RowStore, StoreLook};
use base::{Incarnation, Index, LeaseTime, Mono, ScheduleTime, ShardId, Stamps, Term};
use bytes::Bytes;
use consensus::codec::OPERATIONS;
use consensus::{Configuration, Message, decode_changes};
use queue::{QueueMachine, TaskId, TaskKey, codec};
use replica::forming::{ClusterId, Forming, Greeting, Plan, Proposal};
use replica::{Election, Member, Members, Operations, RestoreId, RestoreStep, TokenStep, entry_operations};

/// Reads a file with one input per line, in hexadecimal digits.
pub(crate) fn unhexed(text: &str) -> Vec<Vec<u8>> {
    let digit = |digit: u8| char::from(digit).to_digit(16).expect("a hexadecimal digit") as u8;
    let byte = |&[high, low]: &[u8; 2]| digit(high) << 4 | digit(low);
    text.lines().map(|line| line.trim().as_bytes().as_chunks().0.iter().map(byte).collect()).collect()
}

pub(crate) fn operation_samples() -> Vec<Vec<u8>> {
    unhexed(include_str!("../../../crates/queue/testdata/golden/operations.hex"))
}

/// Applies operations in a separate entry.
pub(crate) fn apply(machine: &mut QueueMachine, store: &RowStore, index: Index, operations: &[&[u8]]) {
    let stamps =
        Stamps { lease: LeaseTime(index.0 * 1_000), schedule: ScheduleTime(1_767_225_600_000 + index.0 * 1_000) };
    let mut effects = Effects::default();
    let entry = EntryInfo { term: Term(1), index, stamps, seed: [index.0 as u8; 16] };
    while !machine.prepare_entry(&entry, operations.iter().copied()) {
        let fetch = machine.page().expect("an entry waits for a fetch");
        fetch(&mut StoreLook { store, schema: queue::schema() })(machine).expect("the rows are intact");
    }
    machine.begin_entry(&entry, &mut effects);
    for operation in operations {
        // An unknown operation stops a replica. Here it ends the entry.
        if machine.apply(operation, &mut effects).is_err() {
            return;
        }
    }
}

/// Reads an operation or an outcome. Encoding an operation again must return the same bytes.
pub(crate) fn read_operation(bytes: &[u8]) {
    if let Ok(operation) = codec::decode(bytes) {
        let mut again = Vec::new();
        codec::encode(&operation, &mut again);
        assert_eq!(codec::decode(&again).as_ref(), Ok(&operation));
    }
    if let Ok(outcome) = QueueMachine::decode_outcome(bytes) {
        let mut again = Vec::new();
        QueueMachine::encode_outcome(&outcome, &mut again);
        assert_eq!(QueueMachine::decode_outcome(&again), Ok(outcome));
    }
    let id = TaskId { incarnation: 7, shard: ShardId(0), key: TaskKey(300) };
    let _ = queue::record::decode(bytes, id);
    let _ = queue::listing::decode_places(bytes);
    queue::events::read(ShardId(0), bytes).take_while(Result::is_ok).for_each(drop);
}

/// Returns the data of an entry: its kind, term, stamps and seed, then its operations.
fn entry(kind: u8, operations: &[Vec<u8>]) -> Vec<u8> {
    let mut data = vec![kind];
    data.resize(1 + 3 * 8 + 16, 1);
    let mut all = Operations::default();
    operations.iter().for_each(|operation| all.push(|bytes| bytes.extend_from_slice(operation)));
    all.iter().for_each(|operation| data.put_bytes(operation));
    data
}

pub(crate) fn entry_samples() -> Vec<Vec<u8>> {
    let begun = RestoreId { begun: Index(3), incarnation: Incarnation(4) };
    let election = unhexed(include_str!("../../../crates/replica/testdata/election-v1.hex"));
    let mut samples =
        vec![entry(OPERATIONS, &operation_samples()), RestoreStep::Abort(begun).entry(), TokenStep::Revoke(7).entry()];
    samples.extend(election);
    samples
}

/// Reads the data of an entry of any kind.
pub(crate) fn read_entry(bytes: &[u8]) {
    let entry = Entry { index: Index(9), term: Term(1), data: Bytes::copy_from_slice(bytes) };
    let _ = entry_operations(&entry);
    let _ = Operations::decode(&mut Reader::new(bytes));
    let _ = decode_changes(bytes);
    let _ = RestoreStep::decode(bytes);
    let _ = TokenStep::decode(bytes);
    let _ = Election::decode(&mut Reader::new(bytes));
}

/// Returns the messages of a group of three members that elects a leader and commits an entry.
pub(crate) fn message_samples() -> Vec<Vec<u8>> {
    // kind, to, from, term, log term, index, commit, commit term, requested snapshot, hint, priority, rejected,
    // context, entries
    let message = |kind: u8| {
        let mut bytes = vec![kind, 1, 2, 3, 3, 5, 5, 3, 0, 0, 0, 0];
        bytes.put_bytes(b"context");
        bytes.put_varint(2);
        for index in [6, 7] {
            bytes.extend_from_slice(&[3, index]);
            bytes.put_bytes(&entry(OPERATIONS, &[]));
        }
        bytes
    };
    (0..32).map(message).filter(|bytes| Message::decode(&bytes.clone().into()).is_ok()).collect()
}

/// Reads a consensus message and encodes it again, with the members of its configuration in order.
pub(crate) fn read_message(bytes: &[u8]) {
    let Ok(message) = Message::decode(&Bytes::copy_from_slice(bytes)) else { return };
    let write = |message: Message| {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        bytes
    };
    let again = write(message);
    assert_eq!(Message::decode(&again.clone().into()).map(write), Ok(again));
}

fn member(id: u64, name: &str) -> Member {
    Member { id, name: name.into(), peer: format!("{name}:7000"), url: format!("http://{name}:8080") }
}

pub(crate) fn members_samples() -> Vec<Vec<u8>> {
    let members = Members::of_voters([member(1, "a"), member(2, "b")]);
    vec![members.encode(), members.configuration.encode()]
}

/// Reads the members of a group and encodes them again.
pub(crate) fn read_members(bytes: &[u8]) {
    if let Ok(members) = Members::decode(bytes) {
        assert_eq!(Members::decode(&members.encode()), Ok(members));
    }
    if let Ok(configuration) = Configuration::decode(bytes) {
        assert_eq!(Configuration::decode(&configuration.encode()), Ok(configuration));
    }
}

pub(crate) fn greeting_samples() -> Vec<Vec<u8>> {
    let proposal = Proposal {
        cluster: ClusterId(5),
        incarnation: Incarnation(6),
        shards: 2,
        founders: vec![member(1, "a"), member(2, "b")],
        first: "a".into(),
    };
    let greeting = |plan: Plan, accepted: Option<Proposal>| Greeting {
        label: "codeq".into(),
        me: member(1, "a"),
        shards: 2,
        plan,
        bootstrap: false,
        cluster: accepted.as_ref().map(|proposal| proposal.cluster),
        accepted,
        acquaintances: vec!["b:7000".into()],
    };
    let greetings = [
        greeting(Plan::List(["a".to_owned(), "b".to_owned()].into()), None),
        greeting(Plan::Expect(3), Some(proposal)),
        greeting(Plan::Join, None),
    ];
    let encoded = greetings.map(|greeting| {
        let mut bytes = Vec::new();
        greeting.encode(&mut bytes);
        bytes
    });
    encoded.into()
}

/// Reads a node's greeting, encodes it again, and passes it to a node without a cluster.
pub(crate) fn read_greeting(bytes: &[u8]) {
    let Ok(greeting) = Greeting::decode(&mut Reader::new(bytes)) else { return };
    let mut again = Vec::new();
    greeting.encode(&mut again);
    assert_eq!(Greeting::decode(&mut Reader::new(&again)).as_ref(), Ok(&greeting));
    let own = Greeting::decode(&mut Reader::new(&greeting_samples()[0])).expect("a sample reads back");
    let mut forming = Forming::new(own);
    drop(forming.on_greeting(Mono(1), greeting, None));
    drop(forming.tick(Mono(2), Incarnation(9)));
}
