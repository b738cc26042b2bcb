//! Tests of the log on a disk that loses, tears and damages synced and unsynced data.

use std::collections::BTreeMap;

use base::log::{Entry, HardState};
use base::rng::SplitMix;
use base::{Index, ShardId, Term};
use bytes::Bytes;
use sim::disk::{SimDisk, Survival};
use storage::StorageError;
use storage::disk::Disk;
use storage::wal::{ExtentFile, Options, Recovered, Wal};

const SMALL: Options = Options { first_segment_bytes: 16 << 10, segment_bytes: 16 << 10 };
/// Larger than the log of any test.
const LARGE: Options = Options { first_segment_bytes: 256 << 10, segment_bytes: 256 << 10 };
const FIRST: &str = "wal-0000000000000001.log";

fn entry(index: u64, data: &[u8]) -> Entry {
    Entry { index: Index(index), term: Term(1), data: Bytes::copy_from_slice(data) }
}

/// An empty record of the extent, so that the segments alone decide.
fn no_extent() -> ExtentFile<SimDisk> {
    ExtentFile::new(SimDisk::default(), 1)
}

fn open(disk: &SimDisk, options: Options) -> (Wal<SimDisk>, Recovered) {
    Wal::open(disk.clone(), no_extent(), options).expect("the log opens")
}

/// Returns the indexes of the entries in a shard's log.
fn indexes(recovered: &Recovered, shard: u16) -> Vec<u64> {
    let log = recovered.shards.get(&ShardId(shard));
    log.map(|log| log.entries.iter().map(|entry| entry.index.0).collect()).unwrap_or_default()
}

fn damage(disk: &SimDisk) -> (String, Option<u64>) {
    match Wal::open(disk.clone(), no_extent(), LARGE).map(|_| ()) {
        Err(StorageError::Damaged { file, offset, .. }) => (file, offset),
        other => panic!("the damage was not noticed: {other:?}"),
    }
}

#[test]
fn what_was_synced_reads_back_with_its_hard_state() {
    let disk = SimDisk::default();
    let (mut wal, nothing) = open(&disk, LARGE);
    assert_eq!(nothing, Recovered::default());
    wal.append(ShardId(0), entry(2, b"two"));
    wal.append(ShardId(3), entry(2, &[7; 5000]));
    wal.append_hard_state(ShardId(3), HardState { term: Term(4), vote: 9, commit: Index(2) });
    wal.flush(true).expect("it is written");
    wal.append(ShardId(0), entry(3, b""));
    wal.flush(true).expect("it is written");
    disk.lose_power(Survival::Nothing, &mut SplitMix::new(1));

    let (_, recovered) = open(&disk, LARGE);
    assert_eq!(recovered.shards[&ShardId(0)].entries, [entry(2, b"two"), entry(3, b"")]);
    let third = &recovered.shards[&ShardId(3)];
    assert_eq!(third.entries, [entry(2, &[7; 5000])]);
    assert_eq!(third.hard_state, HardState { term: Term(4), vote: 9, commit: Index(2) });
    assert_eq!(recovered.torn_bytes, 0);
}

/// Goal: records for which a full disk has no segment stay with the log, which leaves no part of a file behind.
#[test]
fn a_write_that_finds_the_disk_full_can_be_repeated() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, SMALL);
    disk.state().is_full = true;
    for index in 2..5 {
        wal.append(ShardId(0), entry(index, &[7; 6_000]));
        assert_eq!(wal.flush(true).is_err_and(|error| error.is_full()), index == 4);
    }
    assert!(wal.spare_job().expect("the segment is half full").run().is_err_and(|error| error.is_full()));
    assert_eq!(disk.list().expect("it is listed"), [FIRST]);
    disk.state().is_full = false;
    wal.append(ShardId(0), entry(5, &[7; 6_000]));
    wal.flush(true).expect("it is written");
    let spare = wal.spare_job().expect("a failed job is repeated with the next segment").run();
    wal.add_spare(spare.expect("the disk has space"));
    wal.conserve(true).expect("the spare file is removed");
    assert_eq!(disk.list().expect("it is listed").len(), 2);
    assert_eq!(indexes(&open(&disk, SMALL).1, 0), [2, 3, 4, 5]);
}

