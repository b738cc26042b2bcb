//! Generates `docs/reference/limits.md` from `limits.md.in`. The test fails if the page is out of date, and
//! `cargo xtask reference` regenerates it.
//!
//! ```text
//! {{setting limits.maxBodyBytes}}          the default of a setting, and its name
//! {{bytes queue/types/logs LOG_BYTES_MAX}} a constant of crates/queue/src/types/logs.rs: as count, bytes, ms or s
//! {{count queue/types/batch_limits depth}} in lower case, a field of the constant DEFAULT of that file
//! ```
//!
//! Most limits are private to their modules, so their values come from the source text. An expression that this module
//! does not understand is an error.

use anyhow::{Context, Result, bail, ensure};

use crate::repository::root;

const PAGE: &str = "docs/reference/limits.md";

/// Units with their sizes, the smallest first.
const BYTES: &[(&str, u64)] = &[("bytes", 1), ("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30)];
const TIMES: &[(&str, u64)] = &[("ms", 1), ("s", 1_000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// The constructors of durations, each with its unit in milliseconds.
const DURATIONS: [(&str, u64); 3] = [("Millis(", 1), ("Duration::from_millis(", 1), ("Duration::from_secs(", 1_000)];

/// Goal: the page has the values of the code.
#[test]
fn the_page_of_limits_is_what_the_code_says() -> Result<()> {
    let mut parts = include_str!("limits.md.in").split("{{");
    let mut page = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (placeholder, text) = part.split_once("}}").context("a placeholder of limits.md.in has no end")?;
        page += &value(placeholder).with_context(|| format!("correct `{placeholder}` in limits.md.in"))?;
        page += text;
    }
    if std::env::var("UPDATE_GOLDENFILES").is_ok_and(|value| value == "1") {
        std::fs::write(root().join(PAGE), &page)?;
    }
    ensure!(read(PAGE)? == page, "{PAGE} is out of date; run `cargo xtask reference`");
    Ok(())
}

/// Goal: constants have the values that Rust gives them, and no other expression has a value.
#[test]
fn constants_are_evaluated_or_refused() {
    let source = "const A: u64 = 1 + 1 << 10; const B: Millis = Millis(2 * A + 1_000); const C: u64 = 2 * (A + 1);
        const D: u64 = A / 2; const E: u8 = 1; const E: u8 = 2;
        struct S { wait: Duration, } const DEFAULT: S = S { long_wait: 1, wait: Duration::from_secs(3), };";
    let values = ["A", "B", "wait", "C", "D", "E", "F"].map(|name| evaluate(name, source).ok());
    assert_eq!(values, [Some(2_048), Some(5_096), Some(3_000), None, None, None, None]);
}

fn read(path: &str) -> Result<String> {
    std::fs::read_to_string(root().join(path)).with_context(|| format!("cannot read {path}"))
}

/// Returns the text that replaces a placeholder.
fn value(placeholder: &str) -> Result<String> {
    let (kind, module, name) = match placeholder.split(' ').collect::<Vec<_>>()[..] {
        ["setting", name] => return setting(name),
        [kind, module, name] => (kind, module, name),
        _ => bail!("expected `setting NAME` or `KIND MODULE NAME`"),
    };
    let number = evaluate(name, &read(&format!("crates/{}.rs", module.replacen('/', "/src/", 1)))?)?;
    Ok(match kind {
        "count" => grouped(number),
        "bytes" => with_unit(number, BYTES),
        "ms" => with_unit(number, TIMES),
        "s" => with_unit(number * 1_000, TIMES),
        _ => bail!("unknown kind {kind}"),
    })
}

/// Reads a default from the page of settings, which another test compares with the code.
fn setting(name: &str) -> Result<String> {
    let page = read("docs/reference/settings.md")?;
    let row = page.lines().find(|line| line.starts_with(&format!("| `{name}` |"))).context("no such setting")?;
    let default = row.split(" | ").nth(3).context("the setting has no default")?.trim_matches('`');
    let (number, unit) = default.split_at(default.find(char::is_alphabetic).unwrap_or(default.len()));
    let shown = format!("{} {}", grouped(number.parse()?), if unit == "m" { "min" } else { unit });
    Ok(format!("{} (`{name}`)", shown.trim_end()))
}

/// Evaluates shifts, sums and products of numbers and of the constants in `source`. Durations are in milliseconds.
fn evaluate(expression: &str, source: &str) -> Result<u64> {
    let expression = expression.trim().trim_end_matches(" as u64");
    for (constructor, unit) in DURATIONS {
        if let Some(inner) = expression.strip_prefix(constructor).and_then(|rest| rest.strip_suffix(')')) {
            return Ok(evaluate(inner, source)? * unit);
        }
    }
    // The weakest operator comes first.
    for operator in ["<<", "+", "*"] {
        let Some((left, right)) = expression.rsplit_once(operator) else { continue };
        let (left, right) = (evaluate(left, source)?, evaluate(right, source)?);
        return Ok(match operator {
            "<<" => left << right,
            "+" => left + right,
            _ => left * right,
        });
    }
    if let Ok(number) = expression.replace('_', "").parse() {
        return Ok(number);
    }
    let defined = definition(expression, source);
    evaluate(defined.with_context(|| format!("the file does not define `{expression}` exactly once"))?, source)
}

/// Returns the expression of a constant, or of a field of the constant `DEFAULT`.
fn definition<'a>(name: &str, source: &'a str) -> Option<&'a str> {
    if name.starts_with(char::is_lowercase) {
        return definition("DEFAULT", source)?.split_once(&format!(" {name}: "))?.1.split(',').next();
    }
    let [_, rest] = source.split(&format!("const {name}: ")).collect::<Vec<_>>()[..] else { return None };
    rest.split_once('=')?.1.split(';').next()
}

/// Writes a number in the largest unit that divides it.
fn with_unit(number: u64, units: &[(&str, u64)]) -> String {
    let (unit, size) = units.iter().rfind(|(_, size)| number.is_multiple_of(*size)).expect("the first unit is 1");
    format!("{} {unit}", grouped(number / size))
}

fn grouped(number: u64) -> String {
    if number < 1_000 { number.to_string() } else { format!("{},{:03}", grouped(number / 1_000), number % 1_000) }
}
