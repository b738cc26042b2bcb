//! Chooses the dialect of a server that does not set `http.dialect`.
//!
//! A server that replaces codeQ's has codeQ's storage settings, and codeQ's clients. Further settings do not change
//! the choice.

use serde_json::{Map, Value};

use crate::codeq::{Used, is_pebble};
use crate::notice::Notice;
use crate::values::{Origin, Values};

/// A dialect that follows from codeQ's settings.
#[derive(Clone, Debug)]
pub(crate) struct Inferred {
    /// The value for `http.dialect`.
    pub(crate) dialect: &'static str,
    /// The origin of the setting that decides.
    pub(crate) origin: Origin,
    reason: String,
}

/// Infers the dialect from codeQ's names in use. Returns `None` if they do not describe a server of codeQ.
pub(crate) fn infer(used: &[Used], has_public_url: bool) -> Option<Inferred> {
    let Some(provider) = find(used, "PERSISTENCE_PROVIDER") else {
        // Without a provider, codeQ uses Redis.
        let redis = find(used, "REDIS_ADDR")?;
        let reason = format!("{} is set without a storage provider, as for a server of codeQ", redis.shown);
        return Some(Inferred { dialect: "codeq", origin: redis.origin.clone(), reason });
    };
    if !is_pebble(&provider.text) {
        return None;
    }
    let (dialect, reason) = if has_public_url && is_first_compose_file(used) {
        ("native", "the variables are those of deploy/docker-compose/raft-cluster in version 0.1.0".to_owned())
    } else {
        ("codeq", format!("{} is pebble, as for a server of codeQ", provider.shown))
    };
    Some(Inferred { dialect, origin: provider.origin.clone(), reason })
}

/// The effective value of one of codeQ's settings, from the environment or the file.
fn find<'a>(used: &'a [Used], variable: &str) -> Option<&'a Used> {
    let set = used.iter().filter(|one| one.name.variable == variable);
    set.max_by_key(|one| one.origin.rank())
}

/// Whether the names are those of the compose file `raft-cluster` of version 0.1.0, whose clients expect the native
/// dialect. Users change its tokens, hosts and paths, so only the names count. codeQ's compose files have a path
/// alone in `PERSISTENCE_CONFIG`, and all of them set `REQUEUE_INSPECT_LIMIT`.
fn is_first_compose_file(used: &[Used]) -> bool {
    let variable = |name| find(used, name).filter(|one| matches!(one.origin, Origin::Codeq(_)));
    let persistence = variable("PERSISTENCE_CONFIG").and_then(|one| serde_json::from_str(&one.text).ok());
    let persistence: Map<String, Value> = persistence.unwrap_or_default();
    ["path", "numShards", "fsyncOnCommit"].iter().all(|member| persistence.contains_key(*member))
        && ["RAFT_MUX_ENABLED", "RAFT_PEERS"].into_iter().all(|name| variable(name).is_some())
        && find(used, "REQUEUE_INSPECT_LIMIT").is_none()
}

/// Names the dialect and the reason, unless it is the default. An inferred dialect is a warning, because codeQ's
/// compose files log only those.
pub(crate) fn notice(values: &Values, inferred: Option<&Inferred>) -> Option<Notice> {
    let dialect = values.text("http.dialect");
    match inferred {
        Some(Inferred { reason, .. }) => {
            Some(Notice::warning(format!("the dialect is {dialect}, because {reason}; set http.dialect to choose it")))
        }
        None => values.is_given("http.dialect").then(|| {
            let origin = &values.get("http.dialect").origin;
            Notice::info(format!("the dialect is {dialect}, because http.dialect is set ({origin})"))
        }),
    }
}
