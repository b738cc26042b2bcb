//! HTTP responses for cluster status and health, independent of the HTTP server. The server that mounts them authorises
//! the requests.
//!
//! [`serve`] answers `/cluster/*`, `/healthz`, `/livez` and `/readyz` for a running node. [`answer`] does the same for
//! an [`Inspection`], a plain value, so that a server's routes can be tested without a node, a socket or a disk.
//! [`look_back`] returns past events and elections of the whole cluster, and [`follow`] streams new ones.
//!
//! ```
//! use codeq_cluster::view::Inspection;
//! use codeq_cluster::{Millis, Stage};
//!
//! let waiting = Inspection { stage: Stage::Unjoined("1 of 3 nodes known".into()), ..Inspection::new("a") };
//! let ready = codeq_cluster::http::answer(&waiting, Millis(400), "/readyz", "", None).expect("there is such a path");
//! assert_eq!(ready.status, 503);
//! assert!(ready.text().contains("[-]joined: not joined: 1 of 3 nodes known"));
//! let other = codeq_cluster::http::answer(&waiting, Millis(400), "/kv/color", "", None);
//! assert!(other.is_none(), "that is the application's");
//! ```

mod answers;
mod elections;
mod follow;
mod history;
pub(crate) mod manifest;
pub(crate) mod values;
pub mod view;

use std::collections::BTreeMap;

use base::Millis;
use base::machine::StateMachine;
use replica::ShardStatus;
use schemars::JsonSchema;
use serde::Serialize;

use crate::events::collect::ask_all;
use crate::handle::Handle;
use crate::health::alarms::AlarmKind;
use crate::health::report::{LAG_MAX, TURN_MAX, others_suffice};
pub use crate::http::answers::HttpAnswer;
pub use crate::http::elections::{
    ElectionView, ElectionsView, EventView, TimelineView, ToldView, VoteView, event_json,
};
pub use crate::http::follow::{Following, Form, KEEP_ALIVE, follow};
pub use crate::http::history::look_back;
use crate::http::view::{AlarmsView, Inspection, MemberStatus, ReportsView, StatusOfAllView};
use crate::peer::requests::RequestKind;
use crate::status::{Stage, Trouble};

/// Answers `GET` or `HEAD` for a path of the cluster API. Returns `None` for any other path. `query`: the part of the
/// URL after the question mark. `accept`: the `Accept` header, which selects JSON for `/readyz`. A leadership
/// confirmation by a quorum is valid for four fifths of the election timeout.
pub fn serve<S: StateMachine>(handle: &Handle<S>, path: &str, query: &str, accept: Option<&str>) -> Option<HttpAnswer> {
    answer(&handle.inspect(), handle.lease(), path, query, accept)
}

/// The same as [`serve`], for the node state `inspection`. `lease`: validity of a leadership confirmation by a quorum.
pub fn answer(
    inspection: &Inspection,
    lease: Millis,
    path: &str,
    query: &str,
    accept: Option<&str>,
) -> Option<HttpAnswer> {
    match path {
        "/healthz" => return Some(HttpAnswer::plain(200, "ok")),
        "/livez" => return Some(liveness(inspection)),
        _ => {}
    }
    let Some(rest) = path.strip_prefix("/readyz") else { return get(path, inspection, lease) };
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let value = |name: &str| pairs.clone().filter(|(key, _)| *key == name).map(|(_, value)| value).next_back();
    let request = Readiness {
        only: if rest.is_empty() { None } else { Some(rest.strip_prefix('/')?.to_owned()) },
        exclude: value("exclude").map(|list| list.split(',').map(str::to_owned).collect()).unwrap_or_default(),
        local: value("noleader").is_some(),
        verbose: value("verbose").is_some(),
        json: accept.is_some_and(|accept| accept.contains("application/json")),
    };
    let answered = ready(checks(inspection, false), &request);
    Some(answered.unwrap_or_else(|unknown| HttpAnswer::refused(400, "invalid_field", &unknown.to_string())))
}

/// Timeout for the status requests to other members.
const PAGE_MAX: std::time::Duration = std::time::Duration::from_secs(1);

