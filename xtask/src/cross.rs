//! `cargo xtask cross`: compiles the program for the other supported systems, and runs a first task on arm64 in an
//! emulator.
//!
//! Zig compiles the C code and links. Linking for macOS needs Apple's SDK, so that program is only checked.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use harness::{Process, Server};

use crate::docker::printed;
use crate::programs::{Folder, PYTHON, install, target};
use crate::repository::{as_its_user, cargo, root};
use crate::tools::ZIGBUILD;

const MACOS: &str = "aarch64-apple-darwin";
const ARM64: &str = "aarch64-unknown-linux-gnu";

/// The emulator, and the libraries of arm64.
const EMULATOR: [(&str, &str); 2] =
    [("qemu-aarch64 --version", "qemu-user"), ("test -e /usr/aarch64-linux-gnu/lib/libc.so.6", "libc6-arm64-cross")];

#[derive(Args)]
pub(crate) struct CrossArgs {
    /// Only lint the crate `system`, which has the code that differs between systems.
    #[arg(long)]
    quick: bool,
}

/// Checks both systems.
///
/// # Errors
/// Fails if a tool cannot be installed, the program does not compile, or the task does not complete.
pub(crate) fn run(args: &CrossArgs) -> Result<()> {
    printed(Command::new("rustup").args(["target", "add", MACOS, ARM64]).current_dir(root()))?;
    for system in [MACOS, ARM64] {
        compile(cargo(), "clippy", system, &["--package", "system", "--", "--deny", "warnings"])?;
    }
    if args.quick {
        return Ok(());
    }
    install(&[PYTHON, EMULATOR[0], EMULATOR[1]])?;
    // The C code of the allocator includes a header of Apple's SDK. This setting skips its build script.
    let without_allocator = format!("target.{MACOS}.mimalloc.rustc-link-lib=[]");
    compile(zigbuild()?, "check", MACOS, &["--package", "codeq", "--config", &without_allocator])?;
    compile(zigbuild()?, "zigbuild", ARM64, &["--package", "codeq"])?;
    first_task(&built().join(ARM64).join("debug/codeq"))
}

/// The build folder. Another C compiler builds here, so nothing can be shared with the other builds.
fn built() -> PathBuf {
    target().join("cross")
}

/// Returns cargo-zigbuild, with Zig on its path.
fn zigbuild() -> Result<Command> {
    let program = ZIGBUILD.path()?;
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let folders = program.parent().map(Path::to_owned).into_iter().chain(std::env::split_paths(&inherited));
    let mut command = as_its_user(Command::new(&program));
    command.env("PATH", std::env::join_paths(folders)?);
    Ok(command)
}

/// Runs a subcommand of cargo or of cargo-zigbuild for another system.
fn compile(mut command: Command, subcommand: &str, system: &str, arguments: &[&str]) -> Result<()> {
    println!("{subcommand} for {system}");
    command.args([subcommand, "--quiet", "--locked", "--target", system]).args(arguments).current_dir(root());
    command.env("CARGO_TARGET_DIR", built()).env("CARGO_INCREMENTAL", "0");
    // The linker of this machine links build scripts.
    let host = format!("CARGO_TARGET_{}_UNKNOWN_LINUX_GNU_LINKER", std::env::consts::ARCH.to_uppercase());
    ensure!(command.env(host, "cc").status()?.success(), "`{subcommand}` for {system} failed");
    Ok(())
}

/// Follows the README: creates a task, lets a program process it, and reads the result.
fn first_task(program: &Path) -> Result<()> {
    let emulated = |arguments: &[&str]| {
        let mut command = Command::new("qemu-aarch64");
        command.args(["-L", "/usr/aarch64-linux-gnu"]).arg(program).args(arguments);
        command
    };
    let folder = Folder::new("arm64")?;
    let data = folder.within("data");
    let mut serve = emulated(&["serve", "--disk-low", "0", "--disk-critical", "0", "--http-addr", "127.0.0.1:0"]);
    serve.arg("--data-dir").arg(data);
    let server = Server::ready(Process::start(serve, None)?).context("the server for arm64 does not start")?;
    let codeq = |arguments: &[&str]| printed(emulated(arguments).env("CODEQ_ENDPOINTS", server.url()));
    let id = codeq(&["task", "create", "greet", r#"{"name":"Ada"}"#, "--field", "id"])?;
    codeq(&["worker", "run", "greet", "--tasks", "1", "--", "sed", "s/name/hello/"])?;
    let result = codeq(&["task", "watch", id.trim(), "--field", "result"])?;
    ensure!(result.trim() == r#"{"hello":"Ada"}"#, "the task has the result {result}");
    println!("a task has completed on arm64");
    server.process.kill()
}
