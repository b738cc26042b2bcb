//! Requests a list and prints it page by page.

use clap::Args;
use client::{Answer, AnyRequest, Client, Error};
use serde::de::DeserializeOwned;

use crate::interrupt::Notice;
use crate::output;
use crate::output::fields::{find, items};
use crate::output::progress::Progress;
use crate::output::record::Format;
use crate::output::table::{cell, columns_from};
use crate::tasks::call::CommandError;
use crate::tasks::pages::{INDEX_WAIT_MAX, Page, parse, path_with};

/// Limits the length of a list.
#[derive(Args)]
pub(crate) struct PageArgs {
    /// Maximum number of items.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) limit: u32,
}

/// Maximum number of items per page.
const PAGE_MAX: u32 = 500;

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

/// The parameter with which a list of tasks has the payloads and results that `--field` names.
pub(crate) fn included(format: Format<'_>) -> Option<(&'static str, String)> {
    let Format::Fields(fields) = format else { return None };
    let members: Vec<&str> = ["payload", "result"].into_iter().filter(|member| fields.has(member)).collect();
    (!members.is_empty()).then(|| ("include", members.join(",")))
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

/// What only some lists need.
#[derive(Default)]
pub(crate) struct Extras<'a> {
    /// Additional parameters of a table. The formats for scripts list only the items that the options select.
    pub(crate) of_table: Vec<(&'static str, String)>,
    /// Receives each item before its page is printed. An error ends the list.
    pub(crate) check: Option<&'a dyn Fn(&str) -> anyhow::Result<()>>,
    /// Whether the table names the tenant even if all items have the same.
    pub(crate) names_tenants: bool,
}

impl List<'_> {
    /// Prints the list page by page. `row` returns the cells of an item. A search that needs several pages for its
    /// items shows its progress.
    pub(crate) async fn print<T: DeserializeOwned>(
        &self,
        client: &Client,
        format: Format<'_>,
        row: impl Fn(&T) -> Vec<String>,
    ) -> Result<(), CommandError> {
        self.print_with(client, format, Extras::default(), row).await
    }

    /// Like [`List::print`], with `extras`.
    pub(crate) async fn print_with<T: DeserializeOwned>(
        &self,
        client: &Client,
        format: Format<'_>,
        extras: Extras<'_>,
        row: impl Fn(&T) -> Vec<String>,
    ) -> Result<(), CommandError> {
        let of_table = if format == Format::Table { extras.of_table } else { Vec::new() };
        let mut table = Table { spans_tenants: extras.names_tenants, ..Table::new(self.header) };
        let mut progress = Progress::new();
        let notice = Notice::new("the list is incomplete".into());
        let (mut found, mut scanned) = (0, 0);
        let mut cursor: Option<String> = None;
        let mut is_latest = true;
        loop {
            let mut query = [&self.query[..], &of_table[..]].concat();
            query.push(("limit", (self.limit - found).min(PAGE_MAX).to_string()));
            query.extend(cursor.clone().map(|cursor| ("cursor", cursor)));
            let answer = get_latest(client, self.path, &query, &mut is_latest).await?;
            let text = String::from_utf8_lossy(&answer.body);
            let (page, items): (Page, _) = (answer.json()?, items(&text, self.member));
            if let Some(check) = extras.check {
                items.iter().copied().try_for_each(check)?;
            }
            match format {
                Format::Table => {
                    let tenant = |item| parse(find(item, "tenantId")?).ok();
                    let rows = items.iter().map(|item| Ok(Row { tenant: tenant(item), cells: row(&parse(item)?) }));
                    let rows = rows.collect::<anyhow::Result<_>>()?;
                    table.lines(rows, page.next_cursor.is_none()).iter().for_each(|line| output::item(line));
                }
                Format::Json => items.iter().for_each(|item| output::item(item)),
                Format::Fields(fields) => {
                    if found == 0 {
                        fields.warn_about_absent(&items);
                    }
                    items.iter().for_each(|item| output::item(&fields.line(item)));
                }
            }
            (found, scanned) = (found + items.len() as u32, scanned + page.scanned);
            cursor = page.next_cursor;
            if cursor.is_none() {
                return Ok(());
            }
            if found >= self.limit {
                let exist = if page.partial { "may exist" } else { "exist" };
                output::note(&format!("more items {exist}; use --limit to show them"));
                return Ok(());
            }
            if page.partial {
                // Only the lists of tasks have a count.
                let examined = if scanned > 0 { format!("{scanned} tasks examined, ") } else { String::new() };
                notice.set(format!("the search has stopped and is incomplete: {examined}{found} found"));
                progress.show(&format!("searching: {examined}{found} found"));
            }
        }
    }
}

/// An item of a [`Table`].
pub(super) struct Row {
    pub(super) tenant: Option<String>,
    pub(super) cells: Vec<String>,
}

/// A table that is printed page by page. It gets a column for the tenant as soon as its items have several.
pub(super) struct Table<'a> {
    header: &'a [&'a str],
    /// The widths of the columns so far. Empty until the header is printed.
    widths: Vec<usize>,
    first_tenant: Option<String>,
    spans_tenants: bool,
}

impl<'a> Table<'a> {
    pub(super) fn new(header: &'a [&'a str]) -> Table<'a> {
        Table { header, widths: Vec::new(), first_tenant: None, spans_tenants: false }
    }

    /// The lines of a page. The header waits for the first item, or for the last page.
    pub(super) fn lines(&mut self, items: Vec<Row>, is_last: bool) -> Vec<String> {
        for tenant in items.iter().filter_map(|item| item.tenant.as_deref()) {
            if *self.first_tenant.get_or_insert_with(|| tenant.into()) != tenant && !self.spans_tenants {
                self.spans_tenants = true;
                self.widths.clear();
            }
        }
        let with_tenant = |mut cells: Vec<String>, tenant: String| {
            if self.spans_tenants {
                cells.insert(1, tenant);
            }
            cells
        };
        let needs_header = self.widths.is_empty() && (is_last || !items.is_empty());
        let header = self.header.iter().map(|&name| name.to_owned()).collect();
        let header = needs_header.then(|| with_tenant(header, "TENANT".into()));
        let rows = items.into_iter().map(|item| with_tenant(item.cells, cell(&item.tenant)));
        let rows: Vec<Vec<String>> = header.into_iter().chain(rows).collect();
        for cells in &rows {
            self.widths.resize(cells.len(), 0);
            self.widths.iter_mut().zip(cells).for_each(|(width, cell)| *width = cell.chars().count().max(*width));
        }
        columns_from(&self.widths, &rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: pages share one header and the widths of their columns, until a second tenant appears.
    #[test]
    fn pages_form_one_table() {
        let mut table = Table::new(&["ID", "N"]);
        let mut page = |items: &[(&str, &str)]| {
            let row =
                |&(id, tenant): &(&str, &str)| Row { tenant: Some(tenant.into()), cells: vec![id.into(), "1".into()] };
            table.lines(items.iter().map(row).collect(), false)
        };
        assert!(page(&[]).is_empty());
        assert_eq!(page(&[("long", "acme")]), ["ID    N", "long  1"]);
        assert_eq!(page(&[("a", "acme")]), ["a     1"]);
        assert_eq!(page(&[("b", "other")]), ["ID  TENANT  N", "b   other   1"]);
        assert_eq!(Table::new(&["ID", "N"]).lines(Vec::new(), true), ["ID  N"]);
    }
}
