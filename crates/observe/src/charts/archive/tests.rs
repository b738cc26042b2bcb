//! Tests of what the charts keep, over time and across restarts.

use std::path::Path;

use base::Millis;
use queue::Transition;
use storage::charts::FILE;

use super::*;
use crate::activity::{Activity, Event};
use crate::charts::tier::{DAY_MS, HOUR_MS};

/// The start of an interval of every tier.
const START: u64 = 20_000 * DAY_MS;

fn queue(command: &str) -> Subject {
    Subject { tenant: "acme".into(), command: command.into() }
}

fn on_disk(directory: &Path, now: u64) -> Archive {
    Archive::open(&Data::Directory(directory.into()), now)
}

fn folder() -> tempfile::TempDir {
    tempfile::tempdir().expect("a folder can be made")
}

/// `count` claims of tasks that have waited for `waited_ms`.
fn claims(count: u64, waited_ms: u64) -> Activity {
    let mut activity = Activity::default();
    activity.note(Transition::Claimed { waited: Millis(waited_ms) }, count);
    activity
}

fn second(at: u64, activities: impl IntoIterator<Item = (Subject, Activity)>) -> Observation {
    let period = Period { observed_ms: 1_000, activities: activities.into_iter().collect(), ..Period::default() };
    Observation { at, period, backlogs: Vec::new(), census: Vec::new() }
}

fn mail(at: u64, count: u64) -> Observation {
    second(at, [(queue("mail"), claims(count, 1))])
}

/// One claim in each of `count` queues.
fn many(at: u64, count: usize) -> Observation {
    second(at, (0..count).map(|number| (queue(&number.to_string()), claims(1, 1))))
}

fn chart(archive: &mut Archive, command: &str, tier: Tier, now: u64) -> Chart {
    archive.chart(&queue(command), tier, now).expect("it can be read")
}

fn claimed(archive: &mut Archive, command: &str, tier: Tier, now: u64) -> Vec<u64> {
    chart(archive, command, tier, now).points.iter().map(|(_, point)| point.activity.count(Event::Claimed)).collect()
}

/// Goal: a quiet interval is zero, one in which the node did not run is missing, and a restart within an interval
/// continues it.
#[test]
fn a_restart_keeps_the_points_and_leaves_a_gap() {
    let folder = folder();
    let mut archive = on_disk(folder.path(), START);
    archive.record(&mail(START, 3));
    archive.record(&second(START + MINUTE_MS, []));
    drop(archive);
    let now = START + 10 * MINUTE_MS;
    let mut archive = on_disk(folder.path(), now);
    archive.record(&mail(now, 4));
    let hour = chart(&mut archive, "mail", Tier::Hour, now);
    let minutes: Vec<_> = hour.points.iter().map(|(end, _)| (end - START) / MINUTE_MS).collect();
    assert_eq!((minutes, hour.total.observed_ms, hour.loss, hour.is_saved), (vec![1, 2, 11], 3_000, None, true));
    assert_eq!(claimed(&mut archive, "mail", Tier::Hour, now), [3, 0, 4]);
    assert_eq!(claimed(&mut archive, "mail", Tier::Month, now), [7]);
    assert_eq!(claimed(&mut archive, "unused", Tier::Hour, now), [0, 0, 0]);
}

/// Goal: a crash loses at most a minute, and the time of the lost events is a gap.
#[test]
fn a_crash_loses_at_most_a_minute() {
    let folder = folder();
    let mut archive = on_disk(folder.path(), START);
    (1..180).for_each(|number| archive.record(&mail(START + number * 1_000, 1)));
    drop(archive);
    let now = START + 180_000;
    let total = chart(&mut on_disk(folder.path(), now), "mail", Tier::Day, now).total;
    assert_eq!((total.activity.count(Event::Claimed), total.observed_ms), (120, 120_000));
}

