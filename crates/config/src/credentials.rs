//! Draws new credentials, and writes the settings with which a server accepts them.
//!
//! The settings contain only the SHA-256 of each token. They contain the cluster secret itself, because a node must
//! prove it.

use auth::{is_tenant, scope};
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use ring::rand::{SystemRandom, generate};
use serde_json::{Value, json};

use crate::table::setting;

/// Returns 256 random bits in hexadecimal digits.
pub fn new_secret() -> String {
    let bytes: [u8; 32] = generate(&SystemRandom::new()).expect("the operating system has random numbers").expose();
    HEXLOWER.encode(&bytes)
}

/// The owner of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Creates and reads the tasks of the tenant.
    Producer,
    /// Claims the tasks of all queues of the tenant.
    Worker,
    /// Administers the tenant and the cluster.
    Admin,
    /// Is both a producer and a worker, and can also redrive, cancel and pause.
    Application,
    /// Reads the metrics.
    Metrics,
}

impl Role {
    /// All roles.
    pub const ALL: [Role; 5] = [Role::Application, Role::Producer, Role::Worker, Role::Admin, Role::Metrics];

    /// The name of the role, which is also the subject of its token.
    pub fn name(self) -> &'static str {
        match self {
            Role::Producer => "producer",
            Role::Worker => "worker",
            Role::Admin => "admin",
            Role::Application => "application",
            Role::Metrics => "metrics",
        }
    }

    /// Draws a token. Its prefix lets people and secret scanners recognize it.
    pub fn new_token(self) -> String {
        format!("codeq_{}_{}", self.name(), new_secret())
    }

    /// The entry of `token` in the configuration of the `static` provider of `side`, if that accepts it.
    fn entry(self, side: &str, token: &str, tenant: &str) -> Option<Value> {
        let mut entry = match (side, self) {
            ("producer", Role::Producer) => json!({"raw": {"tenantId": tenant}}),
            ("producer", Role::Application) => json!({"raw": {"tenantId": tenant, "role": "application"}}),
            ("producer", Role::Metrics) => json!({"raw": {"clusterRole": "metrics"}}),
            ("producer", Role::Admin) => json!({"raw": {"tenantId": tenant, "role": "admin", "clusterRole": "admin"}}),
            ("worker", Role::Worker | Role::Application) => {
                json!({"raw": {"tenantId": tenant}, "eventTypes": ["*"], "scopes": scope::OF_WORKERS})
            }
            _ => return None,
        };
        entry["subject"] = self.name().into();
        entry["tokenSha256"] = HEXLOWER.encode(digest(&SHA256, token.as_bytes()).as_ref()).into();
        Some(entry)
    }
}

/// The settings of a server that accepts some credentials: names and values.
pub struct ServerSettings(Vec<(String, Value)>);

impl ServerSettings {
    /// Returns the settings that accept `tokens` for `tenant`, with the cluster secret if there is one.
    ///
    /// # Errors
    /// `tenant` is not a valid name. The error has the rule.
    pub fn new(tenant: &str, tokens: &[(Role, String)], cluster_secret: Option<&str>) -> Result<Self, &'static str> {
        if !is_tenant(tenant) {
            return Err("use 2 to 63 of the characters a-z, 0-9 and -, and begin with a letter");
        }
        let mut settings = Vec::from_iter(cluster_secret.map(|secret| ("cluster.clusterSecret".into(), secret.into())));
        for side in ["producer", "worker"] {
            let entries: Vec<Value> =
                tokens.iter().filter_map(|(role, token)| role.entry(side, token, tenant)).collect();
            settings.push((format!("auth.{side}.provider"), "static".into()));
            settings.push((format!("auth.{side}.config"), json!({"tokens": entries})));
        }
        Ok(ServerSettings(settings))
    }

    /// A configuration file in YAML, to which further settings can be appended.
    pub fn to_file(&self) -> String {
        self.0.iter().map(|(name, value)| format!("{name}: {value}\n")).collect()
    }

    /// An environment file. Values have no quotes around them, which `docker run --env-file` would keep.
    pub fn to_environment(&self) -> String {
        self.variables().map(|(name, value)| format!("{name}={value}\n")).collect()
    }

    /// A Kubernetes Secret whose keys are environment variables. It is also a patch for an existing Secret. Prometheus
    /// reads its token from the key `METRICS_TOKEN`.
    pub fn to_secret(&self, name: &str, metrics_token: &str) -> String {
        let variables = self.variables().chain([("METRICS_TOKEN".into(), metrics_token.into())]);
        let keys: String = variables.map(|(name, value)| format!("  {name}: {}\n", json!(value))).collect();
        format!("apiVersion: v1\nkind: Secret\nmetadata:\n  name: {}\nstringData:\n{keys}", json!(name))
    }

    fn variables(&self) -> impl Iterator<Item = (String, String)> {
        self.0.iter().map(|(name, value)| {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            (setting(name).expect("the table has it").variable(), text)
        })
    }
}
