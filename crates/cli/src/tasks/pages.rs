//! Reads a whole list for a command that acts on it. Unlike a list that is printed, it is never outdated.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{AnyRequest, Client, path_segment};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::tasks::call::CommandError;

/// Time for a server to index recent changes, in addition to `--timeout`. Thousands of new tasks take a while.
pub(super) const INDEX_WAIT_MAX: Duration = Duration::from_secs(10);

/// Number of items per page.
const PAGE_ITEMS: u32 = 200;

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
        let members: BTreeMap<String, Box<RawValue>> = client.send(request).await?.json()?;
        let read = |name: &str| members.get(name).map_or("null", |value| value.get());
        self.cursor = serde_json::from_str(read("nextCursor")).map_err(anyhow::Error::from)?;
        self.has_ended = self.cursor.is_none();
        Ok(Some(serde_json::from_str(read(self.member)).map_err(anyhow::Error::from)?))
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
