//! Cluster roles: tokens as passwords, a read-only node, and tokens that change while the server runs. `rights` has the
//! routes of each role.

use std::fmt::Write;

use config::files::{Files, TokensFile};
use config::settings::Settings;
use harness::until;
use sha2::{Digest, Sha256};

use crate::client::Client;
use crate::server::{Running, settings};

const ROLES: [&str; 5] = ["metrics", "join", "viewer", "operator", "admin"];

/// Writes a token file in which each role has a token with the role's name.
fn tokens(roles: &[&str]) -> String {
    roles.iter().fold(String::new(), |mut text, role| {
        let digest: Vec<String> = Sha256::digest(role.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect();
        writeln!(text, "{role} {role} {}", digest.concat()).expect("a string takes all");
        text
    })
}

/// A token file in which each role has a token with its name, and the folder of the file.
pub(crate) fn token_file() -> (tempfile::TempDir, TokensFile) {
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("tokens");
    std::fs::write(&path, tokens(&ROLES)).expect("it is written");
    let file = TokensFile::open(path.to_str().expect("it is text")).expect("it reads well");
    (folder, file)
}

pub(crate) fn with_roles(file: &TokensFile, mut settings: Settings) -> Settings {
    settings.auth.open = None;
    settings.auth.roles = Some(file.tokens.clone());
    settings.files = Files { roles: Some(file.clone()), ..Files::default() };
    settings
}

fn with_password(server: &Running, pair: &str) -> Client {
    server.client().header("Authorization", &format!("Basic {pair}"))
}

/// Goal: a token also works as a password. With a password, web pages of other origins cannot change the cluster. A
/// read-only node refuses all actions.
#[tokio::test]
async fn a_token_is_a_password_and_a_read_only_node_takes_no_actions() {
    let (_folder, file) = token_file();
    let server = Running::start(with_roles(&file, settings())).await;
    // Base64 of `anybody:operator`.
    let pair = "YW55Ym9keTpvcGVyYXRvcg==";
    with_password(&server, pair).get("/cluster/nodes").await.expect(200);
    with_password(&server, "nonsense").get("/cluster/nodes").await.problem(401, "invalid_credentials");
    let step_down = async |origin: Option<&str>| {
        let client = with_password(&server, pair);
        let client = match origin {
            Some(origin) => client.header("Origin", origin),
            None => client,
        };
        client.send("POST", "/cluster/leader/step-down", Some(b"{}")).await
    };
    step_down(None).await.problem(409, "single_mode");
    step_down(Some("https://evil.example")).await.problem(403, "origin_not_allowed");
    server.stop().await;

    let server = Running::start(with_roles(&file, Settings { read_only: true, ..settings() })).await;
    let client = server.with_token("admin");
    client.send("POST", "/cluster/leader/step-down", Some(b"{}")).await.problem(403, "read_only_node");
    client.get("/cluster/nodes").await.expect(200);
    server.stop().await;
}

/// Goal: a token that is removed from the file loses its access without a restart. An invalid file changes nothing.
#[tokio::test]
async fn tokens_are_read_again() {
    let (folder, file) = token_file();
    let path = folder.path().join("tokens");
    let server = Running::start(with_roles(&file, settings())).await;
    let admin = server.with_token("admin");
    std::fs::write(&path, "nonsense").expect("it is written");
    let refused = admin.send("POST", "/cluster/reload", Some(b"{}")).await;
    let problem = refused.problem(422, "invalid_file");
    assert!(problem["detail"].to_string().contains("line 1"), "{problem}");
    server.with_token("viewer").get("/cluster/nodes").await.expect(200);
    // The file has the encoding that PowerShell writes.
    let text = format!("\u{feff}{}", tokens(&["admin"]).replace('\n', "\r\n"));
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&path, bytes).expect("it is written");
    // The server reloads the file without a request.
    let status = async || server.with_token("viewer").get("/cluster/nodes").await.status;
    until("the server has read the file", status, |status| *status == 401).await;
    admin.send("POST", "/cluster/reload", Some(b"{}")).await.expect(200);
    server.stop().await;
}
