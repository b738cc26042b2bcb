//! `codeq batch results`. A script must not take a missing result for an empty one.

use std::cell::Cell;

use anyhow::bail;
use api::v1::resources::BatchResult;
use clap::Args;
use client::Client;

use crate::output;
use crate::output::fields::find;
use crate::output::record::Format;
use crate::output::table::{cells, error_cell, json_cell};
use crate::tasks::batch::target::BatchArgs;
use crate::tasks::call::CommandError;
use crate::tasks::list::{Extras, List};
use crate::tasks::pages::parse;

const ADVICE: &str = "to accept missing results, add --allow-missing";

#[derive(Args)]
pub(crate) struct ResultsArgs {
    /// Maximum number of results. Without it, all are listed.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    limit: Option<u32>,
    /// Also list the results of child batches, or of the tasks with `dependsOnAll`. The table has both by default.
    #[arg(long, value_name = "KIND,…", value_delimiter = ',', value_parser = ["children", "final"])]
    include: Vec<String>,
    /// Only the tasks of this queue. May be repeated.
    #[arg(long, value_name = "QUEUE")]
    queue: Vec<String>,
    /// Accept missing results without a warning. Without it, --field result fails instead of printing empty text.
    #[arg(long)]
    allow_missing: bool,
    #[command(flatten)]
    pub(super) target: BatchArgs,
}

pub(super) async fn list_results(client: Client, args: &ResultsArgs) -> Result<(), CommandError> {
    let format = args.target.call.format();
    let (missing, empty) = (Cell::new(0_u32), Cell::new(0_u32));
    let check = |item: &str| -> anyhow::Result<()> {
        let task: BatchResult<String> = parse(item)?;
        match (format, why_missing(&task)) {
            _ if args.allow_missing => {}
            (Format::Fields(fields), _) if !fields.has("result") => {}
            // The table and JSON say that a result is missing. An empty field does not.
            (Format::Table, _) => missing.set(missing.get() + u32::from(task.result_omitted)),
            (Format::Json, why) => missing.set(missing.get() + u32::from(why.is_some())),
            (Format::Fields(_), Some(why)) => bail!("the result of task {} is missing ({why}); {ADVICE}", task.number),
            // A failed task and a child batch have an empty field, so that each task keeps its line.
            (Format::Fields(_), None) => empty.set(empty.get() + u32::from(find(item, "result").is_none())),
        }
        Ok(())
    };
    let mut query: Vec<_> = args.queue.iter().map(|queue| ("command", queue.clone())).collect();
    let mut of_table = Vec::new();
    if args.include.is_empty() {
        of_table.push(("include", "children,final".to_owned()));
    } else {
        query.push(("include", args.include.join(",")));
    }
    let (header, limit) = (&["NUMBER", "NAME", "STATE", "RESULT"], args.limit.unwrap_or(u32::MAX));
    let list = List { path: &args.target.path("/results"), query, member: "results", header, limit };
    list.print_with(&client, format, Extras { of_table, check: Some(&check), ..Extras::default() }, row).await?;
    if empty.get() > 0 {
        output::note(&format!(
            "warning: lines without a result: {}; their tasks have not completed, or are child batches, which need \
             --include children",
            empty.get()
        ));
    }
    if missing.get() > 0 {
        output::note(&format!("warning: missing results: {}; {ADVICE}", missing.get()));
    }
    Ok(())
}

fn why_missing(task: &BatchResult<String>) -> Option<&'static str> {
    let causes = [
        (task.result_omitted, "no longer kept"),
        (task.skipped, "skipped"),
        (task.no_result, "no task with dependsOnAll has completed in this child batch"),
    ];
    causes.into_iter().find(|(applies, _)| *applies).map(|(_, why)| why)
}

fn row(task: &BatchResult<String>) -> Vec<String> {
    let outcome = [
        task.child_batch_id.clone(),
        task.result.as_deref().map(json_cell),
        why_missing(task).map(|why| format!("({why})")),
        task.error.as_deref().map(|error| format!("error: {}", error_cell(&[error]))),
    ];
    let outcome: Vec<String> = outcome.into_iter().flatten().collect();
    cells![task.number, task.name, task.state, outcome.join(" ")]
}
