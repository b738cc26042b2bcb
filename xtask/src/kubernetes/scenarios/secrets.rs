//! Goal: the tokens and the cluster secret change without a failed request, and the old ones are withdrawn.

use anyhow::{Result, ensure};

use crate::kubernetes::operator::Operator;

pub(super) fn run(operator: &Operator) -> Result<()> {
    operator.install()?;
    let old = operator.client()?;
    operator.planned("add new tokens", || operator.follow("add-tokens"))?;
    operator.run("cp new/*.token credentials")?;
    operator.planned("withdraw the old tokens", || operator.follow("withdraw-tokens"))?;
    ensure!(old.create().is_err_and(|error| error.to_string().contains("401")), "the old token is not refused");

    operator.planned("change the cluster secret", || operator.follow("cluster-secret"))?;
    operator.run(
        "kubectl get secret codeq -o jsonpath='{.data.CODEQ_CLUSTER_SECRET}{.data.CODEQ_ACCEPTED_SECRET}' |
             base64 -d | cmp - next/cluster-secret",
    )?;
    operator.has_voters(3)
}
