//! Join tokens, with which new nodes are admitted.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum lifetime of a join token: 30 days.
pub const TTL_MS_MAX: u64 = 30 * 86_400_000;

/// A join token to create.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "an object")]
pub struct JoinTokenRequest {
    /// How long the token admits nodes.
    #[schemars(range(min = 1, max = TTL_MS_MAX))]
    pub ttl_ms: Option<u64>,
    /// Whether it admits only one node.
    #[serde(default)]
    pub once: bool,
    /// Whether its nodes stay learners.
    #[serde(default)]
    pub replica: bool,
}

/// A join token, without its secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct JoinToken {
    /// Its id: 16 hexadecimal digits.
    pub id: String,
    /// How long it still admits nodes.
    pub expires_in_ms: u64,
    /// Whether it admits only one node.
    pub once: bool,
    /// Whether its nodes stay learners.
    pub replica: bool,
    /// The number of nodes that it has admitted.
    pub uses: u64,
}

/// A new join token. No other response contains its secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct CreatedJoinToken {
    /// Always true.
    pub ok: bool,
    /// Its properties.
    #[serde(flatten)]
    pub created: JoinToken,
    /// The token with its secret.
    pub token: String,
    /// The command that starts a new node. Replace the words in capitals.
    pub command: String,
}

/// The join tokens of the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct JoinTokens {
    /// The tokens.
    pub tokens: Vec<JoinToken>,
}
