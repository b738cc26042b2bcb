//! Chooses the tenant into which a file is imported. Tasks change their tenant only if `--tenant` says so.

use anyhow::anyhow;

use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::tokens::Side;
use crate::tasks::call::{CommandError, rights};
use crate::tasks::moving::export::ALL_TENANTS;
use crate::tasks::moving::file::Outline;

/// The tenant of requests without a token.
const OPEN_TENANT: &str = "default";

/// Returns the options for the requests of the import. In a file of several tenants, each tenant replaces theirs.
pub(super) async fn choose(endpoint: &EndpointArgs, file: &Outline) -> Result<EndpointArgs, CommandError> {
    let refuse = |why: String| Err(anyhow!(why).into());
    let named = endpoint.tenant().filter(|tenant| *tenant != ALL_TENANTS);
    let source = match (named, file.sources.first()) {
        (Some(named), _) if file.has_tenants => {
            let advice = "remove --tenant and CODEQ_TENANT, or export only that tenant";
            return refuse(format!("the file names its tenants, so it cannot be imported into {named}; {advice}"));
        }
        (Some(named), Some(Some(source))) if named != source && !endpoint.has_tenant_flag() => {
            return refuse(format!("the file is of the tenant {source}, but CODEQ_TENANT is {named}; add --tenant"));
        }
        (None, Some(source)) if !file.has_tenants => source.as_deref(),
        _ => return Ok(endpoint.clone()),
    };
    let token = if endpoint.has_token(Side::Producer)? { Some(rights(&endpoint.operator()?).await?) } else { None };
    let is_operator =
        token.as_ref().is_some_and(|own| matches!(own.cluster_role.as_deref(), Some("operator" | "admin")));
    let Some(source) = source else {
        if is_operator {
            return refuse("the file does not name its tenant, and the token can act in all; add --tenant".into());
        }
        return Ok(endpoint.clone());
    };
    if source != token.as_ref().map_or(OPEN_TENANT, |own| &own.tenant_id) {
        if token.is_some_and(|own| !is_operator && !own.tenants.iter().any(|tenant| tenant == source)) {
            let advice = "use a token of that tenant, or name the token's tenant with --tenant";
            return refuse(format!("the file is of the tenant {source}, in which the token has no role; {advice}"));
        }
        output::note(&format!("note: importing into the tenant {source}, which the file names"));
    }
    Ok(endpoint.for_tenant(source))
}
