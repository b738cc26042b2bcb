//! Requests while a member runs an older version.
//!
//! A request that the older version accepted still succeeds: the parts that this version cannot apply are left out,
//! with a warning. Every other request that it cannot apply gets `upgrade_in_progress`.

use api::{ApiResult, Problem};
use cluster::{Handle, Unavailable};
use queue::QueueMachine;
use queue::fit::{Fit, LeftOut};
use queue::version::{ALWAYS, LATER, Version};

use crate::error::unavailable;
use crate::warnings::Warnings;

/// Decides what a request may do while members run different versions.
#[derive(Clone, Copy)]
pub(crate) struct VersionGate<'n> {
    node: &'n Handle<QueueMachine>,
}

impl<'n> VersionGate<'n> {
    pub(crate) fn of(node: &'n Handle<QueueMachine>) -> VersionGate<'n> {
        VersionGate { node }
    }

    /// Returns the content of a proposal in the form for the oldest member, and warns of what that form lacks.
    pub(crate) fn fit<T: Fit>(&self, content: T, warnings: &Warnings) -> T {
        let Some((version, member)) = self.oldest() else { return content };
        let (older, left_out) = content.fit_to(version);
        for part in left_out {
            let (field, detail) = warning(part, &member);
            warnings.add(field, detail);
        }
        older
    }

    /// Refuses a request that needs `version` while a member may be older. The node checks each operation too, but it
    /// refuses all that are submitted together, and it does not read their rules and filters.
    pub(crate) fn require(&self, version: Version) -> ApiResult<()> {
        let Some(member) = self.node.behind(version) else { return Ok(()) };
        let detail = format!("{member}; the request needs version {} or later on every member", text(version));
        Err(Box::new(Problem { detail, hint: Some(ADVICE.into()), ..*unavailable(Unavailable::Upgrading) }))
    }

    /// The problem for an operation that the node did not execute.
    pub(crate) fn not_executed(&self, since: Version, why: Unavailable) -> Box<Problem> {
        let required = if why == Unavailable::Upgrading { self.require(since) } else { Ok(()) };
        required.err().unwrap_or_else(|| unavailable(why))
    }

    /// Names the oldest member in an `upgrade_in_progress` that names none yet.
    pub(crate) fn explain_upgrade(&self, problem: &mut Problem) {
        if let (None, Some((_, member))) = (&problem.hint, self.oldest()) {
            problem.detail = format!("{member}; the request needs a later version on every member");
            problem.hint = Some(ADVICE.into());
        }
    }

    /// Returns what the oldest member can apply, and its description, unless all members can apply everything.
    fn oldest(&self) -> Option<(Version, String)> {
        let mut steps = [ALWAYS].into_iter().chain(LATER).zip(LATER);
        steps.find_map(|(version, next)| Some((version, self.node.behind(next)?)))
    }
}

const ADVICE: &str = "finish the upgrade, then retry the request";

/// Returns the field and the text of the warning about a part that is left out because of `member`.
fn warning(part: LeftOut, member: &str) -> (&'static str, String) {
    let no_effect = |field| (field, format!("{field} has no effect, because {member}; finish the upgrade"));
    let limited_base = || format!("the inherited maximum limits baseSeconds, because {member}; set maxSeconds too");
    match part {
        LeftOut::ErrorType => no_effect("errorType"),
        LeftOut::ErrorStack => no_effect("errorStack"),
        LeftOut::LongDelay => {
            ("delaySeconds", format!("the maximum of the backoff limits delaySeconds, because {member}"))
        }
        LeftOut::LongTaskBase => ("retry", limited_base()),
        LeftOut::LongQueueBase => ("backoff", limited_base()),
    }
}

fn text((major, minor): Version) -> String {
    format!("{major}.{minor}")
}
