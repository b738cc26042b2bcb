//! Chooses the dialect of a server that does not set `http.dialect`.
//!
//! A server that replaces codeQ's has codeQ's storage settings, and codeQ's clients. Further settings do not change
//! the choice.

use crate::codeq::{Used, is_pebble};
use crate::notice::Notice;
use crate::values::{Origin, Values};

/// The reason why codeQ's dialect follows from the settings.
#[derive(Clone, Debug)]
pub(crate) struct Inferred {
    /// The origin of the setting that decides.
    pub(crate) origin: Origin,
    reason: String,
}

/// Infers the dialect from codeQ's names in use. Returns `None` if they do not describe a server of codeQ.
pub(crate) fn infer(used: &[Used]) -> Option<Inferred> {
    let Some(provider) = find(used, "PERSISTENCE_PROVIDER") else {
        // Without a provider, codeQ uses Redis.
        let redis = find(used, "REDIS_ADDR")?;
        let reason = format!("{} is set without a storage provider, as for a server of codeQ", redis.shown);
        return Some(Inferred { origin: redis.origin.clone(), reason });
    };
    if !is_pebble(&provider.text) {
        return None;
    }
    let reason = format!("{} is pebble, as for a server of codeQ", provider.shown);
    Some(Inferred { origin: provider.origin.clone(), reason })
}

/// The effective value of one of codeQ's settings, from the environment or the file.
fn find<'a>(used: &'a [Used], variable: &str) -> Option<&'a Used> {
    let set = used.iter().filter(|one| one.name.variable == variable);
    set.max_by_key(|one| one.origin.rank())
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
