//! Values with an expiry: against a model of plain maps, and at their limits.

use std::collections::BTreeMap;

use base::Millis;
use base::machine::StateMachine;
use base::rng::SplitMix;
use base::rows::{Changes, RowSource};
use proptest::prelude::*;
use queue::account::Kind;
use queue::admission::{Footprint, Level, Pressure, Shortage, admit};
use queue::values::{DeleteValues, PAGE_MAX, PutValue, Stored, VALUE_CONTENTS, ValueId, ValuesOf, mend, read_content};
use queue::{Answer, Op, Outcome, Query, Rejection};

use crate::paging::member::{Member, encoded};
use crate::support::seeded;

pub(crate) const PUT: PutValue<'static> = PutValue {
    tenant: "acme",
    key: "k",
    member: None,
    weight: 0,
    value: b"1",
    lifetime: Millis(5_000),
    is_final: false,
};

const HEADS: u8 = VALUE_CONTENTS - 1;
const NAMES: [&str; 4] = ["1", "2", "3", "4"];

/// Returns the versions and the contents of the values that exist, and where a set continues.
fn read(member: &mut Member, of: ValuesOf) -> (Vec<(u64, Vec<u8>)>, Option<u64>) {
    let query = Query::Values(of);
    member.fetch_until(|member| member.shard.machine.prepare_query(&query));
    let (Answer::Values(page), _) = member.shard.query(&query) else { panic!("asked for values") };
    let contents = page.values.iter().filter(|view| view.version > 0).map(|view| {
        let saved = member.shard.store.find(VALUE_CONTENTS, view.version as i64).map(|(_, row)| row.0);
        let row = view.unsaved.as_deref().or(saved).expect("a value has a content");
        (view.version, read_content(row, view.id).expect("it is its own").1.to_vec())
    });
    (contents.collect(), page.next)
}

fn by_key(tenant: &str, key: &str) -> ValuesOf {
    ValuesOf::Keys { ids: [ValueId::of(tenant, key, None)].into(), known: 0 }
}

fn footprint(member: &Member) -> Footprint {
    member.shard.footprint(Kind::Values)
}

/// Lets all values expire, and checks that nothing remains. Returns the number of entries.
fn expire_all(member: &mut Member) -> usize {
    member.shard.advance(Millis(60_000));
    let entries =
        std::iter::from_fn(|| member.shard.machine.next_due().lease.map(|_| member.run(&[]))).take(99).count();
    member.restart();
    assert_eq!((HEADS..HEADS + 3).map(|table| member.shard.store.count(table)).sum::<usize>(), 0);
    entries
}

type Key = (&'static str, &'static str);

#[derive(Default)]
struct Model {
    version: u64,
    values: BTreeMap<(Key, Option<&'static str>), Kept>,
    /// The expiry of each set, and the weights that count in it.
    sets: BTreeMap<Key, (u64, Vec<i32>)>,
}

#[derive(Clone, Copy)]
struct Kept {
    put: PutValue<'static>,
    version: u64,
    expires: u64,
    sum: i64,
}

impl Model {
    fn put(&mut self, put: PutValue<'static>, now: u64) -> Outcome {
        let (key, expires) = ((put.tenant, put.key), (now + put.lifetime.0).div_ceil(1_000) * 1_000);
        let former = self.values.get(&(key, put.member)).copied();
        let mut sum = former.map_or(0, |kept| kept.sum);
        if former.is_none_or(|kept| !kept.put.is_final) {
            if put.member.is_some() {
                let set = self.sets.entry(key).or_default();
                set.0 = set.0.max(expires);
                set.1.push(put.weight);
                self.delete(key, put.member, u64::MAX);
                if former.is_none_or(|kept| kept.put.weight != put.weight) {
                    sum = self.sets[&key].1.iter().sum::<i32>().into();
                }
            }
            self.version += 1;
            self.values.insert((key, put.member), Kept { put, version: self.version, expires, sum });
        }
        Outcome::Stored(Stored { is_new: former.is_none(), sum })
    }

