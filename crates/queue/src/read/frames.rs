//! Finds where an error arose, in a stack trace of Python, Node.js, Java, Go or Rust.
//!
//! A frame has neither a directory nor, if it names a function, a line number, because deployments change these.

use std::fmt;

/// Directories that contain dependencies.
const LIBRARY_DIRECTORIES: [&str; 6] = ["site-packages", "dist-packages", "node_modules", "vendor", ".cargo", "rustc"];

/// Parts of the paths of runtimes, and of dependencies with a version.
const LIBRARY_PATHS: [&str; 7] =
    ["/lib/python", "/lib64/python", "\\Lib\\", "<frozen ", "node:", "/pkg/mod/", "/registry/src/"];

/// Java's frames have no path, so only the packages of the runtime and of common libraries can be recognised.
const JAVA_LIBRARIES: &str = "java. javax. jakarta. jdk. sun. com.sun. kotlin. kotlinx. scala. codeq. \
    org.springframework. org.apache. org.hibernate. org.postgresql. com.mysql. com.zaxxer. com.fasterxml. \
    tools.jackson. com.google. io.grpc. io.netty. okhttp3. feign. reactor. software.amazon.";

/// The path of Go's standard library depends on the machine that has built the program.
const GO_LIBRARIES: &str = "runtime panic codeq internal bufio bytes context crypto database encoding fmt io maps \
    math net os reflect regexp slices sort strconv strings sync text time";

/// A place in a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Frame<'a> {
    pub(super) file: &'a str,
    /// May be empty.
    pub(super) function: &'a str,
    /// The line's source text in Python, its number if there is no function, and otherwise empty.
    pub(super) line: &'a str,
    is_library: bool,
}

impl<'a> Frame<'a> {
    fn new(path: &'a str, function: &'a str, line: &'a str) -> Frame<'a> {
        let is_library = path.split(['/', '\\']).any(|name| LIBRARY_DIRECTORIES.contains(&name))
            || LIBRARY_PATHS.iter().any(|part| path.contains(part));
        Frame { file: path.rsplit(['/', '\\']).next().unwrap_or(path), function, line, is_library }
    }
}

impl fmt::Display for Frame<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Frame { file, function, line, .. } = self;
        if function.is_empty() { write!(f, "{file}:{line}") } else { write!(f, "{function} ({file})") }
    }
}

/// Returns the application's innermost frame of an exception, and then of each of its causes. If the stack has no frame
/// of the application, which can itself be installed like a library, all frames count.
pub(super) fn innermost(stack: &str) -> Vec<Frame<'_>> {
    let own = innermost_of(stack, |frame| !frame.is_library);
    if own.is_empty() { innermost_of(stack, |_| true) } else { own }
}

fn innermost_of<'a>(stack: &'a str, counts: impl Fn(&Frame<'a>) -> bool) -> Vec<Frame<'a>> {
    let (mut found, mut exception_has_frame) = (Vec::<Frame<'a>>::new(), false);
    // The lines of Python's exception groups begin with a bar.
    let mut lines = stack.lines().map(|line| line.trim_start().strip_prefix("| ").unwrap_or(line)).peekable();
    while let Some(line) = lines.next() {
        let (line, next) = (line.trim(), lines.peek().copied().unwrap_or_default());
        if begins_exception(line) {
            exception_has_frame = false;
        } else if let Some(frame) = python(line, next).filter(&counts) {
            // Python prints both frames and causes in the opposite order.
            if exception_has_frame {
                found[0] = frame;
            } else {
                found.insert(0, frame);
            }
            exception_has_frame = true;
        } else if !exception_has_frame {
            let frame = node_or_rust(line).or_else(|| java(line)).or_else(|| go(line, next)).filter(&counts);
            exception_has_frame = frame.is_some();
            found.extend(frame);
        }
    }
    // The number of equal members of an exception group does not matter.
    found.dedup();
    found
}

fn begins_exception(line: &str) -> bool {
    line.ends_with("Traceback (most recent call last):")
        || ["Caused by: ", "[cause]: ", "[errors]["].iter().any(|label| line.starts_with(label))
}

/// Reads `File "/app/shop.py", line 7, in charge`. The next line can have the source.
fn python<'a>(line: &'a str, next: &'a str) -> Option<Frame<'a>> {
    let (path, rest) = line.strip_prefix("File \"")?.split_once("\", line ")?;
    Some(match rest.split_once(", in ") {
        Some((_, function)) => Frame::new(path, function, next.strip_prefix("    ").unwrap_or_default().trim()),
        None => Frame::new(path, "", rest),
    })
}

/// Reads `at charge (/app/shop.js:3:9)`, `at src/shop.rs:3:9` or `panicked at src/shop.rs:3:9:`.
fn node_or_rust(line: &str) -> Option<Frame<'_>> {
    let rest = line.strip_prefix("at ").or_else(|| Some(line.split_once("panicked at ")?.1))?;
    let rest = rest.trim_start_matches("async ").trim_end_matches([')', ':', ' ', '{']);
    let (function, place) = rest.split_once(" (").unwrap_or(("", rest));
    let (path, number) = split_number(split_number(place)?.0)?;
    let is_anonymous = function.is_empty() || function.ends_with("<anonymous>");
    Some(if is_anonymous { Frame::new(path, "", number) } else { Frame::new(path, function, "") })
}

/// Reads `at module/shop.Orders.charge(Orders.java:5)`.
fn java(line: &str) -> Option<Frame<'_>> {
    let (name, place) = line.strip_prefix("at ")?.split_once('(').filter(|(name, _)| !name.contains(' '))?;
    let function = name.rsplit('/').next()?;
    let is_generated = name.contains("$$");
    let is_library = is_generated || JAVA_LIBRARIES.split(' ').any(|package| function.starts_with(package));
    Some(Frame { file: place.split([':', ')']).next()?, function, line: "", is_library })
}

