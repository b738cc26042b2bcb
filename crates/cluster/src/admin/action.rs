//! Administrative actions as plain values: the action, the actor who requests it, and the outcome. The module `execute`
//! performs them.

use base::codec::{Malformed, Reader, Write};
use base::{Incarnation, Index, Millis, Position, ShardId, Term};
use replica::leadership::RECORDS;
use replica::{RestoreId, RestoreStep, TokenStep};

use crate::admin::quorum_check::Numbers;

/// An audit record of an administrative action.
#[derive(Clone, Copy, Debug)]
pub struct AdminAction<'a> {
    /// Name of the actor, from the token.
    pub who: &'a str,
    /// Client address.
    pub from: &'a str,
    /// Name of the action.
    pub action: &'a str,
    /// The affected member.
    pub target: &'a str,
    /// Outcome of the action.
    pub result: &'a str,
}

/// Default timeout of a leadership transfer.
pub const TRANSFER_MAX: Millis = Millis(5_000);

/// Default time after a step-down during which the node does not become leader.
pub const HOLD: Millis = Millis(60_000);

/// Why a node is permanently no longer a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retired {
    /// An operator removed the node.
    Removed,
    /// The node left the cluster.
    Left,
}

impl Retired {
    /// The mark in the data directory.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Retired::Removed => "removed",
            Retired::Left => "left",
        }
    }
}

/// Permission level for a cluster. Each level includes the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Right {
    /// Read the status of the cluster.
    Look,
    /// Change members and transfer leadership.
    Operate,
    /// Full access, including restores and join tokens.
    Administer,
}

/// The actor who requests an action. The node that forwards an action sends the actor along, and the node that executes
/// it checks the permission again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Actor {
    /// Name of the actor, for the log.
    pub name: String,
    /// Permission level.
    pub right: Right,
}

impl Actor {
    /// The actor for actions that this node or its embedding program starts.
    pub(crate) fn node() -> Actor {
        Actor { name: "the node itself".into(), right: Right::Administer }
    }

    /// Returns an error if the actor's permission level is below `needed`.
    pub(crate) fn check(&self, needed: Right) -> Result<(), Refused> {
        if self.right < needed {
            return Err(Refused::NotAllowed(format!("{} does not have the required role", self.name)));
        }
        Ok(())
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_bytes(self.name.as_bytes());
        bytes.put_u8(self.right as u8);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Actor, Malformed> {
        let name = reader.text()?.to_owned();
        let right = reader.u8()?;
        let known = [Right::Look, Right::Operate, Right::Administer];
        let right = known.into_iter().find(|known| *known as u8 == right).ok_or(Malformed)?;
        Ok(Actor { name, right })
    }
}

/// Decodes a request from another node: the actor, then the action.
pub(crate) fn read(bytes: &[u8]) -> Result<(Actor, Action), Malformed> {
    let mut reader = Reader::new(bytes);
    let asked = (Actor::decode(&mut reader)?, Action::decode(&mut reader)?);
    reader.finish()?;
    Ok(asked)
}

/// A request to the leader of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Remove a member, by name or id, from every group.
    Remove {
        member: String,
        force: bool,
    },
    /// Turn a voter into a learner. `Promote` reverses this.
    Demote {
        member: String,
        force: bool,
    },
    Promote {
        member: String,
    },
    /// Replace a member with the node at `address`.
    Replace {
        member: String,
        address: String,
    },
    /// Transfer the leadership of a group to the voter that `to` selects.
    Transfer {
        group: ShardId,
        to: Target,
        longest: Millis,
    },
    /// Transfer the leadership of every group, and do not become leader for `hold`.
    StepDown {
        hold: Millis,
    },
    /// End the hold of a step down, because an operator wants this node to lead.
    EndHold,
    /// Suspend leader balancing, because an operator has just transferred a group.
    Settle,
    /// Execute a step of a restore.
    Restore(RestoreStep),
    /// Keep a restore alive: the node that coordinates it is still running.
    StillRestoring(RestoreId),
    /// Create or revoke a join token.
    Token(TokenStep),
    /// Decide the disputes of one shard, or of all, for the member that performs this action. It need not lead.
    Trust(Option<ShardId>),
}

/// Target of a leadership transfer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// Name or id of the voter. Absent: the voter with the smallest lag.
    pub name: Option<String>,
    /// Restricts the choice to voters with this zone label.
    pub zone: Option<String>,
}

impl Target {
    /// Selects the voter with this name or id.
    pub fn named(name: &str) -> Target {
        Target { name: Some(name.into()), zone: None }
    }
}

