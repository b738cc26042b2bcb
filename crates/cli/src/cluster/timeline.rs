//! Draws elections: a lane for each node, and a row for each event.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::cluster::json::text;

fn hlc(event: &Value) -> u64 {
    event["hlc"].as_str().and_then(|hlc| hlc.parse().ok()).unwrap_or_default()
}

/// The characters of a drawing.
struct Charset {
    gone: &'static str,
    won: &'static str,
    back: &'static str,
    dash: char,
    right: char,
    left: char,
    arrow: &'static str,
    dot: &'static str,
}

const UNICODE: Charset =
    Charset { gone: "✖", won: "★", back: "↺", dash: '─', right: '▶', left: '◀', arrow: "→", dot: "·" };

const ASCII: Charset =
    Charset { gone: "x", won: "*", back: "@", dash: '-', right: '>', left: '<', arrow: "->", dot: "-" };

/// The width of a lane.
const LANE_WIDTH: usize = 24;

pub(super) fn draw_all(body: &Value, ascii: bool) -> Vec<String> {
    let charset = if ascii { ASCII } else { UNICODE };
    let missing: Vec<&str> = body["missing"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let mut drawing = Vec::new();
    for timeline in body["elections"].as_array().into_iter().flatten() {
        if !drawing.is_empty() {
            drawing.push(String::new());
        }
        draw(timeline, &missing, &charset, &mut drawing);
    }
    if drawing.is_empty() {
        drawing.push("no recorded election matches".into());
    }
    let missing = if missing.is_empty() { "-".into() } else { missing.join(", ") };
    drawing.push(format!("no data from: {missing}"));
    drawing
}

fn draw(timeline: &Value, missing: &[&str], charset: &Charset, drawing: &mut Vec<String>) {
    let election = &timeline["election"];
    let term = text(timeline, "term");
    let dot = charset.dot;
    let events: Vec<&Value> = timeline["events"].as_array().into_iter().flatten().collect();
    let ms = |name: &str| election[name].as_u64();
    let or_dash = |name: &str| text(election, name);
    if election.is_null() {
        drawing.push(format!("no leader yet {dot} shard {} {dot} term {term}", text(timeline, "group")));
    } else {
        let before = events.iter().filter_map(|event| event["term"].as_u64()).min();
        let before = before.map_or("-".into(), |term| term.to_string());
        let head = format!("election {} {dot} shard {}", or_dash("number"), text(timeline, "group"));
        drawing.push(format!(
            "{head} {dot} term {before} {} {term} {dot} cause: {}",
            charset.arrow,
            or_dash("sentence")
        ));
        let votes: Vec<&Value> = election["votes"].as_array().into_iter().flatten().collect();
        let granted = votes.iter().filter(|vote| vote["granted"] == true).count();
        drawing.push(format!(
            "outage {} ms   detect {} {dot} elect {} {dot} ready {}   votes {granted}, {} needed   attempts {}",
            or_dash("outageMs"),
            or_dash("detectMs"),
            or_dash("electMs"),
            or_dash("readyMs"),
            or_dash("needed"),
            or_dash("attempts")
        ));
    }
    let previous = election["previous"].as_str().filter(|_| or_dash("cause") != "transfer");
    let mut nodes: BTreeSet<&str> = events.iter().filter_map(|event| event["node"].as_str()).collect();
    nodes.extend(previous);
    nodes.extend(missing);
    let lanes: Vec<&str> = nodes.into_iter().collect();
    let lane = |node: &str| lanes.iter().position(|known| *known == node);
    let names: String = lanes.iter().map(|node| format!("{node:LANE_WIDTH$}")).collect();
    drawing.push(format!("   +ms   {}", names.trim_end()));
    let moment = |event: &Value| hlc(event) >> 16;
    let mut rows: Vec<(u64, String)> = Vec::new();
    for event in &events {
        let Some(place) = event["node"].as_str().and_then(lane) else { continue };
        let indent = |place: usize| " ".repeat(place * LANE_WIDTH);
        let cells = match event["event"].as_str().unwrap_or_default() {
            "raft.vote.cast" => {
                let Some(candidate) = event["for"].as_str().and_then(lane) else { continue };
                let kind = if event["pre"] == true { "pre-vote" } else { "vote" };
                let vote =
                    if event["granted"] == true { "granted".into() } else { format!("no: {}", text(event, "reason")) };
                let (from, to) = (candidate.min(place), candidate.max(place));
                let length = ((to - from) * LANE_WIDTH).saturating_sub(2);
                let dashes = |taken: usize| charset.dash.to_string().repeat(length.saturating_sub(taken + 2));
                if candidate < place {
                    format!("{}{kind} {}{} {vote}", indent(from), dashes(kind.len()), charset.right)
                } else {
                    format!("{}{vote} {}{} {kind}", indent(from), charset.left, dashes(vote.len()))
                }
            }
            _ => match cell(event, charset) {
                Some(cell) => format!("{}{cell}", indent(place)),
                None => continue,
            },
        };
        rows.push((moment(event), cells));
    }
    if let Some(place) = previous.and_then(lane) {
        let won = events.iter().find(|event| event["event"] == "raft.election.won").map(|event| moment(event));
        let until_won = ms("detectMs").unwrap_or_default() + ms("electMs").unwrap_or_default();
        let first = rows.first().map_or(0, |(at, _)| *at);
        let gone = won.map_or(first, |won| won.saturating_sub(until_won).min(first));
        rows.insert(0, (gone, format!("{}{} gone", " ".repeat(place * LANE_WIDTH), charset.gone)));
    }
    // Times are relative to the first row.
    let zero = rows.first().map_or(0, |(at, _)| *at);
    let shown = rows.iter().map(|(at, cells)| format!("{:>6}   {}", at.saturating_sub(zero), cells.trim_end()));
    drawing.extend(shown);
}

/// The text of an event in its node's lane; `None` for an event that is not drawn.
fn cell(event: &Value, charset: &Charset) -> Option<String> {
    let get = |name| text(event, name);
    Some(match event["event"].as_str()? {
        "raft.heartbeat.timeout" => format!("! timeout {} ms", get("sinceContactMs")),
        "raft.leader.closed" => "! connections closed".into(),
        "raft.prevote.started" => "pre-vote".into(),
        "raft.prevote.lost" => "pre-vote lost".into(),
        "raft.candidate" => format!("candidate, term {}", get("term")),
        "raft.election.won" => format!("{} won {}, {} needed", charset.won, get("tally"), get("needed")),
        "raft.election.timeout" => "no majority".into(),
        "raft.leader.ready" => format!("ready at {}", get("firstIndex")),
        "raft.leader.stepdown" => format!("steps down: {}", get("reason")),
        "raft.transfer.started" => format!("hands over to {}", get("to")),
        "raft.append.first" => format!("follows {}", get("from")),
        "raft.started" => format!("{} {}", charset.back, get("role")),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(ms: u64, node: &str, name: &str, more: &Value) -> Value {
        let mut event = serde_json::json!({
            "node": node, "event": name, "term": 8, "hlc": ((1_000_000 + ms) << 16).to_string(),
        });
        for (name, value) in more.as_object().into_iter().flatten() {
            event[name] = value.clone();
        }
        event
    }

    /// Goal: a drawing has a lane for each node, arrows for votes, and all figures of the election.
    #[test]
    fn an_election_is_drawn() {
        let json = |text: &str| -> Value { serde_json::from_str(text).expect("it is JSON") };
        let events = [
            event(611, "node-b", "raft.heartbeat.timeout", &json(r#"{"sinceContactMs": 611, "term": 7}"#)),
            event(620, "node-b", "raft.candidate", &json("{}")),
            event(630, "node-c", "raft.vote.cast", &json(r#"{"for": "node-b", "granted": true, "pre": false}"#)),
            event(649, "node-b", "raft.election.won", &json(r#"{"tally": 2, "needed": 2}"#)),
            event(650, "node-c", "raft.append.first", &json(r#"{"from": "node-b"}"#)),
            event(702, "node-b", "raft.leader.ready", &json(r#"{"firstIndex": 4183}"#)),
        ];
        let votes = [serde_json::json!({"granted": true}), serde_json::json!({"granted": true})];
        let body = serde_json::json!({
            "missing": ["node-a"],
            "elections": [{"group": 0, "term": 8, "events": events, "election": {
                "number": 12, "cause": "timeout", "sentence": "leader node-a gone without hand-over",
                "previous": "node-a", "outageMs": 702, "detectMs": 611, "electMs": 38, "readyMs": 53,
                "needed": 2, "attempts": 1, "votes": votes,
            }}],
        });
        let expected = "\
election 12 - shard 0 - term 7 -> 8 - cause: leader node-a gone without hand-over
outage 702 ms   detect 611 - elect 38 - ready 53   votes 2, 2 needed   attempts 1
   +ms   node-a                  node-b                  node-c
     0   x gone
   611                           ! timeout 611 ms
   620                           candidate, term 8
   630                           vote ----------------> granted
   649                           * won 2, 2 needed
   650                                                   follows node-b
   702                           ready at 4183
no data from: node-a";
        assert_eq!(draw_all(&body, true).join("\n"), expected);
        assert!(draw_all(&body, false).join("\n").contains("vote ────────────────▶ granted"));
    }

    /// Goal: times are relative to the first event that is drawn, also after a leadership transfer.
    #[test]
    fn times_count_from_the_first_event_that_is_drawn() {
        let events = [
            event(0, "node-a", "raft.status", &Value::Null),
            event(22_014, "node-a", "raft.transfer.started", &serde_json::json!({"to": "node-b"})),
            event(22_020, "node-b", "raft.election.won", &serde_json::json!({"tally": 2, "needed": 2})),
        ];
        let election = serde_json::json!({"number": 2, "cause": "transfer", "previous": "node-a", "detectMs": 9000});
        let body = serde_json::json!({"elections": [{"group": 0, "term": 8, "events": events, "election": election}]});
        let drawing = draw_all(&body, true);
        let times: Vec<&str> = drawing.iter().skip(3).filter_map(|row| row.split_whitespace().next()).collect();
        assert_eq!(times, ["0", "6", "no"], "{drawing:?}");
    }
}