#[test]
fn an_entry_written_again_replaces_what_stood_there_and_behind() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    for index in 2..6 {
        wal.append(ShardId(0), entry(index, b"old"));
    }
    wal.append(ShardId(0), Entry { term: Term(2), ..entry(4, b"new") });
    wal.flush(true).expect("it is written");
    let (_, recovered) = open(&disk, LARGE);
    let log = &recovered.shards[&ShardId(0)];
    assert_eq!(indexes(&recovered, 0), [2, 3, 4]);
    assert_eq!(log.last(), Some((Index(4), Term(2))));
}

/// Goal: a snapshot replaces a shard's log. The entries before it are removed, and the entries after it need not follow
/// them.
#[test]
fn a_snapshot_begins_a_log_anew() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    for index in 2..6 {
        wal.append(ShardId(0), entry(index, b"old"));
        wal.append(ShardId(1), entry(index, b"other"));
    }
    wal.restart(ShardId(0), Index(100), Term(3));
    wal.append(ShardId(0), Entry { term: Term(3), ..entry(101, b"new") });
    wal.flush(true).expect("it is written");
    let (_, mut recovered) = open(&disk, LARGE);
    assert_eq!((indexes(&recovered, 0), indexes(&recovered, 1)), (vec![101], vec![2, 3, 4, 5]));
    // A crash before this write leaves the old log beside the new checkpoint.
    let log = recovered.shards.get_mut(&ShardId(1)).expect("it has entries");
    let mut same = log.clone();
    assert!(same.drop_until(Index(3), Term(1)));
    assert_eq!(same.entries.len(), 2, "they follow the checkpoint");
    assert!(!log.drop_until(Index(3), Term(2)));
    assert!(log.entries.is_empty(), "they follow another entry 3 than the checkpoint's");
}

/// Goal: if a crash leaves a snapshot's checkpoint beside the old log, entries after the checkpoint are recovered once
/// the log holds a restart record. Without that record, recovery would report damage or drop the entries with the old
/// log.
#[test]
fn a_log_that_does_not_lead_to_the_checkpoint_must_begin_anew() {
    let snapshot = Index(9);
    let term = Term(2);
    for last in [5, 12] {
        let disk = SimDisk::default();
        let (mut wal, _) = open(&disk, LARGE);
        (2..=last).for_each(|index| wal.append(ShardId(0), entry(index, b"old")));
        wal.flush(true).expect("it is written");
        let next = Entry { index: Index(10), term, data: Bytes::from_static(b"new") };
        for restarts in [true, false] {
            let copy = SimDisk::default();
            copy_files(&disk, &copy);
            let (mut wal, mut recovered) = open(&copy, LARGE);
            assert!(!recovered.shards.entry(ShardId(0)).or_default().drop_until(snapshot, term));
            if restarts {
                wal.restart(ShardId(0), snapshot, term);
            }
            wal.append(ShardId(0), next.clone());
            wal.flush(true).expect("it is written");
            let entries = Wal::open(copy, no_extent(), LARGE).map(|(_, mut recovered)| {
                let log = recovered.shards.entry(ShardId(0)).or_default();
                log.drop_until(snapshot, term).then(|| log.entries.clone())
            });
            assert_eq!(entries.ok().flatten().is_some_and(|entries| entries == [next.clone()]), restarts, "{last}");
        }
    }
}