#[test]
fn an_idle_node_writes_four_times_an_hour() {
    let folder = folder();
    let mut archive = on_disk(folder.path(), START);
    // SQLite counts the transactions in the header of the file.
    let writes = || {
        let bytes = std::fs::read(folder.path().join(FILE)).expect("it is there");
        u32::from_be_bytes(bytes[24..28].try_into().expect("four bytes"))
    };
    let before = writes();
    for number in 1..=360 {
        let backlogs = vec![(queue(""), Backlog { tasks: [5; 5], ..Backlog::default() })];
        archive.record(&Observation { backlogs, ..second(START + number * 10_000, []) });
    }
    assert_eq!(writes() - before, 4);
    let minutes = archive.minutes(&queue(""), START + 58 * MINUTE_MS, START + HOUR_MS).expect("it can be read");
    let ready: Vec<_> = minutes.iter().map(|(_, point)| point.backlog.map(|backlog| backlog.tasks[0])).collect();
    assert_eq!(ready, [Some(5), Some(5)], "the minute that has not ended is left out");
}

/// A census in which each of these queues has `ready` tasks.
fn counted(at: u64, commands: &[&str], ready: u64) -> Observation {
    let subjects = commands.iter().copied().map(queue).chain([Subject::default()]);
    let backlog = Backlog { tasks: [ready, 0, 0, 0, 0], ..Backlog::default() };
    Observation { census: subjects.map(|subject| (subject, backlog)).collect(), ..second(at, []) }
}

/// Goal: a point has the highest backlog of its interval, also without events. Without a census, it has none.
#[test]
fn the_backlog_is_kept_for_days() {
    let mut archive = Archive::open(&Data::Memory, START);
    archive.record(&second(START, []));
    for (after, ready) in [(DAY_MS, 55_000), (DAY_MS + MINUTE_MS, 9), (2 * DAY_MS, 9)] {
        archive.record(&counted(START + after, &["mail"], ready));
    }
    let now = START + 3 * DAY_MS;
    archive.record(&counted(now, &["sms"], 1));
    let month = chart(&mut archive, "mail", Tier::Month, now);
    let ready = |point: &Point| point.backlog.map(|backlog| backlog.tasks[0]);
    let points: Vec<_> = month.points.iter().map(|(_, point)| ready(point)).collect();
    assert_eq!((points, ready(&month.total)), (vec![None, Some(55_000), Some(9), Some(0)], Some(55_000)));
}

#[test]
fn a_backlog_without_a_series_is_reported_as_missing() {
    let mut archive = Archive::open(&Data::Memory, START);
    archive.record(&many(START, QUEUES_MAX));
    archive.record(&counted(START, &["mail"], 7));
    let hour = chart(&mut archive, "mail", Tier::Hour, START);
    assert_eq!((hour.points.len(), hour.loss), (0, Some((START, Loss::Queues(QUEUES_MAX as u64)))));
}

/// Goal: one slow second does not decide the percentiles of a range.
#[test]
fn percentiles_are_those_of_all_tasks() {
    let mut archive = Archive::open(&Data::Memory, START);
    archive.record(&second(START, [(queue("mail"), claims(2, 13_000))]));
    archive.record(&second(START + DAY_MS, [(queue("mail"), claims(98, 17))]));
    let week = chart(&mut archive, "mail", Tier::Week, START + DAY_MS);
    assert_eq!(week.points[0].1.activity.waiting_times(), [Some(13_311); 3]);
    assert_eq!(week.total.activity.waiting_times(), [Some(17), Some(17), Some(13_311)]);
    assert!(!week.is_saved);
}

/// Goal: each tier keeps its range and no more, and quiet queues add no points.
#[test]
fn old_points_expire() {
    let mut archive = Archive::open(&Data::Memory, START);
    archive.record(&many(START, QUEUES_MAX - 1));
    (0..=40 * 24).for_each(|hour| archive.record(&mail(START + hour * HOUR_MS, 1)));
    let now = START + 40 * DAY_MS;
    for (tier, hours) in
        [(Tier::QuarterHour, 0), (Tier::Hour, 1), (Tier::Day, 24), (Tier::Week, 168), (Tier::Month, 720)]
    {
        assert_eq!(claimed(&mut archive, "mail", tier, now).iter().sum::<u64>(), hours + 1, "{tier:?}");
        assert!(archive.file.oldest(tier as u8).expect("it can be read") > Some(tier.start(now)), "{tier:?}");
    }
    assert!(archive.file.used_bytes().expect("it can be read") < 128 << 10);
}