impl Action {
    /// The permission level that the action requires.
    pub(crate) fn needs(&self) -> Right {
        match self {
            Action::Restore(_) | Action::StillRestoring(_) | Action::Token(_) | Action::Trust(_) => Right::Administer,
            Action::Remove { .. }
            | Action::Demote { .. }
            | Action::Promote { .. }
            | Action::Replace { .. }
            | Action::Transfer { .. }
            | Action::StepDown { .. }
            | Action::EndHold
            | Action::Settle => Right::Operate,
        }
    }

    /// The group whose leader executes the action.
    pub(crate) fn group(&self) -> ShardId {
        match self {
            Action::Transfer { group, .. } => *group,
            Action::Remove { .. }
            | Action::Demote { .. }
            | Action::Promote { .. }
            | Action::Replace { .. }
            | Action::StepDown { .. }
            | Action::EndHold
            | Action::Settle
            | Action::Restore(_)
            | Action::StillRestoring(_)
            | Action::Token(_)
            | Action::Trust(_) => RECORDS,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        match self {
            Action::Remove { member, force } => {
                bytes.put_u8(0);
                bytes.put_bytes(member.as_bytes());
                bytes.put_u8(u8::from(*force));
            }
            Action::Transfer { group, to, longest } => {
                bytes.put_u8(1);
                bytes.put_u16(group.0);
                for text in [&to.name, &to.zone] {
                    bytes.put_bytes(text.as_deref().unwrap_or_default().as_bytes());
                }
                bytes.put_varint(longest.0);
            }
            Action::StepDown { hold } => {
                bytes.put_u8(2);
                bytes.put_varint(hold.0);
            }
            Action::Settle => bytes.put_u8(3),
            Action::EndHold => bytes.put_u8(11),
            Action::Demote { member, force } => {
                bytes.put_u8(4);
                bytes.put_bytes(member.as_bytes());
                bytes.put_u8(u8::from(*force));
            }
            Action::Promote { member } => {
                bytes.put_u8(5);
                bytes.put_bytes(member.as_bytes());
            }
            Action::Replace { member, address } => {
                bytes.put_u8(6);
                bytes.put_bytes(member.as_bytes());
                bytes.put_bytes(address.as_bytes());
            }
            Action::Restore(step) => {
                bytes.put_u8(7);
                bytes.put_bytes(&step.entry());
            }
            Action::StillRestoring(id) => {
                bytes.put_u8(8);
                bytes.put_u64(id.begun.0);
                bytes.put_u64(id.incarnation.0);
            }
            Action::Token(step) => {
                bytes.put_u8(9);
                bytes.put_bytes(&step.entry());
            }
            Action::Trust(shard) => {
                bytes.put_u8(10);
                bytes.put_option(shard.map(|shard| shard.0.into()));
            }
        }
        bytes
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Action, Malformed> {
        let maybe = |text: &str| Some(text).filter(|text| !text.is_empty()).map(str::to_owned);
        Ok(match reader.u8()? {
            0 => Action::Remove { member: reader.text()?.into(), force: reader.u8()? != 0 },
            1 => Action::Transfer {
                group: ShardId(reader.u16()?),
                to: Target { name: maybe(reader.text()?), zone: maybe(reader.text()?) },
                longest: Millis(reader.varint()?),
            },
            2 => Action::StepDown { hold: Millis(reader.varint()?) },
            3 => Action::Settle,
            11 => Action::EndHold,
            4 => Action::Demote { member: reader.text()?.into(), force: reader.u8()? != 0 },
            5 => Action::Promote { member: reader.text()?.into() },
            6 => Action::Replace { member: reader.text()?.into(), address: reader.text()?.into() },
            7 => Action::Restore(RestoreStep::decode(reader.bytes()?.get(1..).ok_or(Malformed)?)?),
            8 => Action::StillRestoring(RestoreId {
                begun: Index(reader.u64()?),
                incarnation: Incarnation(reader.u64()?),
            }),
            9 => Action::Token(TokenStep::decode(reader.bytes()?.get(1..).ok_or(Malformed)?)?),
            10 => Action::Trust(reader.option()?.map(u16::try_from).transpose().map_err(|_| Malformed)?.map(ShardId)),
            _ => return Err(Malformed),
        })
    }
}

/// Result of a successful action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Done {
    /// Term of the affected group.
    pub term: Term,
    /// Position of the log entry with the change. Absent: no change was necessary.
    pub position: Option<Position>,
    /// Name of the leader of the affected group.
    pub leader: String,
    /// Duration of the action.
    pub took: Millis,
    /// Message about the resulting state of the cluster. Can be empty.
    pub note: String,
}

/// Why an action failed. The cluster is unchanged, except after [`Refused::Unknown`], where the outcome is not known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// This node runs without peers.
    SingleMode,
    /// The group has no leader, or the leader is unreachable.
    NoLeader,
    /// Too many administrative actions are in progress.
    Busy,
    /// The cluster has no member with this name or id.
    UnknownMember(String),
    /// Several members have the name, so a removal needs an id. The text describes them.
    AmbiguousName(String),
    /// The group does not exist.
    UnknownGroup(u16),
    /// The member is not a voter and cannot become leader.
    NotVoter(String),
    /// A group would lose its quorum.
    Guard(Numbers),
    /// The leadership transfer failed, with the reason. The leader is unchanged.
    TransferFailed(String),
    /// The node at the address did not respond or was not admitted, with the reason.
    NotAdmitted(String),
    /// The member is already a voter and cannot replace another member.
    VotesAlready(String),
    /// No join token has this id.
    UnknownToken(u64),
    /// The maximum number of join tokens is reached.
    TooManyTokens(usize),
    /// The actor does not have the required permission.
    NotAllowed(String),
    /// No dispute was decided for the member, with the reason.
    NotTrusted(String),
    /// The outcome of the action is unknown.
    Unknown,
}

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Refused::SingleMode => f.write_str(
                "this node has no peer address; restart it with --raft-addr and --raft-advertise, and without \
                     --raft=false",
            ),
            Refused::NoLeader => f.write_str("no leader available; try again"),
            Refused::Busy => f.write_str("too many administrative actions in progress; try again"),
            Refused::UnknownMember(text) => write!(f, "the cluster has no member {text}"),
            Refused::AmbiguousName(members) => {
                write!(f, "several members have this name; remove one by its id: {members}")
            }
            Refused::UnknownGroup(group) => write!(f, "there is no shard {group}"),
            Refused::NotVoter(name) => write!(f, "{name} is not a voter and cannot become leader"),
            Refused::Guard(numbers) => write!(f, "refused: {numbers}"),
            Refused::TransferFailed(why) => write!(f, "leadership transfer failed: {why}"),
            Refused::NotAdmitted(why) => write!(f, "node not added: {why}"),
            Refused::VotesAlready(name) => {
                write!(f, "{name} is already a voter and cannot replace another member")
            }
            Refused::UnknownToken(id) => write!(f, "there is no join token {id:016x}"),
            Refused::TooManyTokens(max) => write!(f, "the limit of {max} join tokens is reached; revoke unused tokens"),
            Refused::NotAllowed(why) => write!(f, "not allowed: {why}"),
            Refused::NotTrusted(why) => write!(f, "nothing was decided: {why}"),
            Refused::Unknown => f.write_str(
                "outcome unknown: no response from the leader; check the list of members \
                before you retry",
            ),
        }
    }
}

