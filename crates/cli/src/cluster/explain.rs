//! `codeq token explain`: shows why the server refuses an access token, or what the token may do.

use std::process::ExitCode;

use api::v1::resources::{TokenExplanation, TokenPermission, Whoami};
use clap::Args;

use crate::exit::{FORBIDDEN, UNAVAILABLE};
use crate::output;
use crate::output::escape::escaped_line;
use crate::output::fields::FieldArgs;
use crate::output::table::columns;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{parse_or_report, report_failure, report_refusal};

#[derive(Args)]
pub(crate) struct ExplainArgs {
    /// Print the response of the server as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    fields: FieldArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

pub(super) fn run(args: &ExplainArgs) -> ExitCode {
    let tenant = args.endpoint.tenant().map(|tenant| format!("?tenant={}", client::path_segment(tenant)));
    let response = match args.endpoint.get(&format!("/v1/codeq/whoami/explain{}", tenant.unwrap_or_default())) {
        Ok(response) if response.status == 200 => response,
        Ok(response) => return report_refusal(&response),
        Err(error) => return report_failure(&error),
    };
    let Some(explanation) = parse_or_report::<TokenExplanation<String>>(&response) else { return ExitCode::FAILURE };
    if args.fields.are_given() {
        args.fields.print(&[&response.body]);
    } else if args.json {
        output::data(response.body.trim());
    } else {
        output::data(&describe(&explanation));
    }
    match explanation.code.as_deref() {
        None => ExitCode::SUCCESS,
        Some(code) if code == api::Code::IssuerUnavailable.name() => ExitCode::from(UNAVAILABLE),
        Some(_) => ExitCode::from(FORBIDDEN),
    }
}

fn describe(explanation: &TokenExplanation<String>) -> String {
    let TokenExplanation { code, reason, claims, rules, rights, permissions, .. } = explanation;
    let verdict = match code {
        Some(code) => format!("refused ({code}): {}", escaped_line(reason.as_deref().unwrap_or_default())),
        None => "accepted".into(),
    };
    let mut facts = Vec::new();
    if let Some(Whoami { subject, tenant_id, roles, cluster_role, event_types, readable_queues, .. }) = rights {
        facts.extend([
            ("subject", subject.clone()),
            ("tenant", tenant_id.clone()),
            ("role", roles.join(", ")),
            ("cluster role", cluster_role.clone().unwrap_or_default()),
            ("queues", event_types.join(", ")),
            ("lists queues", readable_queues.join(", ")),
        ]);
    }
    facts.push(("rules", rules.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")));
    facts.extend(claims.iter().map(|claims| ("claims", serde_json::json!(claims).to_string())));
    facts.retain(|(_, value)| !value.is_empty());
    facts.extend(permissions.iter().map(|TokenPermission { action, reason, .. }| {
        (action.as_str(), reason.as_ref().map_or_else(|| "yes".into(), |reason| format!("no: {reason}")))
    }));
    let row = |(name, value): &(&str, String)| vec![(*name).to_owned(), escaped_line(value).into_owned()];
    [vec![verdict], columns(&facts.iter().map(row).collect::<Vec<_>>())].concat().join("\n")
}
