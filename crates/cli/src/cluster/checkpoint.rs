//! `codeq snapshot trigger`: makes all members write a checkpoint.

use std::process::ExitCode;
use std::time::Duration;

use api::v1::cluster::backups::{Checkpoints, MemberCheckpoints, ShardCheckpoint};
use client::{AnyRequest, Repeat};

use crate::exit::failed;
use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{report_failure, report_refusal};

pub(super) fn trigger(endpoint: &EndpointArgs) -> ExitCode {
    let response =
        match endpoint.act(AnyRequest::post("/cluster/snapshot/trigger", "", Repeat::IfDefinite), Duration::ZERO) {
            Ok(response) if response.status == 200 => response,
            Ok(response) => return report_refusal(&response),
            Err(error) => return report_failure(&error),
        };
    match serde_json::from_str::<Checkpoints<String>>(&response.body) {
        Ok(triggered) => {
            for MemberCheckpoints { name, error, groups } in triggered.members {
                for ShardCheckpoint { group, applied_index } in groups.unwrap_or_default() {
                    output::data(&format!("{name}: shard {group}: applied index {applied_index}"));
                }
                if let Some(error) = error {
                    output::note(&format!("{name}: {error}"));
                }
            }
            if triggered.ok { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => failed(&format!("cannot parse the response of the server: {error}")),
    }
}
