//! `codeq dlq groups`: dead letters or failed tasks by error.

use api::v1::resources::{DeadGroup, DeadGroups};
use base::colour::plain;
use clap::Args;
use client::Client;

use crate::output;
use crate::output::fields::items;
use crate::output::record::Format;
use crate::output::table::{cell, cells, shortened};
use crate::tasks::call::{CallArgs, CommandError, print_warnings};
use crate::tasks::filter::{HEADING, SelectionArgs};
use crate::tasks::list::{PageArgs, Row, Table, get_latest};

/// Maximum number of variants below each group, if the table has several groups.
const VARIANTS_MAX: usize = 3;

/// Maximum lengths of cells, in characters. Both ends remain, because errors often differ only at their ends.
const LOCATION_CHARS_MAX: usize = 40;
const ERROR_CHARS_MAX: usize = 100;

#[derive(Args)]
pub(crate) struct GroupsArgs {
    /// Task state; can be repeated. Without it, only dead letters are grouped.
    #[arg(help_heading = HEADING, long = "state", value_name = "STATE", ignore_case = true)]
    #[arg(value_parser = ["DEAD", "FAILED"])]
    states: Vec<String>,
    #[command(flatten)]
    filter: SelectionArgs,
    #[command(flatten)]
    page: PageArgs,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

pub(super) async fn groups(client: Client, args: &GroupsArgs) -> Result<(), CommandError> {
    let mut pairs = args.filter.conditions(&client).await?;
    pairs.extend(args.states.iter().map(|state| ("state", state.to_ascii_uppercase())));
    pairs.push(("limit", args.page.limit.min(200).to_string()));
    let answer = get_latest(&client, "/v1/codeq/dlq/groups", &pairs, &mut true).await?;
    if args.call.format() == Format::Json {
        args.call.print(&answer);
        return Ok(());
    }
    print_warnings(&answer);
    let body: DeadGroups = answer.json()?;
    if let Format::Fields(fields) = args.call.format() {
        fields.print(&items(&String::from_utf8_lossy(&answer.body), "groups"));
    } else {
        table(&body.groups).iter().for_each(|line| output::data(line));
        if body.groups.is_empty() && args.states.is_empty() {
            output::note("note: to group tasks that failed without a retry, add --state FAILED");
        }
    }
    if body.partial {
        output::note("the list is incomplete: the time limit was reached; narrow the filter, for example with --queue");
    }
    Ok(())
}

fn table(groups: &[DeadGroup]) -> Vec<String> {
    let variants_max = if groups.len() == 1 { usize::MAX } else { VARIANTS_MAX };
    let all = groups.iter().flat_map(|group| rows(group, variants_max)).collect();
    Table::new(&["FINGERPRINT", "COUNT", "QUEUE", "LAST", "WHERE", "ERROR"]).lines(all, true)
}

/// Returns the row of a group, and indented ones for its variants.
fn rows(group: &DeadGroup, variants_max: usize) -> Vec<Row> {
    let title = shortened(&plain(&group.title), ERROR_CHARS_MAX);
    let location = shortened(&group.location, LOCATION_CHARS_MAX);
    let mut rows = vec![cells![group.fingerprint, group.count, group.command, group.last_at, location, title]];
    let shown = &group.variants[..group.variants.len().min(variants_max)];
    rows.extend(shown.iter().map(|variant| indented(&variant.fingerprint, variant.count, &plain(&variant.message))));
    let others = group.count.saturating_sub(shown.iter().map(|variant| variant.count).sum());
    if !shown.is_empty() && others > 0 {
        rows.push(indented("", others, "(other variants)"));
    }
    rows.into_iter().map(|cells| Row { tenant: Some(group.tenant_id.clone()), cells }).collect()
}

fn indented(fingerprint: &str, count: u64, message: &str) -> Vec<String> {
    let [fingerprint, count, message] =
        [cell(&fingerprint), cell(&count), cell(&shortened(message, ERROR_CHARS_MAX))].map(|text| format!("  {text}"));
    vec![fingerprint, count, String::new(), String::new(), String::new(), message]
}

#[cfg(test)]
mod tests {
    use api::v1::resources::ErrorVariant;

    use super::*;

    /// Goal: the rows below a group add up to its count.
    #[test]
    fn variants_follow_their_group() {
        let variant = ErrorVariant { fingerprint: "ab".into(), message: "no order 7".into(), count: 2 };
        let groups = [
            DeadGroup { title: "no order <*>".into(), count: 10, variants: vec![variant; 5], ..DeadGroup::default() },
            DeadGroup { title: "timeout".into(), count: 1, ..DeadGroup::default() },
        ];
        let lines = table(&groups);
        let words = |line: usize| lines[line].split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(lines[1].ends_with("no order <*>") && lines[6].ends_with("timeout"), "{lines:?}");
        assert_eq!([words(2), words(5)], ["ab 2 no order 7", "- 4 (other variants)"]);
        assert_eq!(table(&groups[..1]).len(), 2 + 5);
    }
}