/// Goal: of 10,000 queues the busiest get a history, the others say why they have none, and a place that is unused for
/// a day passes to another queue.
#[test]
fn the_number_of_queues_is_limited() {
    let folder = folder();
    let mut archive = on_disk(folder.path(), START);
    let mut crowd = many(START + 1, 10_000);
    crowd.period.activities.insert(queue("mail"), claims(9, 1));
    archive.record(&crowd);
    assert_eq!(archive.unsaved.len(), QUEUES_MAX * 5 + Tier::ALL.len());
    archive.save(START + 1);
    let now = START + HOUR_MS;
    let mut archive = on_disk(folder.path(), now);
    archive.record(&second(now, [(queue("late"), claims(1, 1))]));
    let (of_mail, of_late) = (chart(&mut archive, "mail", Tier::Day, now), chart(&mut archive, "late", Tier::Day, now));
    assert_eq!((of_mail.total.activity.count(Event::Claimed), of_mail.loss), (9, None));
    let limit = Loss::Queues(QUEUES_MAX as u64);
    assert_eq!((of_late.points.len(), of_late.loss), (0, Some((now, limit))));

    let later = now + DAY_MS;
    archive.record(&second(later, [(queue("late"), claims(2, 1)), (queue("mail"), claims(1, 1))]));
    assert_eq!(claimed(&mut archive, "late", Tier::Week, later), [0, 2]);
    assert_eq!(chart(&mut archive, "late", Tier::Week, later).loss, Some((now, limit)));
    assert_eq!(chart(&mut archive, "late", Tier::Hour, later).loss, None);
    assert_eq!(claimed(&mut archive, "mail", Tier::Week, later), [9, 0, 1]);
    assert_eq!(chart(&mut archive, "0", Tier::Week, later).loss, Some((now, limit)), "it has lost its place");
}

#[test]
fn the_number_of_tenants_is_limited() {
    let mut archive = Archive::open(&Data::Memory, START);
    let tenant = |number: usize| Subject::of_tenant(&format!("t{number:03}").into());
    archive.record(&second(START, (0..=TENANTS_MAX).map(|number| (tenant(number), claims(1, 1)))));
    let mut loss = |number| archive.chart(&tenant(number), Tier::Hour, START).expect("it can be read").loss;
    assert_eq!((loss(TENANTS_MAX - 1), loss(TENANTS_MAX)), (None, Some((START, Loss::Tenants(TENANTS_MAX as u64)))));
}

/// Goal: at the limit the oldest points go, the latest stay, and the chart says so.
#[test]
fn the_size_is_limited() {
    let mut archive = Archive::open(&Data::Memory, START);
    archive.bytes_max = 128 << 10;
    for hour in 1..=100 {
        archive.record(&many(START + hour * HOUR_MS, 50));
        assert!(archive.file.used_bytes().expect("it can be read") <= archive.bytes_max);
    }
    let now = START + 100 * HOUR_MS;
    let week = chart(&mut archive, "7", Tier::Week, now);
    let Some((until, Loss::Bytes(_))) = week.loss else { panic!("{:?} is not the size", week.loss) };
    assert!((5..100).contains(&week.points.len()) && week.points[0].0 > until, "{}", week.points.len());
    assert_eq!(week.total.activity.count(Event::Claimed), week.points.len() as u64);
    assert_eq!(chart(&mut archive, "7", Tier::Hour, now).loss, None);
    archive.bytes_max = 0;
    archive.save(now);
    assert_eq!(claimed(&mut archive, "7", Tier::Week, now), [1], "the current interval always stays");
}

#[test]
fn a_deleted_queue_loses_its_history() {
    let folder = folder();
    let mut archive = on_disk(folder.path(), START);
    archive.record(&mail(START + MINUTE_MS, 5));
    let now = START + 2 * MINUTE_MS;
    let mut deletion = second(now, []);
    deletion.period.deleted.insert(queue("mail"));
    archive.record(&deletion);
    let mut archive = on_disk(folder.path(), now);
    archive.record(&mail(now, 1));
    assert_eq!(claimed(&mut archive, "mail", Tier::Hour, now), [0, 1]);
}

