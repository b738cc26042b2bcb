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
    /// `None` once the line has its result.
    audit: Option<&'a Audit>,
    matched: &'a Matched<'a>,
    call: &'a Call,
}

impl Entry<'_> {
    /// Writes the line with the outcome of the request. That of a download waits for the end of the file.
    pub(crate) fn end(mut self, outcome: &mut ApiResult<Reply>) {
        let line = match outcome.as_mut().map(Reply::download) {
            Ok(None) => self.line("done".into()),
            Ok(Some(file)) => {
                let Some(mut line) = self.line("aborted: the file was not sent completely".into()) else { return };
                file.on_complete = Some(Box::new(move || line.set_done()));
                return;
            }
            // The detail can repeat a part of a payload.
            Err(problem) if self.matched.route.action.is_of_tenant() => self.line(problem.code.name().into()),
            Err(problem) => self.line(format!("{}: {}", problem.code.name(), problem.detail)),
        };
        drop(line);
    }

    fn line(&mut self, result: String) -> Option<Line> {
        let Call { head, principal, from, object, .. } = self.call;
        let mut line = self.audit.take()?.line(self.matched, head, principal, *from, result);
        line.object.extend(object.get().map(|about| format!(" ({about})")));
        Some(line)
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        drop(self.line("unknown: the client has disconnected".into()));
    }
}

/// A line of the trail, which is written when it is dropped.
struct Line {
    /// The node and the target of an event. `None`: the request is about a tenant, and is only logged.
    event: Option<(Node, String)>,
    who: Arc<str>,
    from: String,
    action: String,
    tenant: String,
    object: String,
    result: String,
}

impl Line {
    fn set_done(&mut self) {
        self.result = "done".into();
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        let (who, from, action, result) = (&*self.who, &*self.from, &*self.action, &*self.result);
        let (tenant, object) = (&*self.tenant, &*self.object);
        match &self.event {
            Some((node, target)) => {
                let action = AdminAction { who, from, action, target, result };
                node.tell_action_with(&action, &[("tenant", tenant), ("object", object)]);
            }
            None => tracing::info!(
                event = "admin.action",
                who,
                from,
                action,
                tenant,
                object,
                result,
                "{who} from {from}: {action} in {tenant}: {result}"
            ),
        }
    }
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
        matched.route.audited.map(|_| Entry { audit: Some(self), matched, call })
    }

    fn line(&self, matched: &Matched<'_>, head: &Parts, principal: &Principal, from: Source, result: String) -> Line {
        let (kind, named) = (matched.route.audited.unwrap_or_default(), &*matched.parameter);
        // A parameter of the path names a member, a tenant or a join token.
        let target = if named.is_empty() { &self.node.identity().node } else { named };
        Line {
            event: (!matched.route.action.is_of_tenant()).then(|| (self.node.clone(), target.into())),
            who: principal.subject.clone(),
            from: from.to_string(),
            action: format!("{} {}", head.method, head.uri.path()),
            tenant: if kind == "tenant" { named } else { &*principal.tenant }.into(),
            object: format!("{kind} {named}").trim_end().into(),
            result,
        }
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
            return drop(self.line(matched, head, &principal, from, format!("{code}: {}", problem.detail)));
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
