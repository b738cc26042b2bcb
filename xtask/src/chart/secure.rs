//! Runs the chart's pods with certificates, a file of tokens and a volume for backups.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use data_encoding::HEXLOWER;
use harness::eventually;
use sha2::{Digest, Sha256};

use crate::chart::helm::Helm;
use crate::chart::objects::only;
use crate::chart::pods::Pods;
use crate::docker::printed;

const VALUES: &str = "
tokensSecretName: tokens
backup: {volume: {persistentVolumeClaim: {claimName: backups}}, interval: 1m, keep: 2}
env: {CODEQ_AUTH_STRICT: true}
tls:
  peers: {secretName: peers, perPod: true}
  http:
    secretName: https
";

/// Continues [`VALUES`].
const CLIENT_CERTIFICATES: &str = "    clientCaSecretName: peers\n";

/// The name of the service, for which the HTTPS certificate is issued.
const SERVICE: &str = "queue-codeq.demo.svc";

const OPERATOR_TOKEN: &str = "a-token-of-an-operator";

/// Time limit for the first automatic backup.
const BACKUP_MAX: Duration = Duration::from_secs(90);

/// Runs the pods without and with client certificates. `objects` gets a folder for each Secret and claim.
pub(super) fn check(helm: &Helm, program: &Path, objects: &Path) -> Result<()> {
    write_objects(program, objects)?;
    let pods = Pods::start(only(&helm.render(VALUES)?, "StatefulSet")?, objects)?;
    pods.formed(pods.count())?;
    list_join_tokens(&pods, objects, &[])?;
    eventually(BACKUP_MAX, || {
        let mut files = fs::read_dir(objects.join("backups"))?.flatten();
        ensure!(files.any(|file| file.path().extension().is_some_and(|ending| ending == "tar")), "there is no backup");
        Ok(())
    })?;
    println!("with certificates, the pods are ready, accept the file of tokens and write a backup");
    drop(pods);

    let pods = Pods::start(only(&helm.render(&format!("{VALUES}{CLIENT_CERTIFICATES}"))?, "StatefulSet")?, objects)?;
    pods.formed(pods.count())?;
    list_join_tokens(&pods, objects, &["--cert", "peers/ann.crt", "--key", "peers/ann.key"])?;
    ensure!(list_join_tokens(&pods, objects, &[]).is_err(), "a client without a certificate is served");
    println!("with client certificates, the probes pass and other clients are refused");
    Ok(())
}

fn write_objects(program: &Path, objects: &Path) -> Result<()> {
    let nodes = format!("queue-codeq-0={SERVICE},queue-codeq-1,queue-codeq-2");
    let mut command = Command::new(program);
    printed(
        command.args(["tls", "init", "--nodes", &nodes, "--clients", "ann", "--out", "peers"]).current_dir(objects),
    )?;
    for name in ["https", "tokens", "backups"] {
        fs::create_dir(objects.join(name))?;
    }
    for ending in ["crt", "key"] {
        let issued = objects.join(format!("peers/queue-codeq-0.https.{ending}"));
        fs::copy(issued, objects.join(format!("https/tls.{ending}")))?;
    }
    let digest = HEXLOWER.encode(&Sha256::digest(OPERATOR_TOKEN));
    Ok(fs::write(objects.join("tokens/tokens"), format!("admin ann {digest}\n"))?)
}

/// Sends a request that only the token in the file permits, and verifies the server's certificate.
fn list_join_tokens(pods: &Pods, objects: &Path, options: &[&str]) -> Result<()> {
    let mut curl = Command::new("curl");
    curl.args(["--fail", "--noproxy", "*", "--cacert", "peers/ca.crt", "--oauth2-bearer", OPERATOR_TOKEN]);
    curl.args(["--connect-to", &format!("::{}", pods.addr(0, "http")?)]).args(options);
    printed(curl.arg(format!("https://{SERVICE}/cluster/tokens")).current_dir(objects)).map(drop)
}
