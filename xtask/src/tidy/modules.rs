//! The rule about modules: the modules of a crate must not import each other in cycles.
//!
//! A cycle is a strongly connected component of the imports outside tests. A parent and its child are two modules. A
//! name that the crate's root re-exports counts as an import of the module that it comes from.

use std::collections::{BTreeMap, BTreeSet};

use crate::repository::Repository;
use crate::rust::{Name, is_test_file};
use crate::tidy::rule::{Rule, Violation};

pub(crate) const RULES: &[Rule] = &[Rule {
    name: "cycles",
    instead: "move the shared code into a third module, or pass it as a value or a function. KNOWN_CYCLES \
              (xtask/src/tidy/modules.rs) lists exactly the cycles that remain, each with its reason",
    check: |repository| compare(repository, KNOWN_CYCLES),
}];

/// A cycle that remains on purpose.
struct KnownCycle {
    /// The crate's folder.
    within: &'static str,
    /// All of its modules.
    modules: &'static [&'static str],
    because: &'static str,
}

const KNOWN_CYCLES: &[KnownCycle] = &[KnownCycle {
    within: "tools/sim",
    modules: &["clients::state", "process", "request", "world"],
    because: "an event is a function of the world, and clients, processes and requests store the events that they \
                  await",
}];

/// A module's path in its crate. The root module is empty. It declares and re-exports, so it is not part of a cycle.
type Module = Vec<String>;

/// The modules of a crate, each with the names that it uses.
type Modules<'a> = BTreeMap<Module, Vec<&'a Name>>;

/// Reports the cycles that are not in `known`, and those in `known` that do not exist.
fn compare(repository: &Repository, known: &[KnownCycle]) -> Vec<Violation> {
    let mut found = BTreeSet::new();
    for (folder, modules) in modules_by_crate(repository) {
        found.extend(cycles(&modules).into_iter().map(|cycle| (folder, cycle)));
    }
    let mut violations = Vec::new();
    for KnownCycle { within, modules, because } in known {
        if !found.remove(&(*within, modules.iter().map(ToString::to_string).collect())) {
            let what = format!("these are listed as a cycle ({because}), but are none: {}", modules.join(", "));
            violations.push(Violation::new(*within, what));
        }
    }
    for (folder, cycle) in found {
        let what = format!("these import each other: {}", Vec::from_iter(cycle).join(", "));
        violations.push(Violation::new(folder, what));
    }
    violations
}

fn modules_by_crate(repository: &Repository) -> BTreeMap<&str, Modules<'_>> {
    let mut crates: BTreeMap<&str, Modules<'_>> = BTreeMap::new();
    for (path, source) in repository.sources().filter(|(path, _)| !is_test_file(path)) {
        let Some((folder, file)) = path.split_once("/src/") else { continue };
        let mut module: Module = file.trim_end_matches(".rs").split('/').map(str::to_owned).collect();
        module.pop_if(|last| last == "mod" || matches!(file, "lib.rs" | "main.rs"));
        let names = source.names.iter().filter(|name| !name.in_test);
        crates.entry(folder).or_default().entry(module).or_default().extend(names);
    }
    crates
}

/// Returns each largest set of modules that all reach each other.
fn cycles(modules: &Modules<'_>) -> BTreeSet<BTreeSet<String>> {
    let mut imports: BTreeMap<&Module, BTreeSet<&Module>> = BTreeMap::new();
    for (module, names) in modules {
        imports.insert(module, names.iter().filter_map(|name| resolve(modules, module, &name.parts)).collect());
    }
    let reached: BTreeMap<&Module, BTreeSet<&Module>> =
        modules.keys().map(|module| (module, reached_from(&imports, module))).collect();
    let component = |module: &Module| -> BTreeSet<String> {
        let mutual = reached[module].iter().filter(|other| reached[**other].contains(module));
        mutual.map(|other| other.join("::")).collect()
    };
    modules.keys().map(component).filter(|component| component.len() > 1).collect()
}

/// Returns the modules that `start` imports, directly or indirectly.
fn reached_from<'a>(imports: &BTreeMap<&'a Module, BTreeSet<&'a Module>>, start: &'a Module) -> BTreeSet<&'a Module> {
    let mut reached = BTreeSet::new();
    let mut open = vec![start];
    while let Some(module) = open.pop() {
        open.extend(imports[module].iter().filter(|imported| reached.insert(**imported)));
    }
    reached
}

