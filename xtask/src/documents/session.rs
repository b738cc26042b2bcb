//! Runs the blocks of a document in one shell session, so that each block sees the effects of the earlier ones.
//!
//! If a block of language `text` follows a block, the output must match it.

use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, bail, ensure};

use crate::docker::ended;
use crate::documents::blocks::Block;
use crate::documents::shown;

/// Time limit of a session, in the format of `timeout`.
const SESSION_MAX: &str = "300s";

/// Prefix of commands that build the binary before they run it.
const BUILT: &str = "cargo run --";

/// Printed before the output of each block, followed by its line number.
const MARK: &str = "== block at line ";

/// `start COMMANDS` runs commands in the background, with their output in the file `$log`. `serve COMMANDS` also waits
/// until every address that they print is ready. A node that waits for others is running but not ready, and a server
/// that requires client certificates is checked by the next block. `printed PATTERN` waits for a line in `$log`, for
/// at most 30 s. `stop` ends all of these commands.
const SERVERS: &str = r#"
servers=()
start() {
    log=$PWD/server-$RANDOM.log
    touch $log
    setsid bash -e -c "$1" > $log 2>&1 &
    servers+=($!)
}
printed() {
    local deadline=$((SECONDS + 30))
    until grep -qE "$1" $log; do
        [ $SECONDS -lt $deadline ] || { echo "no line matches $1:"; cat $log; return 1; }
        sleep 0.1
    done
}
serve() {
    local count=1 all
    case "$1" in *"--nodes 3"*) count=3 ;; esac
    start "$1"
    until
        all=$(grep -oE 'http://[0-9]+(\.[0-9]+){3}:[0-9]+' $log | sort -u)
        grep -q ' listens on https://' $log ||
            { [[ "$1" == *existing* ]] && grep -q raft.bootstrap.waiting $log; } ||
            { [ $(wc -w <<< "$all") -ge $count ] && are_ready $all; }
    do
        kill -0 $! 2> /dev/null || { cat $log; return 1; }
        sleep 0.1
    done
}
are_ready() {
    local address
    for address; do curl --silent --fail-with-body --output /dev/null "$address/readyz" || return 1; done
}
stop() {
    local server
    for server in "${servers[@]}"; do
        kill -- -$server 2> /dev/null || true
        while kill -0 -- -$server 2> /dev/null; do sleep 0.05; done
    done
    servers=()
}
at_end() { :; }
# Other background processes would keep the output open, and the ports that the next document needs.
trap 'stop; at_end > /dev/null; kill $(jobs -p) 2> /dev/null || true; wait' EXIT
"#;

/// Runs blocks as one session of `bash`, after the commands in `first` and with only these variables. At the end, stops
/// background processes and calls the function `at_end`.
///
/// # Errors
/// Fails if a command fails or prints other output than the document shows.
pub(super) fn run(here: &Path, first: &str, variables: &[(&str, &str)], blocks: &[&Block]) -> Result<()> {
    let mut script = format!("exec 2>&1\n{SERVERS}\n{first}\n");
    for block in blocks {
        script += &format!("echo; echo '{MARK}{}'\n{}", block.line, commands(block)?);
    }
    let mut command = Command::new("timeout");
    command.args([SESSION_MAX, "bash", "-e", "-c", &script]).current_dir(here).env_clear();
    let Output { status, stdout, .. } = ended(command.envs(variables.iter().copied()))?;
    let printed = String::from_utf8_lossy(&stdout);
    ensure!(status.success(), "{status}:\n{printed}");
    for part in printed.split(MARK).skip(1) {
        let (line, part) = part.split_once('\n').context("a mark has no line end")?;
        let block = blocks.iter().find(|block| block.line.to_string() == line).context("a mark names no block")?;
        let Some(stated) = &block.shown else { continue };
        let stated = match clauses(block).find(|(name, _)| *name == "varies") {
            Some((_, lines)) => shown::sample(stated, lines.parse().context("`varies` needs a number of lines")?),
            None => stated.clone(),
        };
        ensure!(
            shown::is_shown(&stated, part),
            "unexpected output of the block at line {line}:\n{part}\nexpected:\n{stated}"
        );
    }
    Ok(())
}

