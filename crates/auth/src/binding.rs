//! Tokens that their issuer has bound to one queue, with codeQ's claim `codeq_binding`:
//!
//! ```json
//! {"tid": "acme", "eventTypes": ["mail"], "codeq_binding": {"policy": "Publish", "topicId": "acme.mail"}}
//! ```

use serde_json::Value;

/// The only queue of a token, and what the token may do there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Binding {
    pub(crate) queue: String,
    pub(crate) policy: Policy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    /// Create tasks.
    Publish,
    /// Claim tasks, and report about them.
    Subscribe,
}

impl Binding {
    /// Reads the claim of a token of `tenant`.
    ///
    /// # Errors
    /// The reason why the claim is invalid.
    pub(super) fn read(claim: &Value, tenant: &str) -> Result<Binding, &'static str> {
        let policy = match claim["policy"].as_str() {
            Some("Publish") => Policy::Publish,
            Some("Subscribe") => Policy::Subscribe,
            _ => return Err("policy must be Publish or Subscribe"),
        };
        let queue = claim["topicId"].as_str().and_then(|topic| topic.strip_prefix(tenant)?.strip_prefix('.'));
        match queue {
            None | Some("" | "*") => Err("topicId must be the token's tenant, a dot, and the name of one queue"),
            Some(queue) => Ok(Binding { queue: queue.to_owned(), policy }),
        }
    }
}