/// Returns the module of this crate that a name refers to, or `None` for items of the root module and other crates.
fn resolve<'a>(modules: &'a Modules<'_>, from: &[String], parts: &[String]) -> Option<&'a Module> {
    let (module, rest) = follow(modules, from, parts)?;
    if !module.is_empty() {
        return Some(module);
    }
    let item = rest.first()?;
    let re_exports = modules[module].iter().filter(|name| name.parts.last() == Some(item));
    let origins = re_exports.filter_map(|name| follow(modules, &[], &name.parts));
    origins.map(|(origin, _)| origin).find(|origin| !origin.is_empty())
}

/// Follows a name through the modules of this crate. Returns the last module and the rest of the name.
fn follow<'a, 'b>(
    modules: &'a Modules<'_>,
    from: &[String],
    parts: &'b [String],
) -> Option<(&'a Module, &'b [String])> {
    if parts.len() == 1 {
        // `pub(super)`, or a local name.
        return None;
    }
    let ups = parts.iter().take_while(|part| *part == "super").count();
    let (mut found, mut rest) = match parts.first()?.as_str() {
        "crate" => (Module::new(), &parts[1..]),
        "super" => (from[..from.len().checked_sub(ups)?].to_vec(), &parts[ups..]),
        "self" => (from.to_vec(), &parts[1..]),
        child => ([from, &[child.to_owned()]].concat(), &parts[1..]),
    };
    while let [part, after @ ..] = rest {
        found.push(part.clone());
        if !modules.contains_key(&found) {
            found.pop();
            break;
        }
        rest = after;
    }
    modules.get_key_value(&found).map(|(module, _)| (module, rest))
}

#[cfg(test)]
mod tests {
    use super::{KnownCycle, compare};
    use crate::tidy::planted::planted;

    fn check(files: &[(&str, &str)], known: &[KnownCycle], expected: &[&str]) {
        let found: Vec<String> = compare(&planted(files), known).iter().map(ToString::to_string).collect();
        assert_eq!(found, expected);
    }

    /// Two cycles. The module `c` lies between them and belongs to neither.
    const TWO_CYCLES: &[(&str, &str)] = &[
        ("tools/x/src/lib.rs", "mod a; mod b; mod c; pub use a::A;"),
        ("tools/x/src/a.rs", "use crate::b::{B, c}; use super::c;"),
        ("tools/x/src/b/mod.rs", "mod inner; pub(super) fn f(c: u8) { inner::f(c) }"),
        ("tools/x/src/b/inner.rs", "fn f() { crate::a::f() }"),
        ("tools/x/src/c.rs", "use crate::d::D;"),
        ("tools/x/src/d.rs", "use crate::e::E;"),
        ("tools/x/src/e.rs", "use crate::d::D;"),
    ];

    #[test]
    fn each_cycle_is_found_by_itself() {
        let expected = ["tools/x: these import each other: a, b, b::inner", "tools/x: these import each other: d, e"];
        check(TWO_CYCLES, &[], &expected);
    }

    #[test]
    fn a_listed_cycle_must_match_exactly() {
        let known = [
            KnownCycle { within: "tools/x", modules: &["e", "d"], because: "one format" },
            KnownCycle { within: "tools/x", modules: &["a", "b"], because: "one type" },
        ];
        let expected = [
            "tools/x: these are listed as a cycle (one type), but are none: a, b",
            "tools/x: these import each other: a, b, b::inner",
        ];
        check(TWO_CYCLES, &known, &expected);
    }

    #[test]
    fn the_root_does_not_hide_a_cycle() {
        let files = [
            ("xtask/src/main.rs", "mod a; mod b; pub use a::{A, Other};"),
            ("xtask/src/a.rs", "use crate::b::B;"),
            ("xtask/src/b.rs", "use crate::A;"),
        ];
        check(&files, &[], &["xtask: these import each other: a, b"]);
    }

    #[test]
    fn tests_and_other_crates_form_no_cycle() {
        let files = [
            ("crates/x/src/a.rs", "use crate::b::B;"),
            ("crates/x/src/b.rs", "use std::a; #[cfg(test)] mod tests { use crate::a::A; }"),
        ];
        check(&files, &[], &[]);
    }

    #[test]
    fn the_rule_reports_a_new_cycle() {
        let found = crate::tidy::planted::found("cycles", &planted(TWO_CYCLES));
        assert!(found.iter().any(|line| line == "tools/x: these import each other: d, e"), "{found:?}");
    }
}
