//! Finds the line of an error that says what failed. Many workers report a whole stack trace as their message.

use std::borrow::Cow;

use base::colour::plain;

/// Returns one line for a list, without colour codes: the type, unless the message repeats it, and the [`headline`] of
/// the message.
pub fn summary<'a>(kind: &str, message: &'a str) -> Cow<'a, str> {
    match plain(message) {
        Cow::Borrowed(message) => summary_of_plain(&plain(kind), message),
        Cow::Owned(message) => summary_of_plain(&plain(kind), &message).into_owned().into(),
    }
}

fn summary_of_plain<'a>(kind: &str, message: &'a str) -> Cow<'a, str> {
    let line = headline(message).trim().lines().next().unwrap_or_default();
    // Python names a class without its module.
    let short_kind = kind.rsplit('.').next().unwrap_or_default();
    match line {
        _ if line.contains(kind) => line.into(),
        _ if line.split_once(": ").is_some_and(|(first, _)| first == short_kind) => line.into(),
        "" => kind.to_owned().into(),
        _ => format!("{kind}: {line}").into(),
    }
}

/// Returns the line that names the exception if `message` is a trace of Python, Node.js, Java or Go, or else the whole
/// message. Released fingerprints depend on the result.
pub(crate) fn headline(message: &str) -> &str {
    if !message.contains('\n') {
        return message;
    }
    let lines: Vec<&str> = message.lines().collect();
    python(&lines).or_else(|| go(&lines)).or_else(|| node_or_java(&lines)).map_or(message, str::trim)
}

/// Python names the exception below its last frame. The lines of an exception group begin with a bar, and its last
/// member counts, because the group itself only counts its members.
fn python<'a>(lines: &[&'a str]) -> Option<&'a str> {
    let unboxed = || lines.iter().map(|line| line.trim_start().strip_prefix("| ").unwrap_or(line));
    let is_frame = |line: &str| line.starts_with("  File \"") && line.contains("\", line ");
    let frame = unboxed().rposition(is_frame)?;
    unboxed().skip(frame).find(|line| is_unindented(line))
}

/// Go names the panic above the stack of its goroutine.
fn go<'a>(lines: &[&'a str]) -> Option<&'a str> {
    let stack = lines.iter().position(|line| line.starts_with("goroutine ") && line.ends_with("]:"))?;
    let is_panic = |line: &&str| is_unindented(line) && (line.contains("panic: ") || line.contains("fatal error: "));
    lines[..stack].iter().copied().rfind(is_panic)
}

/// Node.js and Java name the exception above its first frame. Its message can have several lines.
fn node_or_java<'a>(lines: &[&'a str]) -> Option<&'a str> {
    let frame = lines.iter().position(|line| line.starts_with("    at ") || line.starts_with("\tat "))?;
    let above = || lines[..frame].iter().copied().filter(|line| is_unindented(line));
    let is_class = |word: &str| word.ends_with("Error") || word.ends_with("Exception");
    above().rfind(|line| line.split([' ', ':']).any(is_class)).or_else(|| above().next_back())
}

fn is_unindented(line: &str) -> bool {
    line.starts_with(|first: char| !first.is_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(trace: &[&str], line: usize) {
        assert_eq!(headline(&trace.join("\n")), trace[line].trim_start_matches("    | "));
    }

    #[test]
    fn python_names_the_exception_last() {
        let (begin, frame) = ("Traceback (most recent call last):", "  File \"/app/job.py\", line 7, in <module>");
        check(&[begin, frame, "    card['last4']", "    ~~~~^^^^^^^^^", "KeyError: 'last4'", ""], 4);
        check(&["the end of a cut line", frame, "ValueError: two", "lines"], 2);
        let chain = "The above exception was the direct cause of the following exception:";
        check(&[begin, frame, "KeyError: 1", "", chain, "", begin, frame, "shop.Declined: no"], 8);
        let group = "  | ExceptionGroup: all failed (1 sub-exception)";
        let (boxed, inner) = (format!("  | {frame}"), format!("    | {frame}"));
        check(&["  + Exception Group Traceback", &boxed, group, "  +-+--- 1 ---", &inner, "    | KeyError: 1"], 5);
    }

    #[test]
    fn node_and_java_name_it_above_the_frames() {
        let frame = "    at run (/app/job.js:3:9)";
        check(
            &["/app/job.js:3", "  throw new TypeError(x);", "  ^", "", "TypeError: no card", frame, "Node.js v22"],
            4,
        );
        check(&["AssertionError [ERR_ASSERTION]: Expected equal values:", "", "1 !== 2", "", frame], 0);
        check(&["starting", "Declined: no funds", frame], 1);
        let (first, frame) = ("Exception in thread \"main\" java.io.IOException: closed", "\tat Job.main(Job.java:5)");
        check(&["starting", first, frame, "Caused by: java.net.SocketException: reset", frame], 1);
    }

    #[test]
    fn go_names_it_above_the_goroutines() {
        let (stack, signal) = ("goroutine 1 [running]:", "[signal SIGSEGV: segmentation violation]");
        check(&["starting", "panic: runtime error: invalid memory address", signal, "", stack, "main.main()"], 1);
        check(&["exit status 2: panic: first [recovered]", "\tpanic: second", "", stack], 0);
        check(&["fatal error: concurrent map writes", "", stack], 0);
    }

    #[test]
    fn other_text_is_its_own_headline() {
        for text in ["", "timeout", "two\nlines", "\n\tat the beginning", "  File \"x\", line 1\n    cut"] {
            assert_eq!(headline(text), text);
        }
    }

    #[test]
    fn a_summary_has_one_line_and_names_the_type_once() {
        assert_eq!(summary("", "\ntwo\nlines"), "two");
        assert_eq!(summary("KeyError", "KeyError: 'x'"), "KeyError: 'x'");
        assert_eq!(summary("*fs.PathError", "open x: no such file"), "*fs.PathError: open x: no such file");
        assert_eq!(summary("shop.Declined", "Declined: no"), "Declined: no");
        assert_eq!(summary("Timeout", ""), "Timeout");
        assert_eq!(summary("", "start\n\x1b[31mTypeError\x1b[0m: x\n\x1b[90m    at run (a.js:3:9)"), "TypeError: x");
    }
}
