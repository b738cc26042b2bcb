//! The rule about the advisories that deny.toml ignores: each has a full reason and a date for its review.
//!
//! `cargo xtask audit` compares that date with the present one, so that no date fails a commit.

use crate::audit::exceptions;
use crate::repository::Repository;
use crate::tidy::rule::{Rule, Violation};

pub(crate) const RULES: &[Rule] = &[Rule {
    name: "exceptions",
    instead: "state in the reason, in this order: why the advisory does not apply, `Kept true by:`, `Owner:`, \
              `Review by: YYYY-MM-DD`, `Exit:`",
    check: incomplete_reasons,
}];

fn incomplete_reasons(repository: &Repository) -> Vec<Violation> {
    let errors = match exceptions(repository.text("deny.toml").unwrap_or_default()) {
        Ok(exceptions) => exceptions.iter().filter_map(|exception| exception.review_date().err()).collect(),
        Err(error) => vec![error],
    };
    errors.iter().map(|error| Violation::new("deny.toml", format!("{error:#}"))).collect()
}

#[cfg(test)]
mod tests {
    use crate::tidy::planted::{check, planted};

    #[test]
    fn an_exception_without_its_parts_is_found() {
        let with = |reason: &str| {
            let ignore = format!("ignore = [{{ id = \"RUSTSEC-1\", reason = \"{reason}\" }}]");
            planted(&[("deny.toml", &format!("[advisories]\n{ignore}"))])
        };
        let whole =
            |day: &str| with(&format!("It is fine. Kept true by: a rule. Owner: us. Review by: {day}. Exit: soon."));
        check("exceptions", &whole("2020-11-21"), &[]);
        check("exceptions", &whole("soon"), &["deny.toml: RUSTSEC-1: `soon` is not a valid date"]);
        check("exceptions", &with("It is fine."), &["deny.toml: RUSTSEC-1: its reason has no `Kept true by:`"]);
    }
}
