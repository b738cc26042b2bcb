//! Finds values that were probably meant for a shell to expand, and that the server takes literally.

use serde_json::Value as Json;

use crate::kinds::{Kind, Value};
use crate::notice::Notice;
use crate::table::settings;
use crate::values::{Origin, Values};

/// Refuses each secret that is a placeholder, because anyone can guess it, and warns of other such values.
/// `tagged_names` has the strings of the file with the tag `!ENV`.
pub(crate) fn check(values: &Values, tagged_names: &[String], notices: &mut Vec<Notice>, problems: &mut Vec<String>) {
    for setting in settings().filter(|setting| values.is_given(setting.name)) {
        let given = values.get(setting.name);
        let Some(Value::Text(text) | Value::Secret(text)) = &given.value else { continue };
        let (place, origin) = (format!("{} ({})", setting.name, given.origin), &given.origin);
        if matches!(setting.kind, Kind::Path) {
            notices.extend(of_path(text, origin).map(|doubt| Notice::warning(format!("{place} is {text:?}: {doubt}"))));
            continue;
        }
        let mut texts = Vec::new();
        match serde_json::from_str(text) {
            Ok(json) if matches!(setting.kind, Kind::Json | Kind::SecretJson) => collect("token", &json, &mut texts),
            _ => texts.extend(text.lines().map(|line| (true, line.trim().to_owned()))),
        }
        for (is_credential, text) in texts {
            let bare = unquoted(&text).unwrap_or(&text);
            let variable = variable_in(bare).filter(|(reference, _)| *reference == bare);
            let is_tagged = matches!(origin, Origin::File(..)) && tagged_names.contains(&text);
            if is_credential && setting.kind.is_secret() && (is_tagged || variable.is_some() || is_placeholder(bare)) {
                // The text can be a real secret, so the message does not show it.
                let advice = spelling("NAME", origin);
                problems.push(format!("{place} has a variable or a template in place of a secret; {advice}"));
            } else if let Some((_, name)) = variable {
                let advice = spelling(name, origin);
                notices.push(Notice::warning(format!(
                    "{place} has the text {text}, not the value of that variable; {advice}"
                )));
            }
        }
    }
}

/// Collects the strings in the member `name`, each with whether it is a credential.
fn collect(name: &str, json: &Json, texts: &mut Vec<(bool, String)>) {
    match json {
        Json::String(text) => {
            texts.push((name == "token" || name.to_lowercase().contains("secret"), text.trim().into()))
        }
        Json::Array(items) => items.iter().for_each(|item| collect(name, item, texts)),
        Json::Object(members) => members.iter().for_each(|(name, member)| collect(name, member, texts)),
        _ => {}
    }
}

fn of_path(path: &str, origin: &Origin) -> Option<String> {
    if let Some(bare) = unquoted(path) {
        let other = of_path(bare, origin).map(|doubt| format!(". Also, {doubt}")).unwrap_or_default();
        Some(format!("the quotes are a part of the path; remove them{other}"))
    } else if path == "~" || path.starts_with("~/") {
        Some(format!("~ is a folder in the working directory, not the home directory; {}", spelling("HOME", origin)))
    } else {
        let (reference, name) = variable_in(path)?;
        Some(format!("{reference} is a part of the path, not a variable; {}", spelling(name, origin)))
    }
}

/// Returns the text between the quotes that an environment file can leave around a value.
fn unquoted(text: &str) -> Option<&str> {
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote))
}

/// Returns the first reference to a variable in upper case, in the syntax of a shell, of Kubernetes or of Windows, with
/// the name in it.
fn variable_in(text: &str) -> Option<(&str, &str)> {
    text.match_indices(['$', '%']).find_map(|(start, _)| {
        [("${", "}"), ("$(", ")"), ("$", ""), ("%", "%")].into_iter().find_map(|(open, close)| {
            let rest = text[start..].strip_prefix(open)?;
            let is_of_name = |one: char| one.is_ascii_uppercase() || one.is_ascii_digit() || one == '_';
            let (name, after) = rest.split_at(rest.find(|one| !is_of_name(one)).unwrap_or(rest.len()));
            let is_name = name.len() > 1 && !name.starts_with(|one: char| one.is_ascii_digit());
            let is_whole = after.starts_with(close) && !after.starts_with(char::is_alphabetic);
            (is_name && is_whole).then(|| (&text[start..][..open.len() + name.len() + close.len()], name))
        })
    })
}

