//! The settings of a server for the tests of users: `codeq test-server` and the crate `codeq-testserver`.

use config::Inputs;
use config::table::{by_flag, setting};

/// The settings that differ from those of `codeq serve`.
const DEFAULTS: [(&str, &str); 6] = [
    // The tokens of a test need no protection.
    ("env", "dev"),
    ("storage.provider", "memory"),
    ("http.addr", "127.0.0.1:0"),
    ("http.threads", "1"),
    // A budget would also count the memory of a test in the same process.
    ("memory.budget", "0"),
    ("log.level", "warn"),
];

/// Returns the sources of a test server's settings: `flags`, without their dashes, and no environment. Unless the flags
/// say otherwise, the server keeps its data in memory and listens on a free port.
pub fn test_inputs(mut flags: Vec<(String, String)>) -> Inputs {
    // The settings are compared with the data directory, and `./data` can belong to a server for development.
    let unused = std::env::temp_dir().join(format!("codeq-test-{}", std::process::id())).display().to_string();
    for (name, value) in DEFAULTS.into_iter().chain([("dataDir", unused.as_str())]) {
        if !flags.iter().any(|(flag, _)| by_flag(flag).is_some_and(|given| given.name == name)) {
            flags.push((setting(name).expect("the table has it").flag(), value.to_owned()));
        }
    }
    Inputs { flags, environment: Vec::new() }
}