/// Goal: synced records survive, also those that an earlier process left, and the log always opens. Any later records
/// are a prefix of the written ones. Method: random sequences of writes, syncs, failed syncs, killed processes and
/// power failures.
#[test]
fn no_crash_loses_what_was_synced_or_invents_anything() {
    for seed in 0..400 {
        let mut rng = SplitMix::new(seed);
        let disk = SimDisk::default();
        let mut written: BTreeMap<u16, Vec<Vec<u8>>> = BTreeMap::new();
        let mut synced: BTreeMap<u16, usize> = BTreeMap::new();
        for _ in 0..6 {
            let (mut wal, recovered) = open(&disk, SMALL);
            for shard in 0..3 {
                let found = recovered.shards.get(&ShardId(shard)).map(|log| log.entries.clone()).unwrap_or_default();
                let all = written.entry(shard).or_default();
                assert!(found.len() >= synced.get(&shard).copied().unwrap_or(0), "seed {seed}: a synced entry is lost");
                assert!(found.len() <= all.len(), "seed {seed}: an entry from nowhere");
                for (place, found) in found.iter().enumerate() {
                    assert_eq!((found.index.0, &found.data[..]), (place as u64 + 2, &all[place][..]), "seed {seed}");
                }
                // Remove the lost writes from the model.
                all.truncate(found.len());
                synced.insert(shard, found.len());
            }
            if rng.one_in(3) {
                disk.state().syncs_left = Some(rng.below(20));
            }
            for _ in 0..rng.below(40) {
                for _ in 0..=rng.below(4) {
                    let shard = rng.below(3) as u16;
                    let data = vec![rng.next_u64() as u8; rng.below(1500) as usize];
                    let all = written.entry(shard).or_default();
                    all.push(data.clone());
                    wal.append(ShardId(shard), entry(all.len() as u64 + 1, &data));
                }
                let sync = rng.below(3) > 0;
                if wal.flush(sync).is_err() {
                    break;
                }
                if sync {
                    synced = written.iter().map(|(shard, all)| (*shard, all.len())).collect();
                }
                if rng.one_in(4) && wal.settle().is_err() {
                    break;
                }
            }
            let survivals =
                [Survival::Nothing, Survival::Everything, Survival::Prefix, Survival::Suffix, Survival::Any];
            if rng.one_in(2) {
                disk.kill(&mut rng);
            } else {
                disk.lose_power(survivals[rng.below(5) as usize], &mut rng);
            }
        }
    }
}

#[test]
fn a_torn_tail_is_cut_and_never_read_again() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    wal.append(ShardId(0), entry(2, b"kept"));
    wal.flush(true).expect("it is written");
    // Three sectors, of which only the last ones survive the crash.
    wal.append(ShardId(0), entry(3, &[1; 600]));
    wal.append(ShardId(0), entry(4, &[2; 600]));
    wal.flush(false).expect("it is written");
    wal.append(ShardId(0), entry(5, b"a write of its own, behind the hole"));
    wal.flush(false).expect("it is written");
    for seed in 0..20 {
        let copy = SimDisk::default();
        copy_files(&disk, &copy);
        copy.overwrite(FIRST, 3 * 512, &[0; 512]);
        let (mut wal, recovered) = open(&copy, LARGE);
        assert_eq!(indexes(&recovered, 0), [2], "seed {seed}");
        assert!(recovered.torn_bytes > 0);
        wal.append(ShardId(0), entry(3, b"other"));
        wal.flush(true).expect("it is written");
        let (_, recovered) = open(&copy, LARGE);
        assert_eq!(indexes(&recovered, 0), [2, 3]);
        assert_eq!(recovered.shards[&ShardId(0)].entries[1].data, &b"other"[..]);
    }
}

#[test]
fn what_a_restart_has_read_is_durable() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    wal.append(ShardId(0), entry(2, b"written, not synced"));
    wal.flush(false).expect("it is written");
    // The process dies, another one reads the operating system's cache, and then the power fails.
    disk.kill(&mut SplitMix::new(1));
    let (_, recovered) = open(&disk, LARGE);
    assert_eq!(indexes(&recovered, 0), [2]);
    disk.lose_power(Survival::Nothing, &mut SplitMix::new(1));
    let (_, recovered) = open(&disk, LARGE);
    assert_eq!(indexes(&recovered, 0), [2]);
}