/// Whether the text is a template, or a reference to a variable in any case. A single word after `$` is a usual
/// password, so that form needs an underscore.
fn is_placeholder(text: &str) -> bool {
    let between = |open: &str, close: &str| text.strip_prefix(open)?.strip_suffix(close);
    let is_name = |name: &str| !name.is_empty() && name.chars().all(|one| one.is_ascii_alphanumeric() || one == '_');
    [("{{", "}}"), ("${", "}"), ("$(", ")")].into_iter().any(|(open, close)| between(open, close).is_some())
        || between("%", "%").is_some_and(is_name)
        || between("$", "").is_some_and(|name| is_name(name) && name.contains('_'))
}

fn spelling(name: &str, origin: &Origin) -> String {
    match origin {
        Origin::File(..) => format!("in the configuration file, write ${{{name}}}"),
        _ => "only a shell expands it, so give the value itself".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Inputs;

    /// Returns the numbers of warnings and of problems.
    fn findings(inputs: &Inputs) -> (usize, usize) {
        let (reading, mut notices, mut problems) = (inputs.read(), Vec::new(), Vec::new());
        check(&reading.values, &reading.tagged_names, &mut notices, &mut problems);
        assert!(problems.iter().all(|problem| !problem.to_lowercase().contains("vault")), "{problems:?}");
        (notices.len(), problems.len())
    }

    fn of_variable(variable: &str, value: &str) -> (usize, usize) {
        findings(&Inputs { flags: Vec::new(), environment: vec![(variable.into(), value.into())] })
    }

    #[test]
    fn a_placeholder_is_no_secret() {
        for form in ["$NAME", "{{ NAME }}", "${NAME}", "$(cat NAME)", "%NAME%", "\"$NAME\"", "'${NAME}'"] {
            for name in ["vault_name_of_the_secret", "VAULT_NAME_OF_THE_SECRET"] {
                for variable in ["CODEQ_CLUSTER_SECRET", "CODEQ_AUTH_PRODUCER_CONFIG", "CODEQ_WEBHOOK_HMAC_SECRET"] {
                    assert_eq!(of_variable(variable, &form.replace("NAME", name)), (0, 1), "{variable} {form}");
                }
            }
        }
        let tokens = r#"{"tokens": [{"subject": "$USER", "token": "$VAULT_TOKEN"}]}"#;
        assert_eq!(of_variable("CODEQ_AUTH_PRODUCER_CONFIG", tokens), (1, 1));
        for password in ["$ecret", "$2B$12$ABC", "$ABc", "PA$SWORD", "100%", "é$"] {
            assert_eq!(of_variable("CODEQ_WEBHOOK_HMAC_SECRET", password), (0, 0), "{password}");
        }
    }

    #[test]
    fn a_name_with_the_tag_env_is_no_secret() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("codeq.yaml");
        for (value, problems) in [("!ENV VAULT_TOKEN", 1), ("!secret ABCDEF", 0), ("VAULT_TOKEN", 0)] {
            std::fs::write(&path, format!("auth.producer.config:\n  token: {value}\n")).expect("it is written");
            let flags = vec![("config".into(), path.display().to_string())];
            assert_eq!(findings(&Inputs { flags, environment: Vec::new() }), (0, problems), "{value}");
        }
    }

    #[test]
    fn a_path_that_only_a_shell_understands_is_named() {
        for path in ["~", "~/codeq", "$HOME/x", "/srv/${NAME}/x", "\"/srv/codeq\"", "'/srv'", "\"$NAME/data\""] {
            assert_eq!(of_variable("CODEQ_DATA_DIR", path), (1, 0), "{path}");
        }
        for path in ["/srv/a~b", "~backup", "./5$", "/srv/100%/x", "'"] {
            assert_eq!(of_variable("CODEQ_DATA_DIR", path), (0, 0), "{path}");
        }
    }
}
