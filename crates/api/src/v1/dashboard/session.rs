//! The user of a dashboard.

use schemars::JsonSchema;
use serde::Serialize;

use crate::json_enum;

/// Who uses the dashboard, and what the token permits.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(deny_unknown_fields)]
pub struct Me {
    /// The subject of the token.
    pub subject: String,
    /// Its tenant. Empty if it has none.
    pub tenant_id: String,
    /// The tenants among which the user chooses, if the token has roles in several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<String>,
    /// Its role in the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_role: Option<&'static str>,
    /// How the request sent the token.
    pub sign_in: SignIn,
    /// The session, if the token is from single sign-on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sso: Option<SsoSession>,
    /// The name of this node.
    pub node: String,
    /// The id of the cluster, if this node belongs to one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The version of the server.
    pub build: &'static str,
    /// Whether the dashboard of this node can change anything.
    pub ui: Mode,
    /// The URL under which clients reach this node.
    pub public_url: String,
    /// What the token permits.
    pub permissions: Permissions,
}

/// The session of a single sign-on.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(deny_unknown_fields)]
pub struct SsoSession {
    /// The user's email address or name, or else the subject.
    pub name: String,
    /// Time until the token should be renewed. Absent if the identity provider has issued no refresh token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renew_in_ms: Option<u64>,
}

/// Whether a node offers single sign-on.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct SsoOffer {
    /// The URL of the identity provider. Absent without single sign-on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
}

/// Where a single sign-on continues.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct SsoRedirect {
    /// The page of the identity provider that the browser must open.
    pub url: String,
}

/// What a token permits in the dashboard.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(deny_unknown_fields)]
pub struct Permissions {
    /// To read queues and tasks.
    pub view: Permission,
    /// To read payloads and results.
    pub view_payloads: Permission,
    /// To create tasks.
    pub produce: Permission,
    /// To read policies, operations and webhooks.
    pub inspect: Permission,
    /// To redrive, rerun and skip tasks, cancel many, and pause queues.
    pub operate: Permission,
    /// To change policies, drain workers, and send webhooks again.
    pub administer: Permission,
    /// To delete tasks.
    pub delete: Permission,
    /// To read the events of the cluster.
    pub cluster_view: Permission,
    /// To change members and leaders.
    pub cluster_operate: Permission,
    /// To restore backups and create join tokens.
    pub cluster_admin: Permission,
}

/// Whether a token permits something.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(deny_unknown_fields)]
pub struct Permission {
    /// Whether it does.
    pub allowed: bool,
    /// Why it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

json_enum! {
    /// How a request sends its token.
    pub enum SignIn {
        /// In the cookie of a sign-in.
        Cookie = "cookie",
        /// In the header `Authorization`.
        Header = "header",
        /// The server needs no token.
        None = "none",
    }
}

json_enum! {
    /// What the dashboard of a node can do.
    pub enum Mode {
        /// Whatever the token permits.
        Full = "full",
        /// It changes nothing.
        ReadOnly = "read-only",
    }
}
