//! Checks that the server has stored all acknowledged writes.

use std::cell::RefCell;
use std::rc::Rc;

use anyhow::{Context, Result};

use crate::bench::connection::{Role, Target};

/// The acknowledged writes. IDs are stored as numbers to save memory, because a run may create millions of tasks.
#[derive(Default)]
pub(super) struct Ledger {
    created: Vec<u128>,
    /// The task of each acknowledged completion.
    completed: Vec<u128>,
    /// Creations without a response. The server may have executed them.
    pub(super) maybe_created: u64,
}

/// The result of the verification.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verdict {
    /// Tasks whose creation was acknowledged.
    pub(crate) acknowledged: u64,
    /// Acknowledged tasks that do not exist.
    pub(crate) missing: u64,
    /// Tasks whose completion was acknowledged more than once.
    pub(crate) completed_twice: u64,
    /// Tasks with an acknowledged completion and another status.
    pub(crate) not_completed: u64,
    /// The ID of one affected task.
    pub(crate) example: Option<String>,
}

impl Ledger {
    pub(super) fn created(&mut self, id: &str) {
        self.created.extend(number(id));
    }

    pub(super) fn completed(&mut self, id: &str) {
        self.completed.extend(number(id));
    }

    pub(super) fn merge(&mut self, mut other: Ledger) {
        self.created.append(&mut other.created);
        self.completed.append(&mut other.completed);
        self.maybe_created += other.maybe_created;
    }
}

/// Maximum number of completed tasks to check. All other created tasks are checked.
const COMPLETED_READ_BACK: usize = 20_000;

/// Number of connections for the verification.
const CONNECTIONS: usize = 16;

/// Checks the acknowledged tasks.
pub(super) async fn verify(target: &Target, ledger: &mut Ledger) -> Result<Verdict> {
    ledger.completed.sort_unstable();
    let verdict = Rc::new(RefCell::new(Verdict { acknowledged: ledger.created.len() as u64, ..Verdict::default() }));
    let twice: Vec<u128> = ledger.completed.chunk_by(u128::eq).filter_map(|same| same.get(1).copied()).collect();
    verdict.borrow_mut().completed_twice = twice.len() as u64;
    verdict.borrow_mut().example = twice.first().map(|id| text(*id));
    // Check all tasks that are not completed, and an even sample of the completed ones.
    let mut unchecked: Vec<(u128, bool)> =
        ledger.created.iter().filter(|id| ledger.completed.binary_search(id).is_err()).map(|id| (*id, false)).collect();
    let step = (ledger.completed.len() / COMPLETED_READ_BACK).max(1);
    unchecked.extend(ledger.completed.iter().step_by(step).map(|id| (*id, true)));
    let unchecked = Rc::new(RefCell::new(unchecked));
    let readers: Vec<_> = (0..CONNECTIONS)
        .map(|_| {
            let target = target.clone();
            let unchecked = unchecked.clone();
            let verdict = verdict.clone();
            tokio::task::spawn_local(async move { read_back(&target, &unchecked, &verdict).await })
        })
        .collect();
    for reader in readers {
        reader.await.expect("a reader panicked")?;
    }
    Ok(Rc::into_inner(verdict).expect("every reader has ended").into_inner())
}

async fn read_back(target: &Target, unchecked: &RefCell<Vec<(u128, bool)>>, verdict: &RefCell<Verdict>) -> Result<()> {
    let mut connection = target.connect().await?;
    loop {
        let Some((id, completed)) = unchecked.borrow_mut().pop() else { return Ok(()) };
        let id = text(id);
        let answer = connection.get(Role::Producer, &format!("/v1/codeq/tasks/{id}")).await?.expect(&[200, 404])?;
        let mut verdict = verdict.borrow_mut();
        if answer.status == 404 {
            verdict.missing += 1;
            verdict.example.get_or_insert(id);
        } else if completed && answer.text("status").context("a task has no status")? != "COMPLETED" {
            verdict.not_completed += 1;
            verdict.example.get_or_insert(id);
        }
    }
}

/// The ID as a number.
fn number(id: &str) -> Option<u128> {
    let mut digits = id.bytes().filter(|byte| *byte != b'-');
    digits.try_fold(0, |number, digit| Some(number << 4 | u128::from(char::from(digit).to_digit(16)?)))
}

fn text(id: u128) -> String {
    let digits = format!("{id:032x}");
    format!("{}-{}-{}-{}-{}", &digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..])
}
