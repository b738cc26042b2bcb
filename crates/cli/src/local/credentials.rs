//! `codeq credentials create`: writes new tokens and a new cluster secret to files.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Result, anyhow, ensure};
use clap::{Args, Subcommand, ValueEnum};
use config::credentials::{Role, ServerSettings, new_secret};

use crate::local::new_file;
use crate::output::table::columns;
use crate::remote::endpoint::read_token;

#[derive(Subcommand)]
pub(crate) enum CredentialsCommand {
    /// Create the cluster secret and the tokens of an application, a producer, a worker, an administrator
    /// and Prometheus.
    ///
    /// The command writes a file for each of them, and the settings for all nodes, which contain the cluster secret and
    /// only the SHA-256 of each token. The administrator has all rights in the tenant and on the cluster. Only the
    /// owner can read the files. The command never overwrites a file.
    #[command(after_help = "Examples:\n  \
        codeq credentials create --tenant acme --out credentials\n  \
        codeq credentials create --tenant acme --format kubernetes --only tokens --previous credentials --out new")]
    Create(CreateArgs),
}

#[derive(Args)]
pub(crate) struct CreateArgs {
    /// Output directory. The command creates it if it is missing.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Tenant of the tokens. Default: `default`, the tenant of a server without credentials.
    #[arg(long, value_name = "NAME", required_if_eq("only", "tokens"))]
    tenant: Option<String>,
    /// Form of the settings.
    #[arg(long, value_enum, default_value_t = Format::Config)]
    format: Format,
    /// Name of the Kubernetes Secret: the value secretName of the Helm chart.
    #[arg(long, value_name = "NAME", default_value = "codeq")]
    secret_name: String,
    /// Create only this part, to replace it in a running cluster.
    #[arg(long, value_enum, value_name = "PART")]
    only: Option<Part>,
    /// Directory with the tokens that are in use. The command also writes settings for the transition, which accept
    /// both these tokens and the new ones. Requires --only tokens.
    #[arg(long, value_name = "DIR")]
    previous: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    /// codeq.yaml, a configuration file.
    Config,
    /// codeq.env, an environment file for systemd or Docker.
    Env,
    /// secret.yaml, a Secret for the Helm chart.
    Kubernetes,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The tokens, and settings without a cluster secret.
    Tokens,
    /// The file cluster-secret.
    ClusterSecret,
}

/// A file to create.
struct Generated {
    name: String,
    text: String,
    /// What the user does with it.
    purpose: &'static str,
}

pub(crate) fn run(command: &CredentialsCommand) -> ExitCode {
    let CredentialsCommand::Create(args) = command;
    new_file::report(generate(args).and_then(|files| write(&files, &args.out)))
}

fn generate(args: &CreateArgs) -> Result<Vec<Generated>> {
    ensure!(args.previous.is_none() || args.only == Some(Part::Tokens), "--previous requires --only tokens");
    let secret = (args.only != Some(Part::Tokens)).then(new_secret);
    let mut files = Vec::from_iter(secret.iter().map(|secret| Generated {
        name: "cluster-secret".into(),
        text: format!("{secret}\n"),
        purpose: "the cluster secret; for nodes only",
    }));
    if args.only == Some(Part::ClusterSecret) {
        return Ok(files);
    }
    let mut tokens = Role::ALL.map(|role| (role, role.new_token())).to_vec();
    files.extend(tokens.iter().map(|(role, token)| token_file(*role, token)));
    let (name, text) = settings(args, &tokens, secret.as_deref())?;
    files.push(Generated { name: name.into(), text, purpose: "settings for every node" });
    if let Some(previous) = &args.previous {
        for role in Role::ALL {
            let path = previous.join(token_file_name(role));
            // Releases up to 0.6 have no such token.
            if role == Role::Metrics && !path.exists() {
                continue;
            }
            ensure!(
                role != Role::Application || path.exists() || !previous.is_dir(),
                "{} is missing; if the servers have no application token, fill the file with: openssl rand -hex 32",
                path.display()
            );
            let token = read_token(&path)?;
            ensure!(!token.is_empty(), "{} is empty", path.display());
            tokens.push((role, token));
        }
        let (name, text) = settings(args, &tokens, None)?;
        let purpose = "settings for every node, while clients still use the previous tokens";
        files.push(Generated { name: format!("transition-{name}"), text, purpose });
    }
    Ok(files)
}

fn token_file_name(role: Role) -> String {
    format!("{}.token", role.name())
}

fn token_file(role: Role, token: &str) -> Generated {
    let purpose = match role {
        Role::Application => "token that creates, claims, redrives and cancels tasks, and pauses queues",
        Role::Producer => "token that creates and reads tasks",
        Role::Worker => "token that claims tasks",
        Role::Admin => "token that administers the tenant and the cluster",
        Role::Metrics => "token that reads the metrics",
    };
    Generated { name: token_file_name(role), text: format!("{token}\n"), purpose }
}

/// Returns the file name and the text of the settings.
fn settings(args: &CreateArgs, tokens: &[(Role, String)], secret: Option<&str>) -> Result<(&'static str, String)> {
    let tenant = args.tenant.as_deref().unwrap_or("default");
    let settings =
        ServerSettings::new(tenant, tokens, secret).map_err(|rule| anyhow!("invalid --tenant {tenant:?}: {rule}"))?;
    Ok(match args.format {
        Format::Config => ("codeq.yaml", settings.to_file()),
        Format::Env => ("codeq.env", settings.to_environment()),
        Format::Kubernetes => {
            let (_, metrics) = tokens.iter().find(|(role, _)| *role == Role::Metrics).expect("each role has a token");
            ("secret.yaml", settings.to_secret(&args.secret_name, metrics))
        }
    })
}

/// Writes the files, and returns a list of them.
fn write(files: &[Generated], out: &Path) -> Result<String> {
    new_file::prepare(out, files.iter().map(|file| out.join(&file.name)))?;
    let mut rows = Vec::new();
    for Generated { name, text, purpose } in files {
        let path = out.join(name);
        new_file::write(&path, text, 0o600)?;
        rows.push(vec![path.display().to_string(), (*purpose).into()]);
    }
    Ok(columns(&rows).join("\n"))
}