/// Answers `GET /cluster/status?all`: the status of every member, by name, as the member itself reports it
/// ([`Handle::show_status_with`]). A member that does not respond within one second has an error instead.
pub async fn status_of_all<S: StateMachine>(handle: &Handle<S>, lease: Millis) -> HttpAnswer {
    let own = serde_json::to_value(handle.inspect().status(lease)).expect("views are made of text, numbers and lists");
    let mut pages = BTreeMap::from([(handle.identity().node.clone(), MemberStatus::Reported(own))]);
    let mut missing = Vec::new();
    for (member, answer) in ask_all(&handle.state, RequestKind::Status, PAGE_MAX, |_| Vec::new()).await {
        let page = answer
            .and_then(|answer| serde_json::from_slice(&answer).ok())
            .map(MemberStatus::Reported)
            .unwrap_or_else(|| {
                missing.push(member.name.clone());
                MemberStatus::Missing { error: "node unreachable or not responding" }
            });
        pages.insert(member.name, page);
    }
    HttpAnswer { missing, ..HttpAnswer::json(200, &StatusOfAllView(pages)) }
}

/// Answers `/livez` like [`live`], and with 503 while the disk does not respond.
pub fn liveness(inspection: &Inspection) -> HttpAnswer {
    let hung = inspection.hung_disk(inspection.id).map(|text| HttpAnswer::plain(503, text.clone()));
    hung.unwrap_or_else(|| live(&inspection.stage, inspection.last_turn))
}

/// Answers `/livez`: 200 if the main loop runs and the storage has not failed. Leadership has no influence.
/// `last_turn`: time since the last iteration of the main loop.
pub fn live(stage: &Stage, last_turn: Millis) -> HttpAnswer {
    match stage {
        Stage::Stopped => HttpAnswer::plain(503, "stopped"),
        Stage::Running | Stage::Draining if last_turn > TURN_MAX => {
            HttpAnswer::plain(503, format!("the main loop has been blocked for {} ms", last_turn.0))
        }
        _ => HttpAnswer::plain(200, "ok"),
    }
}

/// Answers `GET` for a path below `/cluster/`. Returns `None` if the path does not exist. `lease`: validity of a
/// leadership confirmation by a quorum.
pub fn get(path: &str, inspection: &Inspection, lease: Millis) -> Option<HttpAnswer> {
    let mut parts = path.strip_prefix("/cluster/")?.trim_end_matches('/').split('/');
    let answer = match (parts.next()?, parts.next(), parts.next()) {
        ("nodes", None, None) => HttpAnswer::json(200, &inspection.nodes()),
        ("nodes", Some(name), None) => {
            let node = inspection.nodes().nodes.into_iter().find(|node| node.name == name || node.id == name);
            match node {
                Some(node) => HttpAnswer::json(200, &node),
                None => HttpAnswer::refused(404, "unknown_member", "the cluster has no member with this name or id"),
            }
        }
        ("status", None, None) => HttpAnswer::json(200, &inspection.status(lease)),
        ("health-reports", None, None) => HttpAnswer::json(200, &ReportsView { reports: inspection.reports() }),
        ("alarms", None, None) => HttpAnswer::json(200, &AlarmsView { alarms: inspection.alarms() }),
        ("groups", None, None) => HttpAnswer::json(200, &inspection.groups()),
        ("leader", None, None) => match inspection.leader() {
            Some(leader) => HttpAnswer::json(200, &leader),
            None => HttpAnswer::refused(503, "no_leader", &format!("no leader: {}", inspection.quorum().summary)),
        },
        ("health", None, None) => {
            let health = inspection.health();
            let status = if health.status == "unavailable" { 503 } else { 200 };
            HttpAnswer::json(status, &health)
        }
        ("leader-check", code, None) => leader_check(code, inspection, lease)?,
        _ => return None,
    };
    Some(answer)
}

/// Answers 200 only while this node is guaranteed to lead group 0. Two nodes never answer 200 at the same time.
fn leader_check(code: Option<&str>, inspection: &Inspection, lease: Millis) -> Option<HttpAnswer> {
    let no = match code {
        None => 404,
        Some(code) => code.parse().ok().filter(|code| (400..600).contains(code))?,
    };
    let leads = inspection.lease_valid(lease) > Millis(0) && inspection.stage == Stage::Running;
    Some(if leads { HttpAnswer::plain(200, "OK") } else { HttpAnswer::plain(no, "Not leader") })
}

/// A readiness check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "ReadinessCheck")]
pub struct Check {
    /// Its name.
    pub name: &'static str,
    /// Whether it passes.
    pub ok: bool,
    /// The reason for a failure, or `ok`.
    pub text: String,
}

/// Parameters of a request to `/readyz`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    /// Runs only the check with this name: `/readyz/<name>`.
    pub only: Option<String>,
    /// Skips the checks with these names: `?exclude=a,b`.
    pub exclude: Vec<String>,
    /// Skips the checks that depend on the leader: `?noleader`.
    pub local: bool,
    /// Returns a line for each check even if all pass: `?verbose`.
    pub verbose: bool,
    /// Returns JSON.
    pub json: bool,
}

