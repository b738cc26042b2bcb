//! A claim as a worker sends it, and its checks.

use api::json::Seconds;
use api::v1::limits::COMMANDS_MAX;
use api::{ApiResult, Code, Problem};
use base::Millis;
use config::settings::Names;
use queue::op::ClaimOrder;
use queue::outcome::Grant;

use crate::caller::Caller;
use crate::warnings::Warnings;
use crate::{checks, dialect};

/// Maximum length of the name of an instance.
const INSTANCE_MAX: usize = 64;

/// A claim that is not checked yet.
pub struct ClaimRequest<'a, C> {
    /// The names of the queues. None: every queue that the worker may use.
    pub commands: C,
    /// The order in which the queues are served: `request`, `priority`, or empty for the default.
    pub order: &'a str,
    /// Maximum number of tasks, at least 1.
    pub count: u16,
    /// The number of tasks that start at once, if the worker prefetches.
    pub free_slots: Option<u16>,
    /// The length of the leases.
    pub lease: Option<Seconds>,
}

/// A checked claim. `N` is the type of a name: a request borrows them, and a stream, which keeps its claims, owns them.
pub struct ValidClaim<N> {
    /// The names of the queues, without duplicates. Empty: every queue of the tenant.
    pub(super) commands: Vec<N>,
    pub(super) order: ClaimOrder,
    pub(super) count: u16,
    pub(super) free_slots: Option<u16>,
    pub(super) lease: Option<Millis>,
}

impl<'a, C: Iterator<Item = &'a str>> ClaimRequest<'a, C> {
    pub(super) fn check(self, caller: Caller<'a>, names: Names) -> ApiResult<ValidClaim<&'a str>> {
        let mut commands = check_commands(self.commands, caller, names)?;
        let order = match self.order {
            "" | "request" if !commands.is_empty() => ClaimOrder::Request,
            "priority" if !commands.is_empty() => ClaimOrder::Priority,
            "" | "request" | "priority" => ClaimOrder::Fair,
            _ => return Err(invalid("order", "order must be request or priority")),
        };
        let forbidden = commands.iter().try_for_each(|command| caller.check_queue(command));
        forbidden.map_err(|problem| Box::new(problem.field("commands")))?;
        if commands.is_empty() {
            commands = caller.all_queues()?;
        }
        Ok(ValidClaim {
            commands,
            order,
            count: self.count,
            free_slots: self.free_slots,
            lease: checks::lease_length(self.lease),
        })
    }
}

impl ValidClaim<&str> {
    /// Returns a claim that outlives its request.
    pub fn into_owned(self) -> ValidClaim<Box<str>> {
        let ValidClaim { commands, order, count, free_slots, lease } = self;
        ValidClaim { commands: commands.into_iter().map(Box::from).collect(), order, count, free_slots, lease }
    }

    /// Warns of leases that the bounds of their queue have changed. A task's own time limit is not such a change.
    pub(super) fn warn_of_leases(&self, grants: &[Grant], warnings: &Warnings) {
        let Some(requested) = self.lease else { return };
        for grant in grants {
            if grant.task.options.as_ref().and_then(|options| options.attempt_timeout) != Some(grant.length) {
                let rule = "queue.lease or the policy of the queue limits the length of leases";
                warnings.changed_length("leaseSeconds", requested, grant.length, rule);
            }
        }
    }
}

/// Returns the names without duplicates. Blank names are skipped, but a claim of only blank names must not become a
/// claim of all queues.
fn check_commands<'a>(
    sent: impl Iterator<Item = &'a str>,
    caller: Caller<'_>,
    names: Names,
) -> ApiResult<Vec<&'a str>> {
    let mut commands = Vec::with_capacity(sent.size_hint().0.min(COMMANDS_MAX));
    let mut blank = None;
    for (index, name) in sent.enumerate() {
        let name = dialect::queue_name(caller, names, name);
        match names.check(name).map_err(|problem| Box::new(problem.field(format!("commands[{index}]")))) {
            Err(problem) if name.trim().is_empty() => blank = blank.or(Some(problem)),
            Err(problem) => return Err(problem),
            Ok(name) if commands.contains(&name) => {}
            Ok(_) if commands.len() == COMMANDS_MAX => {
                return Err(invalid("commands", format!("commands must have at most {COMMANDS_MAX} names")));
            }
            Ok(name) => commands.push(name),
        }
    }
    match blank {
        Some(problem) if commands.is_empty() => {
            let over_grpc = "all names in commands are blank; send an empty list for all queues";
            Err(Box::new(problem.error(dialect::error_text(caller, "invalid command", over_grpc))))
        }
        Some(_) => {
            caller.warnings.add("commands", "blank names in commands have no effect");
            Ok(commands)
        }
        None => Ok(commands),
    }
}

/// Checks the name of an instance. An empty name means that there is none.
///
/// # Errors
/// The name is too long, or has other characters than the name of a queue.
pub fn check_instance(name: &str) -> ApiResult<&str> {
    if name.len() <= INSTANCE_MAX && (name.is_empty() || Names::Plain.check(name).is_ok()) {
        return Ok(name);
    }
    Err(invalid("instance", "instance must have 1 to 64 characters from A-Z, a-z, 0-9, '.', '_', ':' and '-'"))
}

fn invalid(field: &str, detail: impl Into<String>) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidField, detail).field(field))
}
