//! `codeq task history|list`.

use std::num::NonZero;

use api::v1::resources::HistoryEntry;
use base::colour::plain;
use clap::Args;
use client::Client;

use crate::output::table::{cell, cells};
use crate::tasks::call::{CallArgs, CommandError};
use crate::tasks::filter::{STATES, SelectionArgs, StateArgs};
use crate::tasks::list::{Extras, List, PageArgs, included};
use crate::tasks::received::ReceivedTask;
use crate::tasks::task::target::{Target, TaskArgs};

#[derive(Args)]
pub(crate) struct HistoryArgs {
    /// Maximum number of entries.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    limit: u32,
    #[command(flatten)]
    pub(super) task: TaskArgs,
}

#[derive(Args)]
pub(crate) struct ListArgs {
    /// Include the tasks that wait in batches, as the table does by default.
    #[arg(long, conflicts_with = "states")]
    waiting: bool,
    #[command(flatten)]
    states: StateArgs,
    #[command(flatten)]
    filter: SelectionArgs,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

pub(super) async fn history(client: &Client, task: &Target, args: &HistoryArgs) -> Result<(), CommandError> {
    let header = ["AT", "TYPE", "WHO", "ATTEMPT", "STATE", "DETAILS"];
    let row = |entry: &HistoryEntry<String, String>| {
        let details = [
            ("times=", cell(&entry.count)),
            ("lease_ms=", cell(&entry.lease_ms)),
            ("delay_ms=", cell(&entry.delay_ms)),
            ("instance=", entry.actor.as_ref().map_or_else(|| "-".into(), |actor| cell(&actor.instance))),
            ("type=", cell(&plain(&entry.error_type))),
        ];
        let details = details.iter().filter(|(_, text)| text != "-").map(|(name, text)| format!("{name}{text}"));
        let details: Vec<String> =
            details.chain((!entry.reason.is_empty()).then(|| cell(&plain(&entry.reason)))).collect();
        let who = entry.actor.iter().flat_map(|actor| cells![actor.kind, actor.worker_id]);
        let who = who.filter(|part| part != "-").collect::<Vec<_>>().join(" ");
        vec![cell(&entry.at), cell(&entry.kind), who, cell(&entry.attempt), cell(&entry.to), details.join(" ")]
    };
    let list =
        List { path: &task.path("/history"), query: Vec::new(), member: "entries", header: &header, limit: args.limit };
    list.print(client, args.task.call.format(), row).await
}

pub(super) async fn list(client: Client, args: &ListArgs) -> Result<(), CommandError> {
    let header = ["TASK", "QUEUE", "STATE", "PRIORITY", "ATTEMPTS", "UPDATED", "ERROR"];
    let row = |received: &ReceivedTask| {
        let task = received.task();
        let attempts = NonZero::new(task.attempts);
        cells![task.id, task.command, task.state, task.priority, attempts, task.updated_at, received.error_cell()]
    };
    let mut pairs = args.filter.conditions(&client).await?;
    pairs.extend(args.states.pairs());
    let (all_states, mut extras) = (STATES.map(|state| ("state", state.to_owned())), Extras::default());
    if args.waiting {
        pairs.extend(all_states);
    } else if args.states.pairs().next().is_none() {
        extras.of_table.extend(all_states);
    }
    pairs.extend(included(args.call.format()));
    let list = List { path: "/v1/codeq/tasks", query: pairs, member: "tasks", header: &header, limit: args.page.limit };
    list.print_with(&client, args.call.format(), extras, row).await
}