/// Goal: records that a process recovers after a failed sync of an earlier one survive a power failure. The operating
/// system has marked their pages as clean, so a sync alone does not write them. It may also have dropped them from its
/// cache.
#[test]
fn what_a_restart_has_read_behind_a_failed_sync_is_durable() {
    let mut seen = [0, 0];
    for seed in 0..20 {
        let disk = SimDisk::default();
        let rng = &mut SplitMix::new(seed);
        let (mut wal, _) = open(&disk, LARGE);
        wal.append(ShardId(0), entry(2, b"synced"));
        wal.flush(true).expect("it is written");
        disk.state().syncs_left = Some(0);
        let vote = HardState { term: Term(7), vote: 3, commit: Index(2) };
        wal.append_hard_state(ShardId(0), vote);
        wal.append(ShardId(0), entry(3, &[1; 900]));
        wal.flush(true).expect_err("the sync fails");
        disk.kill(rng);
        let (_, found) = open(&disk, LARGE);
        disk.lose_power(Survival::Nothing, rng);
        let (_, left) = open(&disk, LARGE);
        assert_eq!(left.shards, found.shards, "seed {seed}");
        seen[indexes(&left, 0).len() - 1] += 1;
    }
    assert!(seen[0] > 0 && seen[1] > 0, "{seen:?}");
}

/// Goal: [`write_again`] makes data durable after a failed sync. A sync alone does not.
#[test]
fn what_is_written_again_is_durable() {
    use storage::disk::{Disk, DiskFile, write_again};
    for writes in [false, true] {
        let disk = SimDisk::default();
        let file = disk.create("file").expect("it is new");
        disk.sync_names().expect("the disk does not fail");
        file.write_at(&[7; 5_000], 0).expect("it is written");
        disk.state().syncs_left = Some(0);
        file.sync().expect_err("the sync fails");
        if writes {
            write_again(&file).expect("it is written");
        }
        file.sync().expect("the disk claims success");
        disk.lose_power(Survival::Nothing, &mut SplitMix::new(1));
        assert_eq!(disk.contents("file"), vec![7; if writes { 5_000 } else { 0 }]);
    }
}

#[test]
fn zeros_count_as_the_end() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    wal.append(ShardId(0), entry(2, b"kept"));
    wal.flush(true).expect("it is written");
    wal.append(ShardId(0), entry(3, &[9; 2000]));
    wal.flush(false).expect("it is written");
    disk.overwrite(FIRST, 3 * 512, &[0; 4096]);
    let (_, recovered) = open(&disk, LARGE);
    assert_eq!(indexes(&recovered, 0), [2]);
}

/// Goal: `settle` records that the last write was synced, also if a hard state is waiting.
#[test]
fn a_hard_state_that_waits_shows_what_was_synced_before_it() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    wal.append(ShardId(0), entry(2, &[2; 700]));
    wal.flush(true).expect("it is written");
    wal.append_hard_state(ShardId(0), HardState { term: Term(1), vote: 0, commit: Index(2) });
    wal.settle().expect("it is written");
    drop(wal);
    disk.flip_bit(FIRST, 512 + 300, 0);
    let opened = Wal::open(disk, no_extent(), LARGE).map(|(_, recovered)| recovered);
    assert!(matches!(opened, Err(StorageError::Damaged { .. })), "{opened:?}");
}