    fn delete(&mut self, key: Key, member: Option<&'static str>, version_max: u64) {
        let Some(kept) = self.values.get(&(key, member)).copied().filter(|kept| kept.version <= version_max) else {
            return;
        };
        self.values.remove(&(key, member));
        if let Some((_, weights)) = member.and(self.sets.get_mut(&key)) {
            weights.remove(weights.iter().position(|weight| *weight == kept.put.weight).expect("it counts"));
        }
        self.sets.retain(|_, (_, weights)| !weights.is_empty());
    }

    fn read(&self, key: Key, of_set: bool) -> Vec<(u64, Vec<u8>)> {
        let own = self.values.iter().filter(|((own, member), _)| *own == key && member.is_some() == of_set);
        own.map(|(_, kept)| (kept.version, kept.put.value.to_vec())).collect::<BTreeMap<_, _>>().into_iter().collect()
    }
}

/// Applies random entries. The steps of saves and fetches, evictions and restarts fall between them.
fn compare(mut rng: SplitMix) {
    let (mut member, mut model, mut frozen) = (Member::new(), Model::default(), None::<Changes>);
    let crowd = (0..4_200).map(|number| ValueId::of("crowd", &number.to_string(), None)).collect();
    let crowd = ValuesOf::Keys { ids: crowd, known: 0 };
    for step in 0..=400 {
        member.shard.advance(Millis(rng.below(200)));
        let now = member.shard.stamps.lease.0;
        model.values.retain(|_, kept| kept.expires > now);
        model.sets.retain(|_, (expires, _)| *expires > now);
        let [tenant, key, name, value, other] = [2, 3, 4, 4, 3].map(|count| NAMES[rng.below(count) as usize]);
        let name = (!rng.one_in(3)).then_some(name);
        if rng.one_in(4) {
            let version_max = model.version.saturating_sub(rng.below(9));
            member.run(&[Op::DeleteValues(DeleteValues { tenant, key, members: Vec::from_iter(name), version_max })]);
            model.delete((tenant, key), name, version_max);
        } else {
            let (weight, lifetime, is_final) = (rng.below(3) as i32 - 1, Millis(1 + rng.below(6_000)), rng.one_in(4));
            let put = PutValue { tenant, key, member: name, weight, value: value.as_bytes(), lifetime, is_final };
            assert_eq!(member.run(&[Op::PutValue(put)]), [model.put(put, now)], "step {step}");
        }
        let set = ValuesOf::Set { id: ValueId::of_set(tenant, other), after: 0 };
        match rng.below(40) {
            0 => drop(read(&mut member, crowd.clone())),
            1 | 2 if frozen.is_none() => _ = member.restart(),
            3..10 if frozen.is_none() => {
                member.shard.machine.freeze();
                let changes = frozen.insert(Changes::default());
                while !member.shard.machine.collect(usize::MAX, changes) {}
            }
            10..15 => assert_eq!(read(&mut member, set).0, model.read((tenant, other), true), "step {step}"),
            15..20 => assert_eq!(read(&mut member, by_key(tenant, other)).0, model.read((tenant, other), false)),
            _ => {
                member.shard.machine.prepare_query(&Query::Values(set));
                member.step_fetch().expect("the rows are intact");
            }
        }
        if let Some(changes) = frozen.take_if(|_| step == 400 || rng.one_in(3)) {
            member.shard.store.apply(&changes).expect("the changes are valid");
            drop(member.shard.machine.saved());
        }
    }
    expire_all(&mut member);
}

proptest! {
    #![proptest_config(seeded(8))]

    /// Goal: outcomes and answers are those of the model, whatever memory has.
    #[test]
    fn values_agree_with_the_model(seed: u64) {
        compare(SplitMix::new(seed));
    }
}

/// Goal: a large set leaves memory, costs a start nothing, and is read and expires in pages.
#[test]
fn many_values_are_only_on_disk() {
    let mut member = Member::new();
    let names: Vec<String> = (0..10 * PAGE_MAX).map(|number| number.to_string()).collect();
    member.run(&Vec::from_iter(names.iter().map(|name| Op::PutValue(PutValue { member: Some(name), ..PUT }))));
    member.shard.save(usize::MAX, |_| ());
    member.step_fetch().unwrap();
    assert_eq!(footprint(&member).memory, 0);
    assert!(member.restart() < 20);
    let members = names[..PAGE_MAX].iter().map(String::as_str).collect();
    member.run(&[Op::DeleteValues(DeleteValues { tenant: "acme", key: "k", members, version_max: u64::MAX })]);
    let (mut next, mut lengths) = (Some(0), Vec::new());
    while let Some(after) = next {
        let page = read(&mut member, ValuesOf::Set { id: ValueId::of_set("acme", "k"), after });
        lengths.push(page.0.len());
        next = page.1;
    }
    assert_eq!((lengths, expire_all(&mut member)), (vec![PAGE_MAX; 9], 10));
}

/// Goal: unsaved values, the quota of their tenant and a full disk each stop further values.
#[test]
fn values_have_limits() {
    let (mut member, value) = (Member::new(), vec![b'1'; 4 << 20]);
    member.run(&[Op::SetStorageQuota { tenant: "acme", bytes: Some(5 << 20) }]);
    for (key, is_full) in [("a", false), ("b", true)] {
        member.run(&[Op::PutValue(PutValue { key, value: &value, ..PUT })]);
        let machine = &member.shard.machine;
        let refusal = is_full.then_some(Outcome::Rejected(Rejection::StorageQuota { most: 5 << 20 }));
        assert_eq!(machine.refuse(&encoded(&Op::PutValue(PUT))), refusal);
        assert_eq!((machine.wants_save(), machine.is_save_overdue()), (true, is_full));
    }
    let on_disk = |disk| admit(Op::PutValue(PUT).demand(), &Pressure { disk, ..Pressure::default() });
    assert_eq!((on_disk(Level::RefusesNewWork), on_disk(Level::RefusesGrowth)), (Ok(()), Err(Shortage::Disk)));
}

/// Goal: a key never reads or replaces the value of another key with the same row.
#[test]
fn a_collision_is_refused() {
    let mut member = Member::new();
    member.run(&["a", "b"].map(|key| Op::PutValue(PutValue { key, ..PUT })));
    member.restart();
    let (mut keys, mut swapped) = (Vec::new(), Changes::default());
    member
        .shard
        .store
        .for_each(HEADS, &mut |_, key, _| {
            keys.push(key);
            Ok(())
        })
        .unwrap();
    for (key, other) in keys.iter().zip(keys.iter().rev()) {
        swapped.put_row(HEADS, 0, *key, member.shard.store.find(HEADS, *other).unwrap().1);
    }
    member.shard.store.apply(&swapped).unwrap();
    assert_eq!(read(&mut member, by_key("acme", "a")).0, []);
    assert_eq!(member.run(&[Op::PutValue(PutValue { key: "a", ..PUT })]), [Outcome::Rejected(Rejection::KeyCollision)]);
}

/// Goal: after the loss of a row, a recovery leaves whole values and their exact size.
#[test]
fn a_lost_row_is_mended() {
    let mut member = Member::new();
    member.run(&["a", "b"].map(|key| Op::PutValue(PutValue { key, ..PUT })));
    member.restart();
    let mut changes = Changes::default();
    changes.delete(VALUE_CONTENTS, 0, 1);
    changes.put(VALUE_CONTENTS, 0, 9, |row| row.text("orphan"));
    member.shard.store.apply(&changes).unwrap();
    mend(&mut member.shard.store, &mut changes).unwrap();
    member.shard.store.apply(&changes).unwrap();
    member.restart();
    assert_eq!(["a", "b"].map(|key| read(&mut member, by_key("acme", key)).0.len()), [0, 1]);
    assert_eq!(footprint(&member).disk, PUT.bytes() as u64);
    expire_all(&mut member);
}
