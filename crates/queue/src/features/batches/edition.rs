//! The differences between the rules of versions 0.3, 0.4 and 0.5.

use crate::types::batch_limits::RESULTS_BYTES_MAX;

/// The version whose rules a shard follows. Checkpoints contain the numbers.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Edition {
    #[default]
    V0_3 = 0,
    V0_4 = 1,
    V0_5 = 2,
}

/// The rules under which a batch changes.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    /// Maximum number of tasks on which a step decides.
    pub(super) step: usize,
    /// Maximum size of the results that a task receives, in bytes.
    pub(super) results_bytes_max: usize,
    /// Number of requests that a batch remembers. `None`: all.
    pub(super) requests_max: Option<usize>,
    /// Results are in the checkpoint, and tasks refer to them. Otherwise they are in memory, and tasks get copies.
    pub(super) stores_results: bool,
    /// Batches become dormant, close and expire. Otherwise all stay resident, within the limits of [`super::legacy`].
    pub(super) archives: bool,
    /// A request may use what `AddTasks::is_extended` lists, such as child batches.
    pub(super) accepts_extended: bool,
    /// The limits of a queue apply when a task is added to its batch, and not again when it starts.
    pub(super) admits_once: bool,
    /// A cancellation, also a repeated one, reaches the tasks that were redriven.
    pub(super) cancels_redriven: bool,
    /// A cancelled batch whose tasks have all completed starts the callback task for success.
    pub(super) cancelled_can_succeed: bool,
    /// A report has no effect unless it matches its part.
    pub(super) checks_reports: bool,
    /// The rules of version 0.5: tasks run again ([`super::runs`]), wait for room and know their parents, and a batch
    /// closes only after its callback tasks and its parent.
    pub(super) reruns: bool,
}

impl Rules {
    /// The rules of a shard until it applies `BatchOp::Adopt`. Old logs depend on them.
    pub(super) const LEGACY: Rules = Rules {
        step: usize::MAX,
        results_bytes_max: 64 << 10,
        requests_max: Some(100),
        stores_results: false,
        archives: false,
        accepts_extended: false,
        admits_once: false,
        cancels_redriven: false,
        cancelled_can_succeed: true,
        checks_reports: false,
        reruns: false,
    };

    pub(super) fn of(edition: Edition, step: usize) -> Rules {
        if edition == Edition::V0_3 {
            return Rules::LEGACY;
        }
        Rules {
            step,
            results_bytes_max: RESULTS_BYTES_MAX,
            requests_max: None,
            stores_results: true,
            archives: true,
            accepts_extended: true,
            admits_once: true,
            cancels_redriven: true,
            cancelled_can_succeed: false,
            checks_reports: true,
            reruns: edition == Edition::V0_5,
        }
    }
}
