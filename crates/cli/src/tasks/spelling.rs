//! Warns about the names of queues that may be mistyped.
//!
//! The server accepts any name, because a queue needs no declaration. The checks never fail a command: a token may lack
//! the right to read queues, and a list also works without a leader.

use std::collections::BTreeSet;
use std::time::Duration;

use api::v1::resources::{Queue, QueuePage};
use client::{AnyRequest, Client, path_segment};
use serde::de::DeserializeOwned;

use crate::output;

/// Time limit for a request of a check.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Number of queues, in the order of their names, among which a similar name is searched.
const CANDIDATES_MAX: usize = 500;

/// Warns if `queue` does not exist. For commands that expect it to.
pub(super) async fn warn_if_unknown(client: &Client, queue: &str) {
    if is_unknown(client, queue).await {
        let advice =
            similar(client, queue).await.map_or("check its name".into(), |name| format!("did you mean {name}?"));
        output::note(&format!("warning: queue {queue} has never had a task; {advice}"));
    }
}

/// Warns if `queue` does not exist, but one with nearly the same name does. For commands that create queues.
pub(super) async fn warn_if_similar(client: &Client, queue: &str) {
    if is_unknown(client, queue).await
        && let Some(name) = similar(client, queue).await
    {
        output::note(&format!("warning: queue {queue} is new; did you mean {name}?"));
    }
}

/// The same for any number of queues.
pub(super) async fn warn_if_any_similar(client: &Client, queues: &BTreeSet<String>) {
    // One list saves a request for each queue.
    let known = if queues.len() > 1 { Some(candidates(client).await) } else { None };
    for queue in queues {
        if known.as_ref().is_none_or(|known| known.iter().any(|name| is_typo(queue, name))) {
            warn_if_similar(client, queue).await;
        }
    }
}

async fn is_unknown(client: &Client, queue: &str) -> bool {
    let stats = read(client, &format!("/v1/codeq/queues/{}", path_segment(queue))).await;
    // A policy or a pause sets `updatedAt`.
    stats.is_some_and(|stats: Queue| stats.enqueued_total == 0 && stats.updated_at.is_none())
}

async fn similar(client: &Client, queue: &str) -> Option<String> {
    candidates(client).await.into_iter().find(|name| is_typo(queue, name))
}

async fn candidates(client: &Client) -> Vec<String> {
    let page: Option<QueuePage> =
        read(client, &format!("/v1/codeq/queues?limit={CANDIDATES_MAX}&consistency=linearizable")).await;
    page.into_iter().flat_map(|page| page.queues).map(|known| known.command).collect()
}

async fn read<T: DeserializeOwned>(client: &Client, path: &str) -> Option<T> {
    let answer = tokio::time::timeout(CHECK_TIMEOUT, client.first_answer(AnyRequest::get(path))).await.ok()?.ok()?;
    if answer.status == 200 { answer.json().ok() } else { None }
}

/// Whether two names differ only in case and in one edit. Numbered queues and very short names are no typos.
fn is_typo(typed: &str, known: &str) -> bool {
    let letters = |name: &str| name.replace(|character: char| character.is_ascii_digit(), "");
    typed.len() > 2
        && letters(typed) != letters(known)
        && strsim::osa_distance(&typed.to_lowercase(), &known.to_lowercase()) <= 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_is_one_edit_away() {
        for typed in ["mail.sned", "mail.sen", "mail-send", "Mail.Send"] {
            assert!(is_typo(typed, "mail.send"), "{typed}");
        }
        for (typed, known) in [("mail", "mail"), ("part-2", "part-1"), ("orders.eu", "orders.us"), ("a", "b")] {
            assert!(!is_typo(typed, known), "{typed}");
        }
    }
}
