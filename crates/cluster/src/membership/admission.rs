//! Admission of new members. The leader of group 0 decides and records it; the leaders of the other groups follow.

use base::Millis;
use base::codec::{Malformed, Reader, Write};
use base::machine::StateMachine;
use replica::admission::{JOINING_MAX, NotAdmitted, REPLICAS_MAX};
use replica::leadership::RECORDS;
use replica::tokens::Invalid;
use replica::{Event, Joining, Member, MemberChange, Members, Reply};
use tokio::sync::oneshot;

use crate::config::PeerConfig;
use crate::membership::tokens::{is_proved, why};
use crate::peer::handshake::{BAD_TOKEN, NO_MAJORITY, NOT_LEADER, REMOVED, Refusal};
use crate::peer::wire::Hello;
use crate::requests::replies::ReplyTo;
use crate::state::State;
use crate::status::Cluster;

/// After this time without a leader, a member that cannot reach a majority reports it to nodes that want to join.
const ELECTION_MAX: Millis = Millis(5_000);

/// A node's request for admission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AdmissionRequest {
    /// The node joins as a replica: it does not become a voter until an operator promotes it.
    replica: bool,
    /// The id of its join token, and the proof that it knows the token's secret.
    token: Option<(u64, [u8; 32])>,
}

impl AdmissionRequest {
    pub(crate) fn new(config: &PeerConfig, own: &Hello, theirs: &Hello) -> AdmissionRequest {
        let token = config.token.as_ref();
        let token = token.map(|token| (token.id(), token.prove(own, theirs)));
        AdmissionRequest { replica: config.replica, token }
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u8(u8::from(self.replica));
        if let Some((id, proof)) = &self.token {
            bytes.put_u64(*id);
            bytes.extend_from_slice(proof);
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<AdmissionRequest, Malformed> {
        let mut reader = Reader::new(bytes);
        let replica = match reader.u8()? {
            0 => false,
            1 => true,
            _ => return Err(Malformed),
        };
        let token = if reader.is_empty() { None } else { Some((reader.u64()?, reader.array()?)) };
        reader.finish()?;
        Ok(AdmissionRequest { replica, token })
    }
}

/// Makes a node a learner of this cluster. Repeating it has no further effect. `hellos`: the new node's hello and this
/// node's.
pub(crate) async fn admit<S: StateMachine>(
    state: &State<S>,
    asked: &AdmissionRequest,
    hellos: (&Hello, &Hello),
) -> Result<Cluster, Refusal> {
    let not_now = |text: &str| Err(Refusal { code: NOT_LEADER, text: text.into() });
    let newcomer = hellos.0.greeting.me.clone();
    let Some(cluster) = state.membership.cluster() else {
        return not_now("this node does not belong to a cluster yet");
    };
    let members = state.membership.members();
    if has_no_majority(state, &members) {
        let name = state.membership.greeting().me.name;
        let text = format!(
            "{name} has the cluster's data but cannot reach a majority of the voters: start the missing \
             voters. Only if their data is lost, compare all remaining data directories with `codeq recover plan`"
        );
        return Err(Refusal { code: NO_MAJORITY, text });
    }
    if state.requests.routes.leader(RECORDS) != state.me {
        return not_now("this node is not the leader; only the leader admits members");
    }
    if members.get(newcomer.id).is_some() {
        return Ok(cluster);
    }
    let admission = Joining { token: asked.token.map(|(id, _)| id), at: state.time(), replica: asked.replica };
    check_token(&members, asked, &admission, hellos)?;
    let changes = judge(&state.peers.config, &members, &newcomer, asked.token.is_some(), state.peers.is_up())?;
    let (sender, reply) = oneshot::channel();
    let client = ReplyTo::Local { sender, lane: None };
    let id = newcomer.id;
    state.inbox.control(Event::Admit { changes, newcomer, admission, client });
    match reply.await {
        Ok(Reply::Applied { .. }) if state.membership.members().get(id).is_some() => Ok(cluster),
        // Another membership change is in progress, the leadership was lost, or the token was used up or revoked. The
        // node asks again.
        _ => not_now("the membership cannot be changed now"),
    }
}

/// Whether this member has had no leader for [`ELECTION_MAX`] and cannot reach enough voters to elect one.
fn has_no_majority<S: StateMachine>(state: &State<S>, members: &Members) -> bool {
    let since = state.published.status.borrow().leader_since.get(&RECORDS).copied().unwrap_or_default();
    if state.requests.routes.leader(RECORDS) != 0 || state.clock.now().mono - since < ELECTION_MAX {
        return false;
    }
    let voters = &members.configuration.voters;
    let is_up = state.peers.is_up();
    let is_there = |id: &&u64| **id == state.me || is_up(**id);
    2 * voters.iter().filter(is_there).count() <= voters.len()
}

/// Checks the node's join token, if it has one. An invalid token is refused even if the node needs none.
fn check_token(
    members: &Members,
    asked: &AdmissionRequest,
    admission: &Joining,
    hellos: (&Hello, &Hello),
) -> Result<(), Refusal> {
    let Some((id, given)) = asked.token else { return Ok(()) };
    let token = members.tokens().get(id);
    let invalid = match token {
        Some(token) if is_proved(token.key, hellos.0, hellos.1, given) => members.tokens().judge(admission).err(),
        _ => Some(Invalid::Unknown),
    };
    match invalid {
        None => Ok(()),
        Some(invalid) => {
            let text = format!("{} is not admitted: {}", hellos.0.greeting.me.name, why(invalid, id));
            Err(Refusal { code: BAD_TOKEN, text })
        }
    }
}

/// Returns the membership changes that admit a node. `has_token`: it has proved a valid join token.
fn judge(
    config: &PeerConfig,
    members: &Members,
    newcomer: &Member,
    has_token: bool,
    is_up: impl Fn(u64) -> bool,
) -> Result<Vec<MemberChange>, Refusal> {
    let name = &newcomer.name;
    let changes = replica::admission::admit(members, newcomer, is_up).map_err(|why| {
        let (code, text) = match why {
            NotAdmitted::Removed => {
                (REMOVED, format!("{name} was removed from the cluster; start it with an empty data directory"))
            }
            NotAdmitted::NameTaken => {
                ("name-taken", format!("a member named {name} is already running; give every node its own name"))
            }
            NotAdmitted::Replicas => (
                "not-admitted",
                format!("the cluster has {REPLICAS_MAX} replicas already, the maximum; remove one to admit {name}"),
            ),
            NotAdmitted::Joining => {
                ("not-admitted", format!("{JOINING_MAX} nodes are joining already, the maximum; {name} must wait"))
            }
        };
        Refusal { code, text }
    })?;
    let has_proved = config.secret.is_some() || config.tls.is_some() || has_token;
    if !config.listed.contains(name) && !config.admits_anybody && !has_proved {
        let text = format!(
            "{name} is not admitted: it has no join token, it is not in cluster.initialCluster on the leader, and the \
             leader has no cluster.clusterSecret; create a token with `codeq token create`"
        );
        return Err(Refusal { code: "not-admitted", text });
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn member(id: u64, name: &str) -> Member {
        Member { id, name: name.into(), ..Member::default() }
    }

    #[test]
    fn a_listed_or_authenticated_node_is_admitted_unless_a_live_member_has_its_name() {
        let members = Members::of_voters([member(1, "a"), member(2, "b")]);
        let judged = |config: &PeerConfig, newcomer: Member, up: bool| {
            judge(config, &members, &newcomer, false, |_| up).map(drop).map_err(|refusal| refusal.code)
        };
        assert_eq!(judged(&PeerConfig::alone(), member(3, "c"), true), Err("not-admitted"));
        let listed = PeerConfig { listed: ["c".into()].into(), ..PeerConfig::alone() };
        assert_eq!(judged(&listed, member(3, "c"), true), Ok(()));
        let secret = PeerConfig { secret: Some(Arc::from(*b"secret")), ..PeerConfig::alone() };
        assert_eq!(judged(&secret, member(3, "c"), true), Ok(()));
        let open = PeerConfig { admits_anybody: true, ..PeerConfig::alone() };
        assert_eq!(judged(&open, member(3, "b"), true), Err("name-taken"));
        assert_eq!(judged(&open, member(3, "b"), false), Ok(()), "a new data directory of a node that is gone");
    }
}