/// Reads `main.charge(0xc000012345)` above `/app/shop.go:12 +0x1d`.
fn go<'a>(line: &'a str, next: &'a str) -> Option<Frame<'a>> {
    let (path, _) = split_number(next.strip_prefix('\t')?.split(" +0x").next()?)?;
    let function = line.strip_suffix(')').and_then(|call| call.rsplit_once('(')).map_or(line, |(name, _)| name);
    let (frame, root) = (Frame::new(path, function, ""), function.split(['/', '.']).next()?);
    let is_library = frame.is_library || path.contains("@v") || GO_LIBRARIES.split(' ').any(|name| name == root);
    (path.ends_with(".go") && !line.starts_with("created by ")).then_some(Frame { is_library, ..frame })
}

/// Splits a text that ends with a colon and a number.
fn split_number(text: &str) -> Option<(&str, &str)> {
    text.rsplit_once(':').filter(|(_, number)| number.parse::<u32>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(stack: &[&str], expected: &str) {
        let found: Vec<String> = innermost(&stack.join("\n")).iter().map(ToString::to_string).collect();
        assert_eq!(found.join(", "), expected);
    }

    #[test]
    fn python_has_it_last() {
        let begin = "Traceback (most recent call last):";
        let sdk = "  File \"/venv/site-packages/codeq/function.py\", line 9, in call";
        let run = "  File \"/app/job.py\", line 3, in run";
        let charge = "  File \"C:\\app\\shop.py\", line 7, in charge";
        let json = "  File \"/usr/lib/python3.12/json/decoder.py\", line 337, in decode";
        check(&[begin, sdk, run, "    charge()", charge, json, "JSONDecodeError: no"], "charge (shop.py)");
        check(&[begin, run, charge, "KeyError: 1", "", begin, sdk, run, "Fail: no"], "run (job.py), charge (shop.py)");
        check(&[begin, sdk, json], "decode (decoder.py)");
        let member = format!("    | {begin}\n    | {charge}\n    | KeyError: 1");
        check(&[&member, &member], "charge (shop.py)");
    }

    #[test]
    fn node_has_it_first() {
        let foreign = [
            "SyntaxError: no",
            "    at JSON.parse (<anonymous>)",
            "    at parse (node:internal/deps/undici:5:1)",
            "    at get (/app/node_modules/got/index.js:1:2)",
        ];
        let (ship, anonymous) = ("    at async ship (file:///app/ship.mjs:3:9) {", "    at /app/(shop)/job.js:8:1");
        check(&[&foreign.join("\n"), ship, anonymous], "ship (ship.mjs)");
        check(&["Error: no", anonymous, "[cause]: TypeError: no", ship], "job.js:8, ship (ship.mjs)");
    }

    #[test]
    fn java_is_read_by_packages() {
        let stack = [
            "java.lang.IllegalStateException: no",
            "\tat java.base/java.util.Optional.orElseThrow(Optional.java:403)",
            "\tat org.springframework.util.Assert.state(Assert.java:76)",
            "\tat shop.Orders$$SpringCGLIB$$0.pay(<generated>)",
            "\tat app//shop.Job.run(Job.java:5)",
            "Caused by: java.io.IOException: closed",
            "\tat shop.Bank.send(Bank.java:9)",
            "\t... 3 more",
        ];
        check(&stack, "shop.Job.run (Job.java), shop.Bank.send (Bank.java)");
    }

    #[test]
    fn go_has_it_below_the_recovery() {
        let stack = [
            "panic: no\n\ngoroutine 7 [running]:",
            "runtime/debug.Stack()\n\t/usr/local/go/src/runtime/debug/stack.go:26 +0x5e",
            "codeq.guard.func1()\n\t/src/sdks/go/hooks.go:101 +0x45",
            "panic({0x6d1e40?, 0x9a3b10?})\n\t/usr/local/go/src/runtime/panic.go:792 +0x132",
            "example.org/money.Must(...)\n\texample.org/money@v1.2.0/money.go:8",
            "main.(*Shop).charge(0xc000012345, {0x1, 0x2})\n\t/app/shop.go:12 +0x1d",
        ];
        check(&stack, "main.(*Shop).charge (shop.go)");
        check(&["no card", "main.(*Shop).charge", "\t/app/shop.go:12"], "main.(*Shop).charge (shop.go)");
    }

    #[test]
    fn rust_has_only_a_line() {
        check(&["bad order", "    at src/shop.rs:12:5", "", "Caused by:", "    0: invalid digit"], "shop.rs:12");
        check(&["thread 'main' panicked at src/main.rs:2:5:", "no card"], "main.rs:2");
    }

    #[test]
    fn other_text_has_no_frame() {
        check(&["", "at the beginning (of it)", "at :", "File \"", "\té:1", "... 5120 bytes are missing ..."], "");
    }
}