/// Goal: a clock that is set back removes nothing and stops no write. Time that passes twice is observed twice.
#[test]
fn a_clock_may_be_set_back() {
    let mut archive = Archive::open(&Data::Memory, START);
    let now = START + MINUTE_MS;
    archive.record(&mail(now, 5));
    archive.record(&mail(1_000, 1));
    assert!(archive.unsaved.is_empty());
    archive.record(&mail(now, 5));
    let total = chart(&mut archive, "mail", Tier::Hour, now).total;
    assert_eq!((total.activity.count(Event::Claimed), total.observed_ms), (10, 2_000));
}

/// Goal: damage that the start or a later read finds is reported, the file is kept, and a new one begins.
#[test]
fn a_damaged_file_is_set_aside() {
    let in_header: fn(&mut Vec<u8>) = |bytes| bytes[..16].fill(0);
    let cut: fn(&mut Vec<u8>) = |bytes| bytes.truncate(5_000);
    let in_points: fn(&mut Vec<u8>) = |bytes| {
        let point = Point { activity: claims(77, 1), ..Point::default() }.encode();
        while let Some(place) = bytes.windows(point.len()).position(|found| found == point) {
            bytes[place + 2] = 78;
        }
    };
    for damage in [in_header, cut, in_points] {
        let (folder, now) = (folder(), START + MINUTE_MS);
        on_disk(folder.path(), START).record(&mail(now, 77));
        let mut bytes = std::fs::read(folder.path().join(FILE)).expect("it is there");
        damage(&mut bytes);
        std::fs::write(folder.path().join(FILE), &bytes).expect("it is written");

        let mut archive = on_disk(folder.path(), now);
        let hour = chart(&mut archive, "mail", Tier::Hour, now);
        assert_eq!((hour.points.len(), hour.loss, hour.is_saved), (0, Some((now, Loss::Damage)), true));
        assert_eq!(std::fs::read(folder.path().join(DAMAGED_FILE)).expect("it is kept"), bytes);
        let later = now + MINUTE_MS;
        archive.record(&mail(later, 2));
        let hour = chart(&mut on_disk(folder.path(), later), "mail", Tier::Hour, later);
        assert_eq!((hour.total.activity.count(Event::Claimed), hour.loss), (2, Some((now, Loss::Damage))));
    }
}

#[test]
fn the_file_of_a_newer_release_is_left_alone() {
    let folder = folder();
    drop(on_disk(folder.path(), START));
    let mut bytes = std::fs::read(folder.path().join(FILE)).expect("it is there");
    // The last byte of SQLite's `user_version`.
    bytes[63] = 2;
    std::fs::write(folder.path().join(FILE), &bytes).expect("it is written");
    let (mut archive, now) = (on_disk(folder.path(), START), START + MINUTE_MS);
    archive.record(&mail(now, 3));
    let hour = chart(&mut archive, "mail", Tier::Hour, now);
    assert_eq!((hour.total.activity.count(Event::Claimed), hour.is_saved), (3, false));
    assert_eq!(std::fs::read(folder.path().join(FILE)).expect("it is there"), bytes);
}

/// Goal: while writes fail, the additions wait in memory up to their limit. The next successful write has them once.
#[test]
fn failed_writes_are_repeated() {
    let folder = folder();
    let mut archive = on_disk(folder.path(), START);
    // SQLite does not write to a file that was moved.
    let (path, moved) = (folder.path().join(FILE), folder.path().join("moved"));
    std::fs::rename(&path, &moved).expect("it is moved");
    let now = START + MINUTE_MS;
    archive.record(&mail(now, 3));
    let hour = chart(&mut archive, "mail", Tier::Hour, now);
    assert_eq!((hour.total.activity.count(Event::Claimed), hour.is_saved), (3, false));
    std::fs::rename(&moved, &path).expect("it is moved");
    archive.record(&mail(now + MINUTE_MS, 1));
    assert!(chart(&mut archive, "mail", Tier::Hour, now).is_saved);
    assert_eq!(claimed(&mut on_disk(folder.path(), now), "mail", Tier::Day, now), [4]);

    std::fs::rename(&path, &moved).expect("it is moved");
    for hour in 1..=6 {
        archive.record(&many(now + hour * HOUR_MS, QUEUES_MAX));
        assert!(archive.is_failing && archive.unsaved.len() <= UNSAVED_MAX);
    }
}
