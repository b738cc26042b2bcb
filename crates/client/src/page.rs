//! The pages in which the server returns lists.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::client::Client;
use crate::error::Error;
use crate::request::path_segment;

/// The largest page that a server returns.
const LIMIT_MAX: u32 = 500;

/// Selects a page of a list. The default is the first page, in the server's default size.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Paging {
    limit: Option<u32>,
    cursor: Option<String>,
}

impl Paging {
    /// The first page, with at most `limit` items, 1 to 500.
    pub fn first(limit: u32) -> Paging {
        Paging { limit: Some(limit), cursor: None }
    }

    /// The same for the page at [`Paging::cursor`] of an earlier request.
    #[must_use]
    pub fn at(self, cursor: &str) -> Paging {
        Paging { cursor: Some(cursor.into()), ..self }
    }

    /// Returns the position in the list as text, or `None` at its beginning.
    pub fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
    }
}

/// A part of a list.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// The next page. Only its absence means that the list has ended: a page can be short or empty.
    pub next: Option<Paging>,
    /// Whether the server has ended its search early.
    pub is_partial: bool,
    /// The number of tasks that the server has examined for a page of tasks. 0 in other lists.
    pub scanned: u64,
}

/// Returns `path` with a query string. Omits parameters with empty values.
pub(crate) fn with_query<'a>(path: &str, parameters: impl IntoIterator<Item = &'a (&'static str, String)>) -> String {
    let given = parameters.into_iter().filter(|(_, value)| !value.is_empty());
    let query: Vec<String> = given.map(|(name, value)| format!("{name}={}", path_segment(value))).collect();
    format!("{path}?{}", query.join("&"))
}

impl Client {
    /// Reads a page of the list at `path`, whose items are in the member `list`.
    pub(crate) async fn page<T: DeserializeOwned>(
        &self,
        path: &str,
        list: &str,
        parameters: &[(&'static str, String)],
        paging: &Paging,
    ) -> Result<Page<T>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Position {
            next_cursor: Option<String>,
            #[serde(default)]
            partial: bool,
            #[serde(default)]
            scanned: u64,
        }
        let limit = paging.limit.map(|limit| limit.to_string());
        let own = [("limit", limit.unwrap_or_default()), ("cursor", paging.cursor.clone().unwrap_or_default())];
        let answer = self.call(&self.get(&with_query(path, parameters.iter().chain(&own)))?).await.outcome?;
        let Position { next_cursor, partial, scanned } = self.read(&answer)?;
        let members: BTreeMap<String, Box<RawValue>> = answer.json()?;
        let items = serde_json::from_str(members.get(list).map_or("null", |items| items.get()));
        let items = items.map_err(|why| Error::unexpected(answer.status, format!("{list}: {why}")))?;
        Ok(Page { items, next: next_cursor.map(|cursor| paging.clone().at(&cursor)), is_partial: partial, scanned })
    }

    /// Reads a whole list.
    pub(crate) async fn all_pages<T: DeserializeOwned>(&self, path: &str, list: &str) -> Result<Vec<T>, Error> {
        let (mut items, mut next) = (Vec::new(), Some(Paging::first(LIMIT_MAX)));
        while let Some(paging) = next {
            let page = self.page(path, list, &[], &paging).await?;
            items.extend(page.items);
            next = page.next;
        }
        Ok(items)
    }
}