impl std::error::Error for Refused {}

/// Encodes an outcome for the node that forwarded the action.
pub(crate) fn encode_outcome(outcome: &Result<Done, Refused>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut text = |kind: u8, text: &str| {
        bytes.put_u8(kind);
        bytes.put_bytes(text.as_bytes());
    };
    match outcome {
        Ok(done) => {
            text(0, &done.leader);
            bytes.put_bytes(done.note.as_bytes());
            bytes.put_varint(done.term.0);
            bytes.put_varint(done.took.0);
            let position = done.position.unwrap_or(Position { shard: RECORDS, term: Term(0), index: Index(0) });
            bytes.put_u16(position.shard.0);
            bytes.put_varint(position.term.0);
            bytes.put_varint(position.index.0);
        }
        Err(Refused::SingleMode) => text(1, ""),
        Err(Refused::NoLeader) => text(2, ""),
        Err(Refused::Busy) => text(3, ""),
        Err(Refused::UnknownMember(name)) => text(4, name),
        Err(Refused::UnknownGroup(group)) => {
            text(5, "");
            bytes.put_u16(*group);
        }
        Err(Refused::NotVoter(name)) => text(6, name),
        Err(Refused::Guard(Numbers { group, voters, alive, needed })) => {
            text(7, "");
            bytes.put_u16(*group);
            [voters, alive, needed].iter().for_each(|number| bytes.put_varint(**number as u64));
        }
        Err(Refused::TransferFailed(why)) => text(8, why),
        Err(Refused::NotAdmitted(why)) => text(9, why),
        Err(Refused::Unknown) => text(10, ""),
        Err(Refused::NotAllowed(why)) => text(11, why),
        Err(Refused::VotesAlready(name)) => text(14, name),
        Err(Refused::AmbiguousName(members)) => text(15, members),
        Err(Refused::NotTrusted(why)) => text(16, why),
        Err(Refused::UnknownToken(id)) => {
            text(12, "");
            bytes.put_u64(*id);
        }
        Err(Refused::TooManyTokens(max)) => {
            text(13, "");
            bytes.put_varint(*max as u64);
        }
    }
    bytes
}

