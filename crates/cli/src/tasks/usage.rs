//! `codeq usage`: what the tenants take of a node's memory and disk.

use std::process::ExitCode;

use api::v1::usage::{NodeUsage, UsageReport};
use client::AnyRequest;

use crate::output;
use crate::output::record::Format;
use crate::output::table::{cells, columns};
use crate::tasks::call::{CallArgs, call};

pub(crate) fn run(args: &CallArgs) -> ExitCode {
    call(&args.endpoint, |client| async move {
        let answer = client.send(AnyRequest::get("/v1/codeq/usage")).await?;
        args.print_as(&answer, to_text)?;
        if args.format() == Format::Table && answer.json::<UsageReport<String>>()?.tenants.len() > 1 {
            output::note("note: to delete data of a tenant, add --tenant NAME; otherwise you delete that of your own");
        }
        Ok(())
    })
}

fn to_text(report: &UsageReport<String>) -> String {
    let mut rows = vec![cells!["TENANT", "KIND", "QUEUE", "MEMORY", "DISK", "REFUSED"]];
    for tenant in &report.tenants {
        let refused = tenant.refused.as_deref().map(|what| match what {
            "newWork" => "new work",
            "growth" => "new work, children and large results",
            other => other,
        });
        rows.push(cells![tenant.tenant_id, "all", "", size(tenant.memory_bytes), size(tenant.disk_bytes), refused]);
        let of_kinds = tenant.rows.iter().map(|row| {
            cells![tenant.tenant_id, row.kind, row.command, size(row.memory_bytes), size(row.disk_bytes), ""]
        });
        rows.extend(of_kinds);
    }
    let omitted = (report.omitted_tenants > 0).then(|| format!("and {} smaller tenants", report.omitted_tenants));
    Vec::from_iter(report.node.iter().map(of_node).chain(columns(&rows)).chain(omitted)).join("\n")
}

fn of_node(node: &NodeUsage) -> String {
    let part =
        |part: Option<u64>, whole: Option<u64>, what| Some(format!("{} of {} {what}", size(part?), size(whole?)));
    let memory = part(node.memory_used_bytes, node.memory_budget_bytes, "of memory in use");
    let disk = part(node.disk_free_bytes, node.disk_total_bytes, "of disk space free");
    Vec::from_iter([format!("node {}", node.name)].into_iter().chain(memory).chain(disk)).join("; ") + "\n"
}

fn size(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10).min(4);
    let unit = ["B", "KiB", "MiB", "GiB", "TiB"][power as usize];
    format!("{:.*} {unit}", usize::from(power > 0), bytes as f64 / (1_u64 << (10 * power)) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_has_a_sum_and_its_rows() {
        let report = r#"{"node": {"name": "a", "memoryUsedBytes": 1048576, "memoryBudgetBytes": 3221225472},
            "omittedTenants": 2, "tenants": [{"tenantId": "acme", "memoryBytes": 1536, "diskBytes": 9,
            "refused": "newWork",
            "rows": [{"kind": "tasks", "command": "mail", "memoryBytes": 1536, "diskBytes": 9}]}]}"#;
        let expected = [
            "node a; 1.0 MiB of 3.0 GiB of memory in use",
            "",
            "TENANT  KIND   QUEUE  MEMORY   DISK  REFUSED",
            "acme    all    -      1.5 KiB  9 B   new work",
            "acme    tasks  mail   1.5 KiB  9 B   -",
            "and 2 smaller tenants",
        ];
        assert_eq!(Vec::from_iter(to_text(&serde_json::from_str(report).unwrap()).lines()), expected);
    }
}