/// Goal: a segment does not begin with a commit index that covers entries of the same write. Method: write both at the
/// beginning of a segment, and lose everything after its first sector.
#[test]
fn a_segment_begins_with_what_was_written_before() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, SMALL);
    let state = |commit| HardState { term: Term(1), vote: 3, commit: Index(commit) };
    wal.append(ShardId(0), entry(2, &[1; 9_000]));
    wal.append_hard_state(ShardId(0), state(2));
    wal.flush(true).expect("it is written");
    wal.append(ShardId(0), entry(3, &[1; 9_000]));
    wal.append_hard_state(ShardId(0), state(3));
    wal.flush(false).expect("it is written");
    drop(wal);
    disk.overwrite("wal-0000000000000002.log", 1_024, &[0; 15 << 10]);
    let (_, recovered) = open(&disk, SMALL);
    assert_eq!(indexes(&recovered, 0), [2]);
    assert_eq!(recovered.shards[&ShardId(0)].hard_state, state(2));
}

/// Goal: a segment is freed only when the hard states in the last one are durable.
#[test]
fn a_vote_outlives_the_segment_that_it_was_written_to() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, SMALL);
    let state = HardState { term: Term(7), vote: 3, commit: Index(1) };
    wal.append_hard_state(ShardId(0), state);
    wal.flush(true).expect("it is written");
    for index in 2..19 {
        wal.append(ShardId(0), entry(index, &[1; 700]));
        wal.flush(false).expect("it is written");
    }
    assert!(
        disk.lengths().iter().filter(|(name, _)| name.starts_with("wal-")).count() > 1,
        "another segment was begun"
    );
    wal.release(&BTreeMap::from([(ShardId(0), Index(19))])).expect("the disk does not fail");
    drop(wal);
    disk.lose_power(Survival::Nothing, &mut SplitMix::new(1));
    let (_, recovered) = open(&disk, SMALL);
    assert_eq!(recovered.shards[&ShardId(0)].hard_state, state);
}

#[test]
fn a_flipped_bit_below_a_later_mark_is_damage() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    for index in 2..12 {
        wal.append(ShardId(0), entry(index, &[index as u8; 700]));
        wal.flush(true).expect("it is written");
    }
    wal.settle().expect("the mark is written");
    drop(wal);
    let (_, whole) = open(&disk, LARGE);
    assert_eq!(indexes(&whole, 0), (2..12).collect::<Vec<_>>());

    // Damage any bit of the log: in the header, in the first and last entry, and in the padding between two writes.
    let mut rng = SplitMix::new(5);
    for _ in 0..300 {
        let copy = SimDisk::default();
        copy_files(&disk, &copy);
        let offset = rng.below(512 + 512 + 10 * 1024);
        copy.flip_bit(FIRST, offset, rng.below(8) as u8);
        let opened = Wal::open(copy, no_extent(), LARGE).map(|(_, recovered)| recovered);
        match opened {
            Err(StorageError::Damaged { file, .. }) => assert_eq!(file, format!("sim/{FIRST}")),
            // Recovery does not read bytes without a checksum: the rest of the header's sector, and the padding of the
            // last write.
            Ok(recovered) => {
                assert_eq!(indexes(&recovered, 0), indexes(&whole, 0), "a flip at {offset} went unnoticed")
            }
            Err(other) => panic!("{other}"),
        }
    }
}

#[test]
fn damage_names_the_file_and_the_offset() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    for index in 2..5 {
        wal.append(ShardId(0), entry(index, &[1; 100]));
        wal.flush(true).expect("it is written");
    }
    disk.flip_bit(FIRST, 2 * 512 + 100, 3);
    assert_eq!(damage(&disk), (format!("sim/{FIRST}"), Some(2 * 512)));
}

#[test]
fn a_missing_segment_is_damage() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, SMALL);
    for index in 2..60 {
        wal.append(ShardId(0), entry(index, &[1; 1000]));
        wal.flush(true).expect("it is written");
    }
    disk.remove("wal-0000000000000002.log").expect("it exists");
    let (file, _) = damage(&disk);
    assert_eq!(file, "sim/wal-0000000000000002.log");
}

