//! The counterpart of [`rules`](crate::features::batches::rules) in versions 0.3 and 0.4, in which a task starts at
//! most once.

use crate::features::batches::batch::Batch;
use crate::features::batches::part::{HeldResult, Part, Stage};
use crate::features::batches::replay::{self, Version};
use crate::features::batches::rules::Verdict;
use crate::types::batch_limits::RESULTS_BYTES_MAX;
use crate::types::batches::{AddTasks, Report, When};
use crate::types::options::BatchPart;
use crate::types::task_state::State;

/// Number of requests that a batch remembers in version 0.3.
const REQUESTS_MAX: usize = 100;

/// A batch that changes under old rules.
pub(in crate::features::batches) struct OldSteps<'a> {
    batch: &'a mut Batch,
    is_0_3: bool,
    /// Maximum number of tasks on which a step decides.
    step: usize,
}

impl OldSteps<'_> {
    pub(in crate::features::batches) fn new(batch: &mut Batch, version: Version, step: usize) -> OldSteps<'_> {
        let is_0_3 = version == Version::V0_3;
        OldSteps { batch, is_0_3, step: if is_0_3 { usize::MAX } else { step } }
    }

    pub(in crate::features::batches) fn add(&mut self, request: &AddTasks<'_>, mut parts: Vec<Part>) {
        if self.is_0_3 {
            self.batch.header.requests.truncate(REQUESTS_MAX - 1);
            self.batch.header.requests.push_front((request.key, request.body));
        } else {
            self.batch.remember(request, parts.first_mut());
        }
        for number in self.batch.append_all(request, parts) {
            if self.batch.part(number).after_all.is_none() {
                self.decide(number);
            }
        }
        self.follow_change();
    }

    pub(in crate::features::batches) fn cancel(&mut self) {
        self.batch.begin_cancellation();
        self.follow_change();
    }

    pub(in crate::features::batches) fn apply_report(&mut self, report: &Report, result: Option<HeldResult>) {
        let (batch, number) = (&mut *self.batch, report.number);
        let Some(part) = batch.parts().get(number as usize) else { return };
        // A child batch that has failed can be dormant, and then does not receive a cancellation.
        let has_missed_cancellation =
            matches!(part.stage, Stage::Started) || (part.child().is_some() && part.ending() == Some(State::Failed));
        batch.record_report(report, result);
        if has_missed_cancellation && batch.is_unwanted(number) && batch.part(number).ending().is_none() {
            batch.send_cancellation(number);
        }
        self.follow_change();
    }

    fn follow_change(&mut self) {
        if self.batch.header.details.is_behind { self.call_back() } else { self.step() }
    }

    pub(in crate::features::batches) fn step(&mut self) {
        self.batch.header.details.is_behind = (0..self.step).all(|_| self.decide_next());
        self.call_back();
    }

    fn decide_next(&mut self) -> bool {
        if let Some(number) = self.batch.next_to_cancel() {
            // Version 0.3 does not cancel a task whose redrive it has not heard of.
            if !self.is_0_3 || self.batch.part(number).ending().is_none() {
                self.batch.cancel_part(number);
            }
            return true;
        }
        while let Some(number) = self.batch.next_candidate() {
            if self.batch.part(number).after_all.is_none() && self.decide(number) {
                return true;
            }
        }
        (0..self.batch.after_all().len()).any(|place| self.decide(self.batch.after_all()[place]))
    }

    fn decide(&mut self, number: u32) -> bool {
        let part = self.batch.part(number);
        if !part.is_waiting() || part.when.is_some() {
            return false;
        }
        match self.batch.verdict(part) {
            Verdict::Start => self.start(number),
            Verdict::Wait => return false,
            Verdict::Cancel => self.batch.end_unstarted(number),
        }
        true
    }

    fn call_back(&mut self) {
        for place in 0..self.batch.callbacks().len() {
            let (batch, number) = (&*self.batch, self.batch.callbacks()[place]);
            let is_due = match batch.part(number).when {
                // In version 0.3, a cancelled batch can succeed.
                Some(When::Succeeded) if self.is_0_3 => batch.has_ended() && batch.sums().counts.has_completed(),
                when => batch.is_due(when),
            };
            if is_due {
                self.start(number);
            }
        }
    }

    fn start(&mut self, number: u32) {
        let (batch, part) = (&*self.batch, self.batch.part(number));
        if !part.is_waiting() {
            return;
        }
        let results_bytes_max = if self.is_0_3 { replay::RESULTS_BYTES_MAX } else { RESULTS_BYTES_MAX };
        let place = BatchPart {
            has_name: self.is_0_3 && !part.name.is_empty(),
            is_admitted: !self.is_0_3,
            reports_result: !self.is_0_3 && batch.needs_result(number),
            waits_for_room: false,
            ..batch.place_of(number, None, results_bytes_max)
        };
        self.batch.send_creation(place);
        self.batch.enter(number, Stage::Started);
    }
}
