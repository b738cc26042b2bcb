//! `cargo xtask soak`: builds the SDKs and runs the soak test of the crate `system-tests`.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::process::Command;

use anyhow::Result;
use clap::Args;
use system_tests::soak::{CALM_SECONDS, DISK_MIB, MEMORY_MIB, MINUTES};
use system_tests::variables;

use crate::nextest::{self, Limit};
use crate::programs::{Folder, Program};
use crate::sdks;

#[derive(Args)]
pub(crate) struct SoakArgs {
    #[command(flatten)]
    program: Program,
    /// Length of the run. The last round ends after it, and there are at least two rounds.
    #[arg(long, default_value_t = MINUTES)]
    minutes: u64,
    /// Time for which the features are used after each event of a round.
    #[arg(long, default_value_t = CALM_SECONDS)]
    calm_seconds: u64,
    /// Memory of each node.
    #[arg(long, default_value_t = MEMORY_MIB)]
    memory_mib: u64,
    /// Disk of each node.
    #[arg(long, default_value_t = DISK_MIB)]
    disk_mib: u64,
    /// SDKs that produce and work, separated by commas. Default: all.
    #[arg(long, value_delimiter = ',')]
    languages: Vec<String>,
}

/// Runs the soak test. Mounting the disks requires root.
///
/// # Errors
/// Fails if an SDK does not build or the test fails.
pub(crate) fn run(args: &SoakArgs) -> Result<()> {
    let program = args.program.optimised()?;
    let outside = Folder::below(&std::env::temp_dir(), "soak")?;
    let subjects = sdks::build_subjects(&args.languages, &outside.0, &program)?;
    let subjects: BTreeMap<_, _> = subjects.iter().map(|(language, command)| (language, words(command))).collect();
    let options = [
        (variables::SUBJECTS, serde_json::to_string(&subjects)?),
        (variables::MINUTES, args.minutes.to_string()),
        (variables::CALM_SECONDS, args.calm_seconds.to_string()),
        (variables::MEMORY_MIB, args.memory_mib.to_string()),
        (variables::DISK_MIB, args.disk_mib.to_string()),
    ];
    let limit = match args.minutes {
        0 if args.calm_seconds <= CALM_SECONDS => Limit::Short,
        1..=MINUTES if args.calm_seconds <= CALM_SECONDS => Limit::Default,
        _ => Limit::Unlimited,
    };
    nextest::run(&["soak".into()], &program, limit, &options)
}

/// Returns the folder, the program and the arguments of a command.
fn words(command: &Command) -> Vec<String> {
    let folder = command.get_current_dir().map_or(OsStr::new("."), |folder| folder.as_os_str());
    let words = [folder, command.get_program()].into_iter().chain(command.get_args());
    words.map(|word| word.to_string_lossy().into_owned()).collect()
}
