//! The first program version that can decode each peer message, and each later part of one.
//!
//! A node closes the connection at a frame that it cannot decode. So a node sends a member only what the version in the
//! member's last health report reads; until that report arrives, only what every release reads. The functions here name
//! every variant, so a new message does not compile until it has a version.
//!
//! Forwarded operations have their versions in [`base::machine::StateMachine::since`]. An outcome needs no version of
//! its own as long as only an operation of the same or a later version can cause it.

use replica::Unavailable;

use crate::admin::action::Action;
use crate::membership::versions::Version;
use crate::peer::requests::RequestKind;
use crate::peer::wire::Kind;

/// What every release reads.
pub(crate) const ALWAYS: Version = (0, 0);

const V0_2: Version = (0, 2);
const V0_3: Version = (0, 3);

/// The measurements and notes at the end of a health report. Version 0.1 refuses a report that has them.
pub(crate) const REPORT_MEASUREMENTS: Version = V0_3;

impl Kind {
    /// Returns the first version that reads frames of this kind.
    pub(crate) const fn since(self) -> Version {
        match self {
            Kind::Hello
            | Kind::Proof
            | Kind::Refused
            | Kind::Messages
            | Kind::Forward
            | Kind::Forget
            | Kind::Answer
            | Kind::Chunk
            | Kind::Received
            | Kind::Ping
            | Kind::Pong
            | Kind::Ask
            | Kind::Admitted
            | Kind::Report
            | Kind::Request
            | Kind::Response => ALWAYS,
            Kind::Recall => V0_2,
        }
    }
}

impl RequestKind {
    /// Returns the first version that answers this request.
    pub(crate) const fn since(self) -> Version {
        match self {
            RequestKind::Act
            | RequestKind::Events
            | RequestKind::Save
            | RequestKind::Stage
            | RequestKind::Describe
            | RequestKind::Status => ALWAYS,
        }
    }
}

impl Action {
    /// Returns the first version that performs this action.
    pub(crate) const fn since(&self) -> Version {
        match self {
            Action::Remove { .. }
            | Action::Demote { .. }
            | Action::Promote { .. }
            | Action::Replace { .. }
            | Action::Transfer { .. }
            | Action::StepDown { .. }
            | Action::Settle
            | Action::Restore(_)
            | Action::StillRestoring(_)
            | Action::Token(_) => ALWAYS,
        }
    }
}

/// Returns the refusal of a forwarded request as a member of version `receiver` can read it. It stays definite or
/// unknown.
pub(crate) fn refusal_for(receiver: Version, why: Unavailable) -> Unavailable {
    let since = match why {
        Unavailable::NoLeader
        | Unavailable::Overloaded
        | Unavailable::Draining
        | Unavailable::TooStale
        | Unavailable::Unknown
        | Unavailable::Restoring => ALWAYS,
        Unavailable::Upgrading => V0_3,
    };
    match why {
        _ if since <= receiver => why,
        _ if why.is_definite() => Unavailable::Overloaded,
        _ => Unavailable::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::wire::Frames;

    #[test]
    fn a_later_refusal_is_replaced_by_one_that_the_member_knows() {
        assert_eq!(refusal_for(V0_3, Unavailable::Upgrading), Unavailable::Upgrading);
        assert_eq!(refusal_for((0, 1), Unavailable::Upgrading), Unavailable::Overloaded);
        assert_eq!(refusal_for(ALWAYS, Unavailable::Restoring), Unavailable::Restoring);
    }

    #[test]
    #[should_panic(expected = "the receiver reads this kind of frame")]
    fn a_later_frame_cannot_be_sent_to_a_node_of_unknown_version() {
        Frames::default().put(Kind::Recall, |_| {});
    }
}