/// Decodes the output of [`encode_outcome`].
pub(crate) fn decode_outcome(bytes: &[u8]) -> Result<Result<Done, Refused>, Malformed> {
    let mut reader = Reader::new(bytes);
    let kind = reader.u8()?;
    let text = reader.text()?.to_owned();
    let refused = match kind {
        0 => {
            let note = reader.text()?.to_owned();
            let term = Term(reader.varint()?);
            let took = Millis(reader.varint()?);
            let shard = ShardId(reader.u16()?);
            let at = Term(reader.varint()?);
            let index = Index(reader.varint()?);
            let position = (index > Index(0)).then_some(Position { shard, term: at, index });
            return Ok(Ok(Done { term, position, leader: text, took, note }));
        }
        1 => Refused::SingleMode,
        2 => Refused::NoLeader,
        3 => Refused::Busy,
        4 => Refused::UnknownMember(text),
        5 => Refused::UnknownGroup(reader.u16()?),
        6 => Refused::NotVoter(text),
        7 => Refused::Guard(Numbers {
            group: reader.u16()?,
            voters: reader.narrow()?,
            alive: reader.narrow()?,
            needed: reader.narrow()?,
        }),
        8 => Refused::TransferFailed(text),
        9 => Refused::NotAdmitted(text),
        10 => Refused::Unknown,
        11 => Refused::NotAllowed(text),
        12 => Refused::UnknownToken(reader.u64()?),
        13 => Refused::TooManyTokens(reader.narrow()?),
        14 => Refused::VotesAlready(text),
        15 => Refused::AmbiguousName(text),
        16 => Refused::NotTrusted(text),
        _ => return Err(Malformed),
    };
    reader.finish()?;
    Ok(Err(refused))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_and_outcomes_read_back() {
        let actions = [
            Action::Remove { member: "a".into(), force: true },
            Action::Transfer { group: ShardId(3), to: Target::named("b"), longest: Millis(5) },
            Action::Transfer {
                group: ShardId(3),
                to: Target { name: None, zone: Some("dc2".into()) },
                longest: Millis(5),
            },
            Action::Replace { member: "a".into(), address: "b:7000".into() },
            Action::StepDown { hold: Millis(9) },
            Action::Settle,
            Action::EndHold,
            Action::Demote { member: "a".into(), force: true },
            Action::Promote { member: "a".into() },
            Action::Token(TokenStep::Revoke(7)),
            Action::Trust(None),
            Action::Trust(Some(ShardId(0))),
        ];
        for action in actions {
            assert_eq!(Action::decode(&mut Reader::new(&action.encode())), Ok(action));
        }
        assert!(Action::decode(&mut Reader::new(&[12])).is_err());
        let position = Some(Position { shard: ShardId(1), term: Term(2), index: Index(3) });
        let note = "words".to_owned();
        let outcomes = [
            Ok(Done { term: Term(4), position, leader: "a".into(), took: Millis(5), note }),
            Ok(Done::default()),
            Err(Refused::SingleMode),
            Err(Refused::NoLeader),
            Err(Refused::Busy),
            Err(Refused::UnknownMember("a".into())),
            Err(Refused::AmbiguousName("a".into())),
            Err(Refused::UnknownGroup(7)),
            Err(Refused::NotVoter("a".into())),
            Err(Refused::Guard(Numbers { group: 1, voters: 2, alive: 3, needed: 4 })),
            Err(Refused::TransferFailed("why".into())),
            Err(Refused::NotAdmitted("why".into())),
            Err(Refused::Unknown),
            Err(Refused::NotAllowed("why".into())),
            Err(Refused::UnknownToken(7)),
            Err(Refused::TooManyTokens(8)),
            Err(Refused::NotTrusted("why".into())),
        ];
        for outcome in outcomes {
            assert_eq!(decode_outcome(&encode_outcome(&outcome)), Ok(outcome));
        }
    }

    /// Goal: a request carries the actor and the action, and any other input is malformed.
    #[test]
    fn who_asks_travels_with_the_action() {
        for right in [Right::Look, Right::Operate, Right::Administer] {
            let actor = Actor { name: "ann".into(), right };
            let mut bytes = Vec::new();
            actor.encode(&mut bytes);
            bytes.extend_from_slice(&Action::Settle.encode());
            assert_eq!(read(&bytes), Ok((actor, Action::Settle)));
            bytes.push(0);
            assert!(read(&bytes).is_err());
        }
        assert!(read(&Action::Settle.encode()).is_err());
    }
}
