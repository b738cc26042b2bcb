//! Compares codeq with other task queues. `bench/peers/README.md` describes the method.

use std::fmt::Write;
use std::process::Command;

use anyhow::Result;

use crate::bench::Bench;
use crate::programs::install;
use crate::repository::output;

/// The programs that the comparison starts, as a test and Debian's packages. NATS is built with the load generator.
const NEEDS: &[(&str, &str)] = &[
    ("go version", "golang-go"),
    ("redis-server --version", "redis-server"),
    ("command -v beanstalkd", "beanstalkd"),
    ("test -x /usr/lib/rabbitmq/bin/rabbitmq-server", "rabbitmq-server"),
];

/// Runs all systems in turn, on one node and on three.
pub(super) fn peers(bench: &Bench) -> Result<String> {
    install(NEEDS)?;
    let program = bench.folder.within("peers");
    let folder = bench.folder.0.canonicalize()?;
    output(Command::new("go").args(["-C", "bench/peers", "build", "-o"]).arg(folder).args([".", "tool"]))?;
    let [seconds, rounds] = if bench.quick { ["1", "1"] } else { ["5", "5"] };
    let mut text = String::from("### Against other task queues\n");
    for nodes in ["1", "3"] {
        let mut command = Command::new(&program);
        command.args(["--nodes", nodes, "--seconds", seconds, "--rounds", rounds, "--codeq"]).arg(&bench.codeq);
        write!(text, "\n{}", output(&mut command)?)?;
    }
    Ok(text)
}