/// The instructions of a block, each as its name and its argument.
fn clauses(block: &Block) -> impl Iterator<Item = (&str, &str)> {
    let clauses = block.how.split("; ").filter(|clause| !clause.is_empty());
    clauses.map(|clause| clause.split_once(' ').unwrap_or((clause, "")))
}

/// Returns the text as one word of the shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Translates a block and its instructions into commands.
fn commands(block: &Block) -> Result<String> {
    let mut text = match block.file() {
        Some(name) => format!("printf %s {} > {name}\n", quoted(&block.text)),
        None => block.text.replace(BUILT, "codeq"),
    };
    let mut before = String::new();
    for clause in clauses(block) {
        match clause {
            ("with", command) => before += &format!("serve {}\n", quoted(command)),
            ("stopped", "") => before += "stop\n",
            ("empty", path) => before += &format!("rm -rf {path}/*\n"),
            ("ready", addresses) => {
                let all: Vec<String> = addresses.split(' ').map(|address| format!("http://{address}")).collect();
                before += &format!("until are_ready {}; do sleep 0.1; done\n", all.join(" "));
            }
            ("env", variable) => text = format!("(\nexport {variable}\n{text})\n"),
            ("server", "") => text = format!("serve {}\n", quoted(&text)),
            ("background", "") => text = format!("start {}\n", quoted(&text)),
            ("printed", "") => {
                text = text.lines().map(|line| format!("printed {}\n", quoted(&shown::pattern(line)))).collect();
            }
            ("status", expected) => {
                text = format!(
                    "status=0\n{{\n{text}}} || status=$?\n\
                     [ $status = {expected} ] || {{ echo \"exit status $status, expected {expected}\"; exit 1; }}\n"
                );
            }
            ("docker", "") | ("varies", _) => {}
            (name, _) => bail!("line {}: unknown instruction {name:?}", block.line),
        }
    }
    Ok(before + &text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::programs::Folder;

    /// Runs blocks, each given as its language, instructions, text and expected output.
    fn session(name: &str, blocks: &[(&str, &str, &str, Option<&str>)]) -> Result<()> {
        let folder = Folder::below(&std::env::temp_dir(), name)?;
        let block = |(line, (language, how, text, shown)): (usize, &(&str, &str, &str, Option<&str>))| Block {
            line,
            language: (*language).into(),
            how: (*how).into(),
            text: format!("{text}\n"),
            shown: shown.map(Into::into),
        };
        let blocks: Vec<Block> = blocks.iter().enumerate().map(block).collect();
        run(&folder.0, "", &[("PATH", "/usr/bin:/bin")], &blocks.iter().collect::<Vec<_>>())
    }

    /// Goal: a file is saved as it is written, and the output of a background block can be awaited.
    #[test]
    fn files_and_other_terminals_work_as_for_a_reader() {
        let blocks = [
            ("sh file=greet.sh", "", "echo 'hello ($USER)' \"$1\"", None),
            ("sh", "", "sh greet.sh Ada", Some("hello ($USER) Ada")),
            ("sh", "background", "sh greet.sh Bob", None),
            ("text", "printed", "hello ($USER) B…", None),
        ];
        session("reader", &blocks).expect("each block does what the document says");
    }

    /// Goal: a block that should fail is refused if it succeeds, or fails with another status.
    #[test]
    fn the_exit_status_must_be_the_stated_one() {
        assert!(session("status", &[("sh", "status 1", "false", None)]).is_ok());
        assert!(session("status", &[("sh", "status 1", "true", None)]).is_err());
        assert!(session("status", &[("sh", "status 2", "false", None)]).is_err());
        assert!(session("status", &[("sh", "", "false", None)]).is_err());
    }
}
