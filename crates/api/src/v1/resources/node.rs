//! What a node knows about a token, and about itself.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The rights of a token.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Whoami<Name: Default = &'static str> {
    /// The subject of the token.
    pub subject: String,
    /// The tenant.
    pub tenant_id: String,
    /// The tenants among which a request chooses with the header `Codeq-Tenant`, if the token has roles in several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<String>,
    /// The strongest of `admin`, `application`, `viewer` and `observer` whose rights the token has in the tenant.
    pub roles: Vec<Name>,
    /// The role in the cluster, if the token has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_role: Option<Name>,
    /// The operations that the token allows a worker.
    pub scopes: Vec<String>,
    /// The queues from which the token can claim, or `*` for all.
    pub event_types: Vec<String>,
    /// The queues whose tasks the token lists with their payloads, or `*` for all.
    pub readable_queues: Vec<String>,
    /// The node that answers.
    pub node: String,
}

/// Why a token is refused, or what it may do.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct TokenExplanation<Name: Default = &'static str> {
    /// Whether the server accepts the token.
    pub accepted: bool,
    /// The error code that requests with a refused token get.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<Name>,
    /// Why the token is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The claims of a JSON Web Token, as the token states them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims: Option<Map<String, Value>>,
    /// The numbers of the issuer's rules that match the token, from 1.
    pub rules: Vec<usize>,
    /// The rights of an accepted token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rights: Option<Whoami<Name>>,
    /// The kinds of requests, each with the decision for an accepted token.
    pub permissions: Vec<TokenPermission<Name>>,
}

/// Whether a token may send a kind of request.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct TokenPermission<Name: Default = &'static str> {
    /// The kind of request, such as `create tasks`.
    pub action: Name,
    /// Whether the token may send it.
    pub allowed: bool,
    /// Why it may not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The effective settings of a node.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Settings {
    /// The node that answers.
    pub node: String,
    /// The settings.
    pub settings: Vec<Setting>,
}

/// A setting with its value.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Setting {
    /// The group to which it belongs.
    pub section: String,
    /// Its name in the configuration file.
    pub name: String,
    /// Its value. Secrets are hidden.
    pub value: String,
    /// The source of the value.
    pub origin: String,
    /// Where the setting applies, and when it can change.
    #[schemars(extend("enum" = ["node", "live", "cluster", "fixed"]))]
    pub scope: &'static str,
    /// Its description.
    pub meaning: String,
}
