//! Tests of the checker: valid histories are green, and the same histories with one fault are red with the expected
//! property.

mod broken;
mod good;

use history::record::Line;
use history::{History, RECORDS_MAX, Verdict, judge};

fn lines(seed: u64, operations: u64) -> Vec<Line> {
    let mut lines = Vec::new();
    good::good(seed, operations, &mut |line| lines.push(line));
    lines
}

fn judged(lines: &[Line]) -> Verdict {
    let mut history = History::default();
    lines.iter().for_each(|line| history.push(line.clone()));
    judge(&history)
}

/// Goal: the checker reports no violation in a valid history. Method: generate histories from many seeds, with all
/// kinds of faults that the rules allow.
#[test]
fn good_histories_are_green() {
    for seed in 0..20 {
        match judged(&lines(seed, 1_500)) {
            Verdict::Green(summary) => {
                let seen = [summary.answered, summary.happened, summary.vanished, summary.logged, summary.entries];
                assert!(
                    seen.iter().all(|count| *count > 5),
                    "the history of seed {seed} covers too little: {summary:?}"
                );
            }
            Verdict::Red(report) => panic!("seed {seed}: {report}"),
            Verdict::Inconclusive(why) => panic!("seed {seed}: {why}"),
        }
    }
}

/// Goal: the checker finds every kind of server fault and names the right property. Method: break one history in each
/// of the known ways.
#[test]
fn broken_histories_are_red() {
    break_half(0);
}

#[test]
fn the_other_half_of_the_broken_histories_is_red() {
    break_half(1);
}

/// Tries every second way, so that two cores share them.
fn break_half(half: usize) {
    let whole = lines(19, 3_500);
    let mut wrong = Vec::new();
    for (what, id, breaks) in broken::WAYS.iter().skip(half).step_by(2) {
        let mut lines = whole.clone();
        if !breaks(&mut lines) {
            wrong.push(format!("the history has no operation to apply this fault to: {what}"));
            continue;
        }
        match judged(&lines) {
            Verdict::Red(report) if report.id != *id => {
                wrong.push(format!("{what}: found {} instead of {id}: {}", report.id, report.what));
            }
            Verdict::Red(report) => {
                let shown = report.records.len();
                assert!(
                    (1..=RECORDS_MAX).contains(&shown),
                    "{what}: the report shows {shown} operations, expected 1 to {RECORDS_MAX}"
                );
            }
            Verdict::Green(_) => wrong.push(format!("{what}: not found")),
            Verdict::Inconclusive(why) => wrong.push(format!("{what}: inconclusive: {why}")),
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Goal: an invalid or too short history is inconclusive, not green.
#[test]
fn what_is_no_history_is_not_judged() {
    let whole = lines(1, 1_500);
    for (what, breaks) in broken::FAULTS {
        let mut lines = whole.clone();
        breaks(&mut lines);
        assert!(matches!(judged(&lines), Verdict::Inconclusive(_)), "{what}");
    }
}
