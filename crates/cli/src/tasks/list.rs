//! Requests a list and prints it page by page.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use client::{Answer, AnyRequest, Client, Error};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::output;
use crate::output::record::Format;
use crate::output::table::columns;
use crate::tasks::call::CommandError;
use crate::tasks::filter::path_with;

/// Limits the length of a list.
#[derive(Args)]
pub(crate) struct PageArgs {
    /// Maximum number of items.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) limit: u32,
}

/// Maximum number of items per page.
const PAGE_MAX: u32 = 500;

/// Time for a server to index recent changes, in addition to `--timeout`. Thousands of new tasks take a while.
pub(super) const INDEX_WAIT_MAX: Duration = Duration::from_secs(10);

/// Requests a list that includes the effects of all earlier commands. If no server can guarantee that, returns the
/// possibly outdated list of one server and sets `is_latest` to false, so that the remaining pages are requested in the
/// same way.
pub(crate) async fn get_latest(
    client: &Client,
    path: &str,
    pairs: &[(&'static str, String)],
    is_latest: &mut bool,
) -> Result<Answer, Error> {
    let any = AnyRequest::get(&path_with(path, pairs));
    if !*is_latest {
        return client.send(any).await;
    }
    let wait = format!("{}s", INDEX_WAIT_MAX.as_secs());
    let get_latest = [pairs, &[("consistency", "linearizable".to_owned()), ("wait", wait)]].concat();
    match client.send(AnyRequest::get(&path_with(path, &get_latest)).waiting(INDEX_WAIT_MAX)).await {
        Err(error @ (Error::Unavailable(_) | Error::Unknown(_))) => {
            let known = client.first_answer(any).await.ok().filter(|answer| answer.status == 200);
            let Some(known) = known else { return Err(error) };
            output::note(&format!("note: the latest changes may be missing: {error}"));
            *is_latest = false;
            Ok(known)
        }
        answer => answer,
    }
}

/// A list of the API.
pub(crate) struct List<'a> {
    pub(crate) path: &'a str,
    pub(crate) query: Vec<(&'static str, String)>,
    /// The name of the list in the response.
    pub(crate) member: &'a str,
    /// The headings of its table.
    pub(crate) header: &'a [&'a str],
    /// Maximum number of items.
    pub(crate) limit: u32,
}

impl List<'_> {
    /// Prints the list page by page. `row` returns the cells of an item.
    pub(crate) async fn print(
        &self,
        client: &Client,
        format: Format<'_>,
        row: impl Fn(&Value) -> Vec<String>,
    ) -> Result<(), CommandError> {
        let mut left = self.limit;
        let mut cursor: Option<String> = None;
        let mut is_first = true;
        let mut is_latest = true;
        loop {
            let mut query = self.query.clone();
            query.push(("limit", left.min(PAGE_MAX).to_string()));
            query.extend(cursor.take().map(|cursor| ("cursor", cursor)));
            let answer = get_latest(client, self.path, &query, &mut is_latest).await?;
            let members: BTreeMap<String, Box<RawValue>> = answer.json()?;
            let read = |name: &str| members.get(name).map(|value| value.get());
            let items: Vec<Box<RawValue>> =
                serde_json::from_str(read(self.member).unwrap_or("[]")).map_err(anyhow::Error::from)?;
            left = left.saturating_sub(items.len() as u32);
            let items: Vec<&str> = items.iter().map(|item| item.get()).collect();
            match format {
                Format::Table => {
                    let head = is_first.then(|| self.header.iter().map(|&name| name.to_owned()).collect());
                    let parsed = items.iter().filter_map(|item| serde_json::from_str(item).ok());
                    let rows: Vec<Vec<String>> = head.into_iter().chain(parsed.map(|item: Value| row(&item))).collect();
                    columns(&rows).iter().for_each(|line| output::item(line));
                }
                Format::Json => items.iter().for_each(|item| output::item(item)),
                Format::Fields(fields) => {
                    if is_first {
                        fields.warn_about_absent(&items);
                    }
                    items.iter().for_each(|item| output::item(&fields.line(item)));
                }
            }
            is_first = false;
            cursor = read("nextCursor").and_then(|text| serde_json::from_str(text).ok());
            if cursor.is_none() {
                return Ok(());
            }
            if left == 0 {
                output::note("more items exist; use --limit to show them");
                return Ok(());
            }
        }
    }
}