#[test]
fn after_a_failed_sync_nothing_is_written_any_more() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    wal.append(ShardId(0), entry(2, b"synced"));
    wal.flush(true).expect("it is written");
    disk.state().syncs_left = Some(0);
    wal.append(ShardId(0), entry(3, b"lost"));
    let failure = wal.flush(true).expect_err("the sync fails");
    assert_eq!(failure.to_string(), format!("cannot sync sim/{FIRST}: Input/output error (os error 5)"));
    // A second sync would succeed without writing the data.
    wal.append(ShardId(0), entry(4, b"never written"));
    assert!(matches!(wal.flush(true), Err(StorageError::Failed { .. })));
    disk.lose_power(Survival::Everything, &mut SplitMix::new(1));
    let (_, recovered) = open(&disk, LARGE);
    assert_eq!(indexes(&recovered, 0), [2]);
}

#[test]
fn after_a_failed_write_nothing_is_written_any_more() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    disk.state().writes_left = Some(0);
    wal.append(ShardId(0), entry(2, b"x"));
    assert!(wal.flush(true).is_err());
    assert!(wal.flush(true).is_err());
}

#[test]
fn segments_covered_by_checkpoints_are_recycled_and_their_old_records_never_read() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, SMALL);
    let mut last = 1;
    let mut files = 0;
    for round in 0..30 {
        for _ in 0..12 {
            last += 1;
            wal.append(ShardId(0), entry(last, &[round; 1200]));
            wal.flush(true).expect("it is written");
        }
        wal.release(&BTreeMap::from([(ShardId(0), Index(last))])).expect("segments are freed");
        use storage::disk::Disk;
        files = files.max(disk.list().expect("it can be listed").len());
        // Recovery must not read records from an earlier use of the segment.
        let copy = SimDisk::default();
        copy_files(&disk, &copy);
        let (_, recovered) = open(&copy, SMALL);
        let log = &recovered.shards[&ShardId(0)];
        assert_eq!(log.last().map(|(index, _)| index), Some(Index(last)), "round {round}");
        assert!(log.entries.iter().all(|entry| entry.data.iter().all(|byte| *byte >= round.saturating_sub(2))));
    }
    assert!(files <= 5, "{files} files were kept");
    assert!(wal.stats().size <= 3 * SMALL.segment_bytes);
}

/// Goal: a log stays small while checkpoints cover its segments before they are full, and grows to the configured size
/// otherwise. It reads back with segments of all sizes, and a restart continues with the size of the last one.
#[test]
fn segments_grow_with_the_load() {
    let options = Options { first_segment_bytes: 4 << 10, segment_bytes: 64 << 10 };
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, options);
    let lengths = || -> Vec<usize> {
        let names = disk.list().expect("it can be listed");
        names.iter().filter(|name| name.starts_with("wal-")).map(|name| disk.contents(name).len()).collect()
    };
    for index in 2..400 {
        wal.append(ShardId(0), entry(index, &[1; 1000]));
        wal.flush(true).expect("it is written");
        if index <= 100 {
            wal.release(&BTreeMap::from([(ShardId(0), Index(index))])).expect("segments are freed");
            assert_eq!(lengths(), [4 << 10], "entry {index}");
        }
        if let Some(job) = wal.spare_job() {
            wal.add_spare(job.run().expect("the disk has room"));
        }
    }
    assert!(lengths().is_sorted(), "{:?}", lengths());
    assert_eq!(lengths().last(), Some(&(64 << 10)));
    drop(wal);
    let (_, recovered) = open(&disk, options);
    let read = indexes(&recovered, 0);
    assert!(read.first() <= Some(&100) && read.last() == Some(&399), "{read:?}");
    assert_eq!(lengths().last(), Some(&(64 << 10)));
}

