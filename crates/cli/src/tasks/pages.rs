//! Reads a whole list for a command that acts on it. Unlike a list that is printed, it is never outdated.

use std::time::Duration;

use anyhow::Context;
use client::{AnyRequest, Client, path_segment};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::output::fields::find;
use crate::tasks::call::CommandError;

/// Time for a server to index recent changes, in addition to `--timeout`. Thousands of new tasks take a while.
pub(super) const INDEX_WAIT_MAX: Duration = Duration::from_secs(10);

/// Number of items per page.
const PAGE_ITEMS: u32 = 200;

/// The members that the pages of all lists have beside their items.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Page {
    pub(super) next_cursor: Option<String>,
    pub(super) partial: bool,
    pub(super) scanned: u64,
}

/// Parses a part of a response.
pub(super) fn parse<T: DeserializeOwned>(json: &str) -> anyhow::Result<T> {
    serde_json::from_str(json).context("cannot parse the response of the server")
}

/// The pages of a list of the API.
pub(super) struct Pages {
    path: String,
    /// The name of the list in the response.
    member: &'static str,
    query: Vec<(&'static str, String)>,
    cursor: Option<String>,
    has_ended: bool,
}

impl Pages {
    pub(super) fn new(path: &str, member: &'static str, mut query: Vec<(&'static str, String)>) -> Pages {
        query.push(("limit", PAGE_ITEMS.to_string()));
        query.push(("consistency", "linearizable".into()));
        query.push(("wait", format!("{}s", INDEX_WAIT_MAX.as_secs())));
        Pages { path: path.into(), member, query, cursor: None, has_ended: false }
    }

    /// Returns the items of the next page, which can be empty, or `None` after the last page.
    pub(super) async fn next<T: DeserializeOwned>(&mut self, client: &Client) -> Result<Option<Vec<T>>, CommandError> {
        if self.has_ended {
            return Ok(None);
        }
        let mut query = self.query.clone();
        query.extend(self.cursor.take().map(|cursor| ("cursor", cursor)));
        let request = AnyRequest::get(&path_with(&self.path, &query)).waiting(INDEX_WAIT_MAX);
        let answer = client.send(request).await?;
        self.cursor = answer.json::<Page>()?.next_cursor;
        self.has_ended = self.cursor.is_none();
        Ok(Some(parse(find(&String::from_utf8_lossy(&answer.body), self.member).unwrap_or("null"))?))
    }

    /// Returns the items of all pages.
    pub(super) async fn all<T: DeserializeOwned>(mut self, client: &Client) -> Result<Vec<T>, CommandError> {
        let mut items = Vec::new();
        while let Some(page) = self.next(client).await? {
            items.extend(page);
        }
        Ok(items)
    }
}

/// Adds parameters to a path, which may have some already.
pub(crate) fn path_with(path: &str, pairs: &[(&'static str, String)]) -> String {
    let pairs: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}={}", path_segment(value))).collect();
    let separator = if path.contains('?') { '&' } else { '?' };
    if pairs.is_empty() { path.to_owned() } else { format!("{path}{separator}{}", pairs.join("&")) }
}
