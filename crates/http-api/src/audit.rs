//! The audit trail: a line for each request to a route that is audited, with the subject of the token, the client's
//! address, the tenant and the object. Those about the cluster are also events. Requests about tenants are not, because
//! they can be so many that they would displace the elections.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{ApiResult, Code, Problem};
use auth::{Authenticator, Principal, is_tenant};
use cluster::AdminAction;
use hyper::http::request::Parts;
use parking_lot::Mutex;
use service::shards::Node;
use transport::Source;

use crate::call::{Call, named_tenant};
use crate::reply::Reply;
use crate::route::Matched;

/// Period after which refusals are counted anew.
const PERIOD: Duration = Duration::from_secs(60);

/// Maximum number of counts. Beyond it, further refusals of the period are not recorded.
const COUNTS_MAX: usize = 1_000;

/// The refused requests of the last minute by subject and route, so that a client that repeats a request does not fill
/// the log.
#[derive(Default)]
struct Refusals(Mutex<Option<(Instant, HashMap<(Arc<str>, usize), u64>)>>);

impl Refusals {
    /// Counts a refusal. Returns the count if it must be recorded: the first one, and then at doubling counts.
    fn count(&self, subject: &Arc<str>, route: usize, now: Instant) -> Option<u64> {
        let mut counts = self.0.lock();
        let (_, counts) = match &mut *counts {
            Some(known) if now - known.0 < PERIOD => known,
            old => old.insert((now, HashMap::new())),
        };
        let key = (subject.clone(), route);
        if counts.len() >= COUNTS_MAX && !counts.contains_key(&key) {
            return None;
        }
        let count = counts.entry(key).or_default();
        *count += 1;
        Some(*count).filter(|count| count.is_power_of_two())
    }
}

/// A request whose line is written when it is dropped. A change can take effect after its client has disconnected.
pub(crate) struct Entry<'a> {
    audit: &'a Audit,
    matched: &'a Matched<'a>,
    call: &'a Call,
    result: Option<String>,
}

impl Entry<'_> {
    /// Writes the line with the outcome of the request.
    pub(crate) fn end(mut self, outcome: &ApiResult<Reply>) {
        self.result = Some(match outcome {
            Ok(_) => "done".into(),
            // The detail can repeat a part of a payload.
            Err(problem) if self.matched.route.action.is_of_tenant() => problem.code.name().into(),
            Err(problem) => format!("{}: {}", problem.code.name(), problem.detail),
        });
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let Call { head, principal, from, object, .. } = self.call;
        let result = self.result.as_deref().unwrap_or("unknown: the client has disconnected");
        let line = Line { principal, from: *from, about: object.get().map(String::as_str), result };
        self.audit.write(self.matched, head, &line);
    }
}

/// What a line says beside the request itself.
struct Line<'a> {
    principal: &'a Principal,
    from: Source,
    /// More about the object.
    about: Option<&'a str>,
    result: &'a str,
}

/// Records actions and refusals.
pub(crate) struct Audit {
    node: Node,
    auth: Arc<Authenticator>,
    refusals: Refusals,
}

impl Audit {
    pub(crate) fn new(node: Node, auth: Arc<Authenticator>) -> Audit {
        Audit { node, auth, refusals: Refusals::default() }
    }

    /// Begins the entry of a request, if its route is audited.
    pub(crate) fn begin<'a>(&'a self, matched: &'a Matched<'a>, call: &'a Call) -> Option<Entry<'a>> {
        matched.route.audited.map(|_| Entry { audit: self, matched, call, result: None })
    }

    fn write(&self, matched: &Matched<'_>, head: &Parts, line: &Line<'_>) {
        let Line { principal, from, about, result } = *line;
        let (kind, named) = (matched.route.audited.unwrap_or_default(), &*matched.parameter);
        let mut object = format!("{kind} {named}").trim_end().to_owned();
        object.extend(about.map(|about| format!(" ({about})")));
        let (who, from) = (&*principal.subject, &*from.to_string());
        let action = &*format!("{} {}", head.method, head.uri.path());
        let tenant = if kind == "tenant" { named } else { &*principal.tenant };
        if matched.route.action.is_of_tenant() {
            tracing::info!(
                event = "admin.action",
                who,
                from,
                action,
                tenant,
                object,
                result,
                "{who} from {from}: {action} in {tenant}: {result}"
            );
            return;
        }
        // A parameter of the path names a member, a tenant or a join token.
        let target = if named.is_empty() { &self.node.identity().node } else { named };
        let action = AdminAction { who, from, action, target, result };
        self.node.tell_action_with(&action, &[("tenant", tenant), ("object", &object)]);
    }

    /// Records that a valid token lacks the right to a request.
    pub(crate) fn record_refusal(
        &self,
        matched: &Matched<'_>,
        head: &Parts,
        from: Source,
        authorization: Option<&[u8]>,
        problem: &Problem,
    ) {
        if problem.code.status() != 403 || problem.code == Code::OriginNotAllowed {
            return;
        }
        let Some(principal) = self.auth.owner_of(authorization) else { return };
        let Some(count) = self.refusals.count(&principal.subject, matched.index, Instant::now()) else { return };
        let named = named_tenant(head).filter(|named| is_tenant(named));
        let tenant = named.as_deref().filter(|_| principal.tenant.is_empty()).unwrap_or(&principal.tenant);
        let (subject, code) = (&*principal.subject, problem.code.name());
        if matched.changes_the_cluster() {
            let result = &format!("{code}: {}", problem.detail);
            return self.write(matched, head, &Line { principal: &principal, from, about: None, result });
        }
        let request = format!("{} {}", head.method, head.uri.path());
        let needed = &problem.detail;
        tracing::info!(
            event = "auth.forbidden", subject, tenant, %from, request, code, count,
            "refused a request: {needed}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a client that repeats a refused request causes few records, and does not hide the refusals of others.
    #[test]
    fn repeated_refusals_are_recorded_at_doubling_counts() {
        let (refusals, start) = (Refusals::default(), Instant::now());
        let recorded = |subject: &str, route, number: u32, now| {
            (0..number).filter_map(|_| refusals.count(&subject.into(), route, now)).collect::<Vec<_>>()
        };
        assert_eq!(recorded("a", 1, 9, start), [1, 2, 4, 8]);
        assert_eq!((recorded("a", 2, 1, start), recorded("b", 1, 1, start)), (vec![1], vec![1]));
        assert_eq!(recorded("a", 1, 1, start + PERIOD), [1]);
        for subject in 0..2 * COUNTS_MAX {
            recorded(&subject.to_string(), 1, 1, start + PERIOD);
        }
        assert!(recorded("c", 1, 1, start + PERIOD).is_empty());
    }
}