#[test]
fn a_single_write_larger_than_a_segment_gets_one_of_its_own() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, SMALL);
    wal.append(ShardId(0), entry(2, &vec![5; 100_000]));
    wal.flush(true).expect("it is written");
    wal.append(ShardId(0), entry(3, b"small"));
    wal.flush(true).expect("it is written");
    let (_, recovered) = open(&disk, SMALL);
    assert_eq!(indexes(&recovered, 0), [2, 3]);
}

#[test]
fn hard_states_outlive_the_segments_they_were_written_to() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, SMALL);
    let state = HardState { term: Term(7), vote: 3, commit: Index(1) };
    wal.append_hard_state(ShardId(1), state);
    for index in 2..100 {
        wal.append(ShardId(0), entry(index, &[0; 1000]));
        wal.flush(true).expect("it is written");
    }
    wal.release(&BTreeMap::from([(ShardId(0), Index(99))])).expect("segments are freed");
    drop(wal);
    let (_, recovered) = open(&disk, SMALL);
    assert_eq!(recovered.shards[&ShardId(1)].hard_state, state);
}

#[test]
fn one_sync_carries_all_shards() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    let before = disk.state().syncs;
    for shard in 0..64 {
        wal.append(ShardId(shard), entry(2, b"x"));
    }
    wal.flush(true).expect("it is written");
    assert_eq!(disk.state().syncs, before + 1);
}

/// The bytes of format version 1. If this test fails, this build cannot read existing data directories: add a new
/// version instead.
#[test]
fn the_format_is_the_one_on_record() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, Options { first_segment_bytes: 2048, segment_bytes: 2048 });
    wal.append(ShardId(5), Entry { index: Index(2), term: Term(3), data: Bytes::from_static(b"entry") });
    wal.append_hard_state(ShardId(5), HardState { term: Term(3), vote: 0x1122_3344_5566_7788, commit: Index(1) });
    wal.restart(ShardId(6), Index(9), Term(2));
    wal.flush(true).expect("it is written");
    wal.settle().expect("the mark is written");
    let found = hex(&disk.contents(FIRST));
    let golden = "testdata/wal-v1.hex";
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(golden, &found).expect("it can be written");
    }
    assert_eq!(found, std::fs::read_to_string(golden).expect("the file exists"));

    let copy = SimDisk::default();
    copy_files(&disk, &copy);
    let (_, recovered) = open(&copy, Options { first_segment_bytes: 2048, segment_bytes: 2048 });
    assert_eq!(recovered.shards[&ShardId(5)].hard_state.vote, 0x1122_3344_5566_7788);
}

/// Formats 16 bytes per line with their offset. Leaves out lines of zeros.
fn hex(bytes: &[u8]) -> String {
    let lines = bytes.chunks(16).enumerate().filter(|(_, line)| line.iter().any(|byte| *byte != 0));
    lines
        .map(|(number, line)| {
            let digits: Vec<String> = line.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{:08x}  {}\n", number * 16, digits.join(" "))
        })
        .collect()
}

fn copy_files(from: &SimDisk, to: &SimDisk) {
    use storage::disk::{Disk, DiskFile};
    for name in from.list().expect("it can be listed") {
        let file = to.create(&name).expect("it is new");
        file.write_at(&from.contents(&name), 0).expect("the disk does not fail");
        file.sync().expect("the disk does not fail");
    }
    to.sync_names().expect("the disk does not fail");
}

/// Goal: a log whose segments must become smaller, such as on a small disk, removes its large spare file.
#[test]
fn a_spare_file_above_the_segment_size_is_removed() {
    let disk = SimDisk::default();
    let (mut wal, _) = open(&disk, LARGE);
    wal.append(ShardId(0), entry(2, &vec![7; 200 << 10]));
    wal.flush(true).expect("it is written");
    wal.spare_job().expect("the segment is half full").run().expect("the disk has room");
    let (wal, _) = open(&disk, SMALL);
    assert_eq!(wal.stats().size, LARGE.segment_bytes + SMALL.segment_bytes);
    assert_eq!(disk.list().expect("it is listed").len(), 2);
}