/// The request names an unknown check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoSuchCheck {
    /// The unknown name.
    pub name: String,
    /// The names of all checks.
    pub known: Vec<&'static str>,
}

impl std::fmt::Display for NoSuchCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "unknown check {:?}; valid checks: {}", self.name, self.known.join(", "))
    }
}

impl std::error::Error for NoSuchCheck {}

/// Answers `/readyz`: 200 if all selected checks pass, otherwise 503 with a line for each check.
///
/// # Errors
/// The request names an unknown check.
pub fn ready(mut checks: Vec<Check>, request: &Readiness) -> Result<HttpAnswer, NoSuchCheck> {
    let known = |name: &&String| checks.iter().any(|check| check.name == **name);
    if let Some(unknown) = request.exclude.iter().chain(&request.only).find(|name| !known(name)) {
        return Err(NoSuchCheck { name: unknown.clone(), known: checks.iter().map(|check| check.name).collect() });
    }
    checks.retain(|check| {
        let named = request.only.as_ref().is_none_or(|only| only == check.name);
        let excluded = request.exclude.iter().any(|name| name == check.name);
        named && !excluded && !(request.local && matches!(check.name, "leader" | "contact"))
    });
    let passes = checks.iter().all(|check| check.ok);
    let status = if passes { 200 } else { 503 };
    if request.json {
        let reasons: Vec<&str> = checks.iter().filter(|check| !check.ok).map(|check| check.text.as_str()).collect();
        let word = if passes { "ready" } else { "not ready" };
        return Ok(HttpAnswer::json(status, &ReadyView { status: word, reasons, checks: &checks }));
    }
    if passes && !request.verbose {
        return Ok(HttpAnswer::plain(200, "ok"));
    }
    let line = |check: &Check| match check.ok {
        true => format!("[+]{}\n", check.name),
        false => format!("[-]{}: {}\n", check.name, check.text),
    };
    Ok(HttpAnswer::plain(status, checks.iter().map(line).collect::<String>()))
}

/// The readiness of a node.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Readiness")]
pub struct ReadyView<'a> {
    /// `ready` or `not ready`.
    pub status: &'static str,
    /// Why the failed checks fail.
    pub reasons: Vec<&'a str>,
    /// The selected checks.
    pub checks: &'a [Check],
}

/// Runs the readiness checks. `draining`: the HTTP server is shutting down.
pub fn checks(inspection: &Inspection, draining: bool) -> Vec<Check> {
    let check = |name, problem: Option<String>| Check {
        name,
        ok: problem.is_none(),
        text: problem.unwrap_or_else(|| "ok".into()),
    };
    let storage = match &inspection.stage {
        Stage::Starting(what) => Some(what.clone()),
        Stage::Stopped => Some("the node has stopped".into()),
        Stage::Unjoined(_) | Stage::Running | Stage::Draining => steps_back(inspection)
            .then(|| "disk full; this member accepts no new log entries".into())
            .or_else(|| inspection.hung_disk(inspection.id).cloned())
            .or_else(|| inspection.avoidable_damage()),
    };
    let draining = (draining || inspection.stage == Stage::Draining).then(|| "the server is shutting down".into());
    let joined = match &inspection.stage {
        Stage::Unjoined(what) => Some(format!("not joined: {what}")),
        _ => None,
    };
    let list = |groups: Vec<String>, text: &str| (!groups.is_empty()).then(|| format!("{text} {}", groups.join(", ")));
    let leaderless = inspection.shards.iter().filter(|shard| shard.consensus.leader == 0);
    let leader = match inspection.shards.is_empty() {
        true => Some("no shard is running yet".into()),
        false => list(leaderless.map(|shard| shard.shard.to_string()).collect(), "no leader in shard"),
    };
    // A node that other members cannot connect to receives no heartbeats, even if it can connect to them.
    let one_way = inspection.troubles.iter().find_map(|(id, trouble)| match trouble {
        Trouble::OneWay(text) => Some(format!(": {} {text}", inspection.name_of(*id))),
        Trouble::Silent(_) | Trouble::Address(_) => None,
    });
    let leader = leader.map(|text| text + &one_way.unwrap_or_default());
    let unreached = inspection.shards.iter().filter(|shard| shard.consensus.leader != 0 && !inspection.reaches(shard));
    let contact = list(
        unreached.map(|shard| shard.shard.to_string()).collect(),
        "leader unreachable or not yet accepting writes in shard",
    );
    let apart = |id| format!("no contact with {} yet, although the leader reaches it", inspection.name_of(id));
    let contact = contact.or_else(|| inspection.never_reached().map(apart));
    // While a member catches up, its own commit index is too low to show the lag. The health reports of other members
    // show it.
    let lacks = |shard: &ShardStatus| inspection.known(shard.shard).saturating_sub(shard.applied.0);
    let groups = |is_late: &dyn Fn(&ShardStatus) -> bool| {
        inspection.shards.iter().filter(|shard| is_late(shard)).map(|shard| shard.shard.to_string()).collect()
    };
    // Without a leader a member cannot tell whether it is behind. The check `leader` fails then.
    let can_tell =
        inspection.stage == Stage::Running && inspection.shards.iter().all(|shard| shard.consensus.leader != 0);
    // A member with a full disk is behind by design. The check `storage` names that cause.
    let lag = inspection
        .why_behind(inspection.id)
        .filter(|_| can_tell && !steps_back(inspection))
        .or_else(|| list(groups(&|shard| shard.applied.0 == 0), "no entries applied yet in shard"))
        .or_else(|| list(groups(&|shard| lacks(shard) > LAG_MAX), "more than 10000 entries behind in shard"));
    vec![
        check("storage", storage),
        check("draining", draining),
        check("joined", joined),
        check("leader", leader),
        check("contact", contact),
        check("lag", lag),
        check("memory", inspection.is_bloated.then(|| BLOATED.into())),
    ]
}

