//! `codeq tls init`: creates a certificate authority and certificates for nodes and clients.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::Subcommand;
use tls::{Authority, Issued, Usage, Validity};

use crate::local::new_file;

/// Validity in days from now: ten years for the authority, one year for certificates. Both start yesterday because
/// clocks differ.
const AUTHORITY_VALIDITY: Validity = Validity { from: -1, to: 3_650 };

const CERTIFICATE_VALIDITY: Validity = Validity { from: -1, to: 365 };

/// Maximum number of nodes, and of clients, in one call.
const NAMES_MAX: usize = 64;

/// Names under which commands on a node's own machine reach it.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

#[derive(Subcommand)]
pub(crate) enum TlsCommand {
    /// Create certificates and keys for nodes and clients.
    ///
    /// Each node gets one certificate for peer connections and one for HTTPS; each client gets one. The command uses
    /// the certificate authority (CA) in the output directory, or creates one. It never overwrites a file. It prints
    /// the flags for each node and client.
    ///
    /// Copy only ca.crt and the node's own certificates and keys to a node. Keep ca.key secret: it can issue
    /// certificates for new members.
    #[command(after_help = "Example:\n  \
        codeq tls init --nodes node-a=10.0.0.1,node-b=10.0.0.2,node-c=10.0.0.3 --clients ann --out \
        certificates")]
    Init {
        /// Node names (cluster.nodeId), separated by commas. Add =HOST if clients reach the node under another host
        /// name or address.
        #[arg(long, value_name = "NAME[=HOST],…", value_delimiter = ',', required_unless_present = "clients")]
        nodes: Vec<String>,
        /// Client names, separated by commas.
        #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
        clients: Vec<String>,
        /// Output directory. The command creates it if it is missing.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
}

pub(crate) fn run(command: &TlsCommand) -> ExitCode {
    let TlsCommand::Init { nodes, clients, out } = command;
    new_file::report(init(nodes, clients, out))
}

/// A certificate to create: the stem of its file names, its usage and the names that it contains.
struct CertificateSpec<'a> {
    stem: String,
    usage: Usage,
    names: Vec<&'a str>,
}

fn init(nodes: &[String], clients: &[String], out: &Path) -> Result<String> {
    if nodes.len() > NAMES_MAX || clients.len() > NAMES_MAX {
        bail!("at most {NAMES_MAX} nodes and {NAMES_MAX} clients at a time");
    }
    let nodes: Vec<(&str, Option<&str>)> = nodes
        .iter()
        .map(|node| node.split_once('=').map_or((&**node, None), |(name, host)| (name, Some(host))))
        .collect();
    let specs = specs(&nodes, clients)?;
    let file = |name: &str| out.join(name);
    let files = |stem: &str| (file(&format!("{stem}.crt")), file(&format!("{stem}.key")));
    let taken = specs.iter().flat_map(|one| <[PathBuf; 2]>::from(files(&one.stem)));
    new_file::prepare(out, taken)?;
    let (certificate, key) = files("ca");
    let authority = match (certificate.exists(), key.exists()) {
        (true, true) => {
            let read =
                |path: &Path| std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()));
            Authority::read(&read(&certificate)?, &read(&key)?).with_context(|| format!("{}", certificate.display()))?
        }
        (false, false) => {
            let authority = Authority::new("codeq cluster", AUTHORITY_VALIDITY)?;
            write_both(authority.own(), &certificate, &key)?;
            authority
        }
        _ => bail!("{} must contain both ca.crt and ca.key, or neither", out.display()),
    };
    for CertificateSpec { stem, usage, names } in &specs {
        let issued = authority.issue(names, *usage, CERTIFICATE_VALIDITY).with_context(|| stem.clone())?;
        let (own, own_key) = files(stem);
        write_both(&issued, &own, &own_key)?;
    }
    let shown = |stem: &str| {
        let (own, own_key) = files(stem);
        (own.display().to_string(), own_key.display().to_string())
    };
    let ca = certificate.display();
    let mut lines = Vec::new();
    for (name, _) in nodes {
        let ((peer, peer_key), (http, http_key)) = (shown(name), shown(&https_stem(name)));
        let mut line = format!(
            "{name}: --node-id {name} --peer-cert {peer} --peer-key {peer_key} --peer-ca {ca} --http-cert {http} \
             --http-key {http_key}"
        );
        if !clients.is_empty() {
            line.push_str(&format!(" --http-client-ca {ca}"));
        }
        lines.push(line);
    }
    for name in clients {
        let (own, own_key) = shown(name);
        lines.push(format!("{name}: --ca {ca} --cert {own} --key {own_key}"));
    }
    Ok(lines.join("\n"))
}

/// The stem of the file names of a node's HTTPS certificate.
fn https_stem(node: &str) -> String {
    format!("{node}.https")
}

fn specs<'a>(nodes: &[(&'a str, Option<&'a str>)], clients: &'a [String]) -> Result<Vec<CertificateSpec<'a>>> {
    let mut specs = Vec::new();
    for (name, host) in nodes {
        let mut names = vec![*name];
        names.extend(host.filter(|host| host != name));
        names.extend(LOCAL_NAMES.into_iter().filter(|local| Some(*local) != *host && local != name));
        specs.push(CertificateSpec { stem: (*name).into(), usage: Usage::Member, names: vec![name] });
        specs.push(CertificateSpec { stem: https_stem(name), usage: Usage::Server, names });
    }
    specs.extend(clients.iter().map(|name| CertificateSpec {
        stem: name.clone(),
        usage: Usage::Client,
        names: vec![name],
    }));
    for (place, CertificateSpec { stem, names, .. }) in specs.iter().enumerate() {
        // The authority uses the file names ca.crt and ca.key.
        if !base::is_node_name(names[0]) || stem == "ca" {
            bail!(
                "invalid name {:?}: use 1 to 63 of the characters A-Z, a-z, 0-9, . _ and -; the name ca is reserved",
                names[0]
            );
        }
        if specs[..place].iter().any(|one| one.stem == *stem) {
            bail!("two certificates have the name {stem}; choose different names");
        }
    }
    Ok(specs)
}

/// Writes the key first, so that a certificate never exists without its key.
fn write_both(issued: &Issued, certificate: &Path, key: &Path) -> Result<()> {
    new_file::write(key, &issued.key, 0o600)?;
    new_file::write(certificate, &issued.certificate, 0o644)
}
