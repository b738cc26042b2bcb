//! Notices that the environment overrides the profile that `--profile` or `CODEQ_PROFILE` names.

use crate::remote::profile;
use crate::remote::tokens::variable;

/// Describes the conflict if a variable names other servers than the profile `name`. The variable wins.
pub(crate) fn of_servers(name: &str) -> Option<String> {
    let own = profile::read(Some(name)).ok()?.endpoints;
    let (source, urls) = first_set(["CODEQ_ENDPOINTS", "CODEQ_BASE_URL"])?;
    // Two lists can name different nodes of one cluster.
    let is_same = |url: &str| own.iter().any(|known| address_of(known) == address_of(url));
    (!own.is_empty() && !urls.split(',').any(is_same))
        .then(|| format!("{source} ({urls}) overrides the servers of the profile {name} ({}); unset it", own.join(",")))
}

/// Describes the conflict if a variable replaces the token of the profile `name`.
pub(crate) fn of_tokens(name: &str) -> Option<String> {
    let own = profile::read(Some(name)).ok()?.token_file?;
    let (source, _) = first_set(["CODEQ_TOKEN", "CODEQ_TOKEN_FILE"]).filter(|(_, value)| own != *value)?;
    Some(format!("{source} overrides the token of the profile {name}; unset it"))
}

fn first_set(names: [&'static str; 2]) -> Option<(&'static str, String)> {
    names.into_iter().find_map(|name| Some((name, variable(name)?)))
}

/// Returns the same text for the usual spellings of a URL.
fn address_of(url: &str) -> String {
    let url = url.trim().to_lowercase();
    url.trim_start_matches("http://").trim_end_matches('/').replace("localhost", "127.0.0.1")
}
