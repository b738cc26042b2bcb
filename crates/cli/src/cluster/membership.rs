//! `codeq member` and `codeq leave`: change the members of a cluster.

use std::process::ExitCode;

use api::v1::cluster::members::{ActionDone, AddedMember, LeaveRequest, MemberRequest, ReplaceRequest, TrustRequest};
use clap::{Args, Subcommand};
use client::{AnyRequest, Repeat};

use crate::cluster::action::{ACTION_TIMEOUT, act, post};
use crate::cluster::join::with_default_port;
use crate::cluster::members::{MembersArgs, members};
use crate::remote::endpoint::EndpointArgs;

#[derive(Subcommand)]
pub(crate) enum MemberCommand {
    /// List the cluster members and their health.
    #[command(after_help = "Example:\n  codeq member list --endpoints http://127.0.0.1:8080,http://127.0.0.1:8081")]
    List(MembersArgs),
    /// Add a node that has no cluster.
    #[command(after_help = "Example:\n  codeq member add node-d:7000")]
    Add {
        /// Peer address of the node: host:port or host. The default port is 7000.
        address: String,
        /// Add the node as a replica, which does not vote until it is promoted.
        #[arg(long)]
        replica: bool,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
    /// Make a voter a replica, which still receives all data but does not vote.
    #[command(after_help = "Example:\n  codeq member demote node-c")]
    Demote {
        /// Name or ID of the member.
        member: String,
        /// Proceed even if the cluster loses its majority and becomes unavailable.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
    /// Make a replica a voter as soon as it has caught up.
    #[command(after_help = "Example:\n  codeq member promote node-c")]
    Promote {
        /// Name or ID of the member.
        member: String,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
    /// Replace a member with a new node. The new node first copies the data, then takes over the vote in one step.
    #[command(after_help = "Example:\n  codeq member replace node-c node-d:7000")]
    Replace {
        /// Name or ID of the member to replace.
        member: String,
        /// Peer address of the new node: host:port or host. The default port is 7000.
        address: String,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
    /// Keep a member's state when replicas differ and no majority decides. The members that differ discard theirs.
    #[command(after_help = "Example:\n  codeq member trust node-b --shard 0")]
    Trust {
        /// Name or ID of the member whose state is right.
        member: String,
        /// Decide only for this shard. Default: all shards in which the member has a dispute.
        #[arg(long)]
        shard: Option<u16>,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
    /// Remove a member from the cluster permanently.
    #[command(after_help = "Example:\n  codeq member remove node-c")]
    Remove {
        /// Name or ID of the member.
        member: String,
        /// Proceed even if the cluster loses its majority and becomes unavailable.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        endpoint: EndpointArgs,
    },
}

#[derive(Args)]
pub(crate) struct LeaveArgs {
    /// Proceed even if the cluster loses its majority and becomes unavailable.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Lists or changes the members of the cluster.
pub(crate) fn member(command: &MemberCommand) -> ExitCode {
    let note = |done: &ActionDone| done.note.clone();
    match command {
        MemberCommand::List(args) => members(args),
        MemberCommand::Add { address, replica, endpoint } => {
            let body = MemberRequest { address: with_default_port(address), replica: *replica };
            let when = if *replica { "after promotion" } else { "after it has caught up" };
            let describe = |AddedMember { name, voter, note, .. }: &AddedMember| match voter {
                true => format!("{name} is a member and votes: {note}"),
                false => format!("{name} is a member and votes {when}: {note}"),
            };
            act(endpoint, post("/cluster/members", &body), ACTION_TIMEOUT, describe)
        }
        MemberCommand::Demote { member, force, endpoint } => {
            let (path, body) = (format!("/cluster/members/{member}/demote"), LeaveRequest { force: *force });
            act(endpoint, post(&path, &body), ACTION_TIMEOUT, note)
        }
        MemberCommand::Promote { member, endpoint } => {
            let (path, body) = (format!("/cluster/members/{member}/promote"), serde_json::json!({}));
            act(endpoint, post(&path, &body), ACTION_TIMEOUT, note)
        }
        MemberCommand::Replace { member, address, endpoint } => {
            let (path, body) =
                (format!("/cluster/members/{member}/replace"), ReplaceRequest { address: with_default_port(address) });
            act(endpoint, post(&path, &body), ACTION_TIMEOUT, note)
        }
        MemberCommand::Trust { member, shard, endpoint } => {
            let (path, body) = (format!("/cluster/members/{member}/trust"), TrustRequest { shard: *shard });
            act(endpoint, post(&path, &body), ACTION_TIMEOUT, note)
        }
        MemberCommand::Remove { member, force, endpoint } => {
            let path = format!("/cluster/members/{member}{}", if *force { "?force=true" } else { "" });
            act(endpoint, AnyRequest::delete(&path, Repeat::IfDefinite), ACTION_TIMEOUT, note)
        }
    }
}

/// Removes the server from its cluster.
pub(crate) fn leave(args: &LeaveArgs) -> ExitCode {
    let body = LeaveRequest { force: args.force };
    let describe = |done: &ActionDone| {
        format!("the server has left the cluster and stops; {} is the leader of the remaining members", done.leader)
    };
    act(&args.endpoint.in_order(), post("/cluster/leave", &body), ACTION_TIMEOUT, describe)
}
