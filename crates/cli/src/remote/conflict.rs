//! Notices that the environment overrides the profile that `--profile` or `CODEQ_PROFILE` names.

use std::path::Path;

use crate::remote::endpoint::read_token;
use crate::remote::profile;
use crate::remote::tokens::{Side, variable};

const TOKEN_FILE: &str = "CODEQ_TOKEN_FILE";

/// Describes the conflict if a variable names other servers than the profile `name`. The variable wins.
pub(crate) fn of_servers(name: &str) -> Option<String> {
    let own = profile::read(Some(name)).ok()?.endpoints;
    let (source, urls) = first_set(["CODEQ_ENDPOINTS", "CODEQ_BASE_URL"])?;
    // Two lists can name different nodes of one cluster.
    let is_same = |url: &str| own.iter().any(|known| address_of(known) == address_of(url));
    (!own.is_empty() && !urls.split(',').any(is_same))
        .then(|| format!("{source} ({urls}) overrides the servers of the profile {name} ({}); unset it", own.join(",")))
}

/// Describes the conflict if a variable replaces the token of the profile `name` with another one.
pub(crate) fn of_tokens(name: &str) -> Option<String> {
    let profile = profile::read(Some(name)).ok()?;
    let (source, value) = first_set(["CODEQ_TOKEN", "CODEQ_PRODUCER_TOKEN", "CODEQ_WORKER_TOKEN", TOKEN_FILE])?;
    // A pipe has its token only once.
    let read = |path: &Path| path.is_file().then(|| read_token(path).ok()).flatten();
    let token = if source == TOKEN_FILE { read(Path::new(&value)) } else { Some(value.clone()) };
    let is_same = match &profile.token_file {
        Some(path) => *path == value || token.is_some() && token == read(path),
        None => [Side::Producer, Side::Worker]
            .into_iter()
            .any(|side| profile.tokens.of(side).is_none_or(|own| token.as_deref() == Some(own))),
    };
    (!is_same).then(|| format!("{source} overrides the token of the profile {name}; unset it"))
}

fn first_set<const N: usize>(names: [&'static str; N]) -> Option<(&'static str, String)> {
    names.into_iter().find_map(|name| Some((name, variable(name)?)))
}

/// Returns the same text for the usual spellings of a URL.
fn address_of(url: &str) -> String {
    let url = url.trim().to_lowercase();
    url.trim_start_matches("http://").trim_end_matches('/').replace("localhost", "127.0.0.1")
}
