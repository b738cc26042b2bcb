//! Refuses members that are older than [`OLDEST_SUPPORTED`], or than the state of a shard requires.
//!
//! A hello has no program version, but every release sends a health report as soon as it has connected. A node acts on
//! no frame of a connection before that report. It therefore takes no vote, entry or acknowledgement from an
//! unsupported member. For Raft, this is a netsplit, which loses nothing and ends when the member reports a supported
//! version.

use base::codec::Malformed;
use base::limits::FRAME_BYTES_MAX;
use base::machine::StateMachine;
use bytes::Bytes;
use replica::Member;

use crate::health::report::Report;
use crate::membership::versions::{OLDEST_SUPPORTED, parse};
use crate::peer::connection::{Failure, next_frame, refused};
use crate::peer::handshake::{Refusal, VERSION};
use crate::peer::links::Link;
use crate::peer::stream::Source;
use crate::peer::wire::{FrameReader, Kind};
use crate::state::State;
use crate::status::BUILD;

/// Frames that a node holds while it waits for the first health report. The sender's loop can write a few before it.
const EARLY_FRAMES_MAX: usize = 1_024;

/// Reads a connection that `member` has made up to its first health report. Returns the report, then the frames that
/// came before it.
///
/// # Errors
/// The member's version is not supported, or no report arrives.
pub(super) async fn read_until_report<S: StateMachine>(
    state: &State<S>,
    member: &Member,
    reader: &mut FrameReader<Source>,
) -> Result<Vec<(Kind, Bytes)>, Failure> {
    let mut frames = Vec::new();
    let mut bytes = 0;
    let report = loop {
        match next_frame(&state.clock, reader).await? {
            (Kind::Report, body) => break body,
            (Kind::Refused, body) => return Err(refused(&body)),
            (kind, body) if frames.len() < EARLY_FRAMES_MAX && bytes < FRAME_BYTES_MAX => {
                bytes += body.len();
                frames.push((kind, body));
            }
            _ => return Err(Malformed.into()),
        }
    };
    let build = Report::build_of(&report)?;
    if parse(&build) < state.required_version() {
        if let Some(link) = state.peers.links.get(member.id) {
            link.unsupported.send_replace(Some(build.clone()));
        }
        return Err(refusal(&member.name, &build));
    }
    frames.insert(0, (Kind::Report, report));
    Ok(frames)
}

/// Fails if the last version that the member `name` has reported is not supported.
pub(super) fn check_supported<S: StateMachine>(link: &Link<S>, name: &str) -> Result<(), Failure> {
    link.unsupported.borrow().as_ref().map_or(Ok(()), |build| Err(refusal(name, build)))
}

/// Waits until [`check_supported`] fails.
pub(super) async fn until_unsupported<S: StateMachine>(link: &Link<S>, name: &str) -> Result<(), Failure> {
    let mut changes = link.unsupported.subscribe();
    loop {
        check_supported(link, name)?;
        // The sender lives in `link`.
        let _ = changes.changed().await;
    }
}

fn refusal(name: &str, build: &str) -> Failure {
    let text = if parse(build) < OLDEST_SUPPORTED {
        let (major, minor) = OLDEST_SUPPORTED;
        format!(
            "{name} runs version {build}, which cannot share a cluster with version {BUILD}; upgrade all nodes to \
             {major}.{minor} first, or stop all nodes and start them all with {BUILD}"
        )
    } else {
        format!("{name} runs version {build}, but the cluster has adopted later rules; upgrade {name} to {BUILD}")
    };
    Failure::Refused(Refusal { code: VERSION, text })
}

#[cfg(test)]
mod tests;