const BLOATED: &str = "almost full, although the other members need far less; restart this node";

/// Whether this member's disk is full while the other members form a quorum. The member then stores no new entries, and
/// its state gets stale.
fn steps_back(inspection: &Inspection) -> bool {
    let is_full = inspection.alarms.iter().any(|(kind, ..)| *kind == AlarmKind::SpaceCritical);
    is_full && others_suffice(&inspection.members.configuration, &inspection.reports, inspection.report_interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(inspection: &Inspection, path: &str, query: &str) -> (u16, String) {
        let answer = answer(inspection, Millis(400), path, query, None).expect("there is such a path");
        (answer.status, answer.text().into())
    }

    /// Goal: a node without a Raft group is live, and fails only the readiness check `leader`.
    #[test]
    fn readiness_is_asked_for_in_parts() {
        let inspection = Inspection::new("a");
        let reason = "[-]leader: no shard is running yet\n";
        assert_eq!(response(&inspection, "/healthz", ""), (200, "ok".into()));
        assert_eq!(response(&inspection, "/livez", ""), (200, "ok".into()));
        let (status, text) = response(&inspection, "/readyz", "");
        assert!(status == 503 && text.contains(reason) && text.contains("[+]storage\n"), "{text}");
        assert_eq!(response(&inspection, "/readyz/leader", ""), (503, reason.into()));
        assert_eq!(response(&inspection, "/readyz/storage", ""), (200, "ok".into()));
        assert_eq!(response(&inspection, "/readyz", "exclude=leader,contact"), (200, "ok".into()));
        assert_eq!(response(&inspection, "/readyz", "noleader"), (200, "ok".into()));
        let lines = "[+]storage\n[+]draining\n[+]joined\n[+]lag\n[+]memory\n";
        assert_eq!(response(&inspection, "/readyz", "noleader&verbose"), (200, lines.into()));
        let json = answer(&inspection, Millis(400), "/readyz/leader", "", Some("application/json"))
            .expect("there is such a path");
        let expected = concat!(
            r#"{"status":"not ready","reasons":["no shard is running yet"],"#,
            r#""checks":[{"name":"leader","ok":false,"text":"no shard is running yet"}]}"#
        );
        assert_eq!((json.status, json.content_type, json.text()), (503, "application/json", expected));
        assert_eq!(response(&Inspection { stage: Stage::Stopped, ..inspection }, "/livez", "").0, 503);
    }

    /// Goal: an unknown check is rejected with the list of valid checks, and an unknown path is left to the
    /// application.
    #[test]
    fn what_does_not_exist_is_told_apart() {
        let inspection = Inspection::new("a");
        for (path, query) in [("/readyz/color", ""), ("/readyz/", ""), ("/readyz", "exclude=lag,color")] {
            let (status, text) = response(&inspection, path, query);
            assert!(status == 400 && text.contains("valid checks: storage, draining"), "{path}: {text}");
        }
        for path in ["/", "/kv/readyz", "/readyzz", "/cluster", "/cluster/color", "/cluster/leader-check/200"] {
            assert_eq!(answer(&inspection, Millis(400), path, "", None), None, "{path}");
        }
        assert_eq!(response(&inspection, "/cluster/nodes/b", "").0, 404);
        assert_eq!(response(&inspection, "/cluster/leader", "").0, 503);
        assert_eq!(response(&inspection, "/cluster/leader-check/418", ""), (418, "Not leader".into()));
    }
}
