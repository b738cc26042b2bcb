//! `codeq which-endpoint`: the server to which the other commands connect.

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use client::AnyRequest;

use crate::cluster::leader::Leader;
use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::Response;
use crate::runtime::block_on;

#[derive(Args)]
pub(crate) struct WhichEndpointArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Prints the server to which the other commands connect.
pub(crate) fn which_endpoint(args: &WhichEndpointArgs) -> ExitCode {
    let (url, response) = match ask(&args.endpoint) {
        Ok(answered) => answered,
        Err(error) => {
            output::note(&format!("{error:#}"));
            output::note("error: no server responds");
            return ExitCode::FAILURE;
        }
    };
    let endpoints = args.endpoint.endpoints().unwrap_or_default();
    let spellings = [url.as_str(), url.trim_start_matches("http://")];
    let given = endpoints.iter().find(|given| spellings.contains(&given.trim_end_matches('/')));
    output::data(given.unwrap_or(&url));
    let leader = serde_json::from_str::<Leader>(&response.body).map(|leader| leader.name);
    let leader = leader.map_or_else(|_| response.reason(), |name| format!("{name} is the leader"));
    output::note(&format!("the first of {} endpoints that responds; {leader}", endpoints.len()));
    ExitCode::SUCCESS
}

/// Asks for the leader. Returns the URL of the server that responds, and its response.
fn ask(endpoint: &EndpointArgs) -> Result<(String, Response)> {
    let client = endpoint.operator()?;
    let answer = block_on(client.first_answer(AnyRequest::get("/cluster/leader")))??;
    Ok((client.endpoint().into(), answer.into()))
}