/// Returns a log whose segments 2 to 4 are needed, and its extent.
fn log_with_extent() -> (SimDisk, ExtentFile<SimDisk>) {
    let (disk, extent) = (SimDisk::default(), ExtentFile::new(SimDisk::default(), 1));
    for index in 1..=4 {
        let (mut wal, _) = Wal::open(disk.clone(), extent.clone(), LARGE).expect("the log opens");
        wal.append_hard_state(ShardId(0), HardState { term: Term(1), vote: 1, commit: Index(0) });
        wal.append(ShardId(0), entry(index, b"entry"));
        wal.flush(true).expect("the disk works");
        wal.release(&BTreeMap::from([(ShardId(0), Index(2))])).expect("the disk works");
        wal.probe().and_then(|()| wal.check_files()).expect("nothing is missing");
    }
    (disk, extent)
}

/// Goal: the loss of any needed segment, or of the end of the last one, keeps the log from opening, and is named.
#[test]
fn an_incomplete_log_does_not_open() {
    let name = |sequence: u64| format!("wal-{sequence:016x}.log");
    let check = |harm: &dyn Fn(&SimDisk), expected: String| {
        let (disk, extent) = log_with_extent();
        harm(&disk);
        let before = disk.lengths();
        let refusal = Wal::open(disk.clone(), extent, LARGE).map(drop).expect_err("it is incomplete").to_string();
        assert!(refusal.contains("the log is incomplete") && refusal.contains(&expected), "{refusal}");
        assert_eq!(disk.lengths(), before, "nothing is changed");
    };
    for lost in 2..=4 {
        check(&|disk| disk.remove(&name(lost)).unwrap(), format!("{} is missing", name(lost)));
    }
    let remove_all = |disk: &SimDisk| disk.list().unwrap().iter().for_each(|name| disk.remove(name).unwrap());
    check(&remove_all, format!("{} is missing", name(2)));
    for length in [0, 600, (256 << 10) - 1] {
        check(&|disk| disk.truncate(&name(4), length), format!("to {length} bytes"));
    }
    check(&|disk| disk.overwrite(&name(4), 0, &[0; 4 << 10]), "was overwritten".into());
}

/// Goal: the extent does not count after a release without it has continued the log, or for another owner.
#[test]
fn an_outdated_extent_does_not_count() {
    let (disk, extent) = log_with_extent();
    let (mut older_release, _) = open(&disk, LARGE);
    older_release.release(&BTreeMap::from([(ShardId(0), Index(5))])).expect("the disk works");
    assert_eq!(extent.missing(&disk).expect("the disk works"), None);

    let folder = SimDisk::default();
    drop(Wal::open(SimDisk::default(), ExtentFile::new(folder.clone(), 1), LARGE).expect("the log opens"));
    let lacks = |owner| ExtentFile::new(folder.clone(), owner).missing(&SimDisk::default()).unwrap().is_some();
    assert_eq!([lacks(1), lacks(2)], [true, false]);
}

/// Goal: no failures of the disk during two starts, followed by a power failure, make a whole log seem incomplete.
#[test]
fn failed_starts_leave_a_complete_log() {
    let mut rng = SplitMix::new(1);
    for _ in 0..300 {
        let (disk, extent) = log_with_extent();
        for _ in 0..2 {
            let left = Some(rng.below(8));
            if rng.one_in(2) {
                disk.state().syncs_left = left;
            } else {
                disk.state().writes_left = left;
            }
            drop(Wal::open(disk.clone(), extent.clone(), LARGE));
            disk.kill(&mut rng);
        }
        disk.lose_power(Survival::ALL[rng.below(5) as usize], &mut rng);
        assert_eq!(extent.missing(&disk).expect("the disk works"), None);
    }
}
