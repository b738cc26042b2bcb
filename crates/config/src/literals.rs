//! Finds values that were probably meant for a shell to expand, and that the server takes literally.

use serde_json::Value as Json;

use crate::kinds::{Kind, Value};
use crate::notice::Notice;
use crate::table::{Setting, settings};
use crate::values::{Origin, Values};

/// Warns of each such value. A credential that is only the name of a variable is a weakness: anyone can guess it.
/// `tagged_names` has the strings of the file with the tag `!ENV`.
pub(crate) fn notices(values: &Values, tagged_names: &[String]) -> Vec<Notice> {
    let given = settings().filter(|setting| values.is_given(setting.name));
    given.flat_map(|setting| of_setting(setting, values, tagged_names)).collect()
}

fn of_setting(setting: &Setting, values: &Values, tagged_names: &[String]) -> Vec<Notice> {
    let given = values.get(setting.name);
    let Some(Value::Text(text) | Value::Secret(text)) = &given.value else { return Vec::new() };
    let (place, origin) = (format!("{} ({})", setting.name, given.origin), &given.origin);
    if matches!(setting.kind, Kind::Path) {
        return Vec::from_iter(
            of_path(text, origin).map(|doubt| Notice::warning(format!("{place} is {text:?}: {doubt}"))),
        );
    }
    let mut texts = Vec::new();
    match serde_json::from_str(text) {
        Ok(json) if matches!(setting.kind, Kind::Json | Kind::SecretJson) => collect("token", &json, &mut texts),
        _ => texts.push((true, text.trim().to_owned())),
    }
    let notice = |(is_credential, text): (bool, String)| {
        let bare = unquoted(&text).unwrap_or(&text);
        let is_secret = is_credential && setting.kind.is_secret();
        if is_secret && matches!(origin, Origin::File(..)) && tagged_names.contains(&text) && is_upper_name(&text) {
            let told = format!("{place} has the text {text}, because !ENV has no effect; {}", spelling(&text, origin));
            return Some(Notice::weakness(true, told));
        }
        let Some((_, name)) = variable_in(bare).filter(|(reference, _)| *reference == bare) else {
            // The text can be a real secret, so the warning does not show it.
            return (is_secret && is_placeholder(bare)).then(|| {
                Notice::warning(format!(
                    "{place} has a secret that looks like a variable or a template, but the text itself is the \
                     secret; {}",
                    spelling("NAME", origin)
                ))
            });
        };
        let told = format!("{place} has the text {text}, not the value of that variable; {}", spelling(name, origin));
        let is_weak = is_secret && text[1..] == *name;
        Some(if is_weak { Notice::weakness(true, told) } else { Notice::warning(told) })
    };
    texts.into_iter().filter_map(notice).collect()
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

fn is_upper_name(text: &str) -> bool {
    variable_in(&format!("${text}")).is_some_and(|(_, name)| name == text)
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

    /// Returns whether each notice is a weakness.
    fn weaknesses(variable: &str, value: &str) -> Vec<bool> {
        let values = Inputs { flags: Vec::new(), environment: vec![(variable.into(), value.into())] }.read().values;
        notices(&values, &[]).iter().map(|notice| notice.is_weakness).collect()
    }

    #[test]
    fn a_credential_that_is_the_name_of_a_variable_is_a_weakness() {
        let config = "CODEQ_AUTH_PRODUCER_CONFIG";
        assert_eq!(weaknesses("CODEQ_CLUSTER_SECRET", "$A_LONG_NAME_OF_THE_SECRET_OF_THE_CLUSTER"), [true]);
        assert_eq!(weaknesses(config, r#"{"tokens": [{"subject": "$USER", "token": "$MY_TOKEN"}]}"#), [false, true]);
        assert_eq!(weaknesses(config, "$MY_TOKEN"), [true]);
        for other_spelling in ["${MY_TOKEN}", "$(MY_TOKEN)", "%MY_TOKEN%"] {
            assert_eq!(weaknesses(config, other_spelling), [false], "{other_spelling}");
        }
        for password in ["$ecret", "$2B$12$ABC", "$ABc", "PA$SWORD", "100%", "é$"] {
            assert_eq!(weaknesses(config, password), [false; 0], "{password}");
        }
    }

    #[test]
    fn a_secret_that_may_be_a_placeholder_gets_a_warning_without_its_text() {
        for form in ["$NAME", "{{ NAME }}", "${NAME}", "$(cat NAME)", "%NAME%"] {
            let text = form.replace("NAME", "vault_name_of_the_secret");
            let environment = vec![("CODEQ_CLUSTER_SECRET".into(), text.as_str().into())];
            let notices = notices(&Inputs { flags: Vec::new(), environment }.read().values, &[]);
            let [notice] = &notices[..] else { panic!("{text}") };
            assert!(notice.is_warning && !notice.is_weakness && !notice.text.contains("vault_name"), "{notice:?}");
        }
    }

    #[test]
    fn a_secret_that_is_a_name_with_the_tag_env_is_a_weakness() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("codeq.yaml");
        for (value, expected) in [("!ENV MY_TOKEN", &[true][..]), ("!secret ABCDEF", &[]), ("MY_TOKEN", &[])] {
            std::fs::write(&path, format!("auth.producer.config:\n  token: {value}\n")).expect("it is written");
            let flags = vec![("config".into(), path.display().to_string())];
            let reading = Inputs { flags, environment: Vec::new() }.read();
            let notices = notices(&reading.values, &reading.tagged_names);
            assert_eq!(Vec::from_iter(notices.iter().map(|notice| notice.is_weakness)), expected, "{value}");
        }
    }

    #[test]
    fn a_variable_in_quotes_is_named() {
        for (variable, value) in [
            ("CODEQ_CLUSTER_SECRET", "\"$A_LONG_NAME_OF_THE_SECRET_OF_THE_CLUSTER\""),
            ("CODEQ_AUTH_PRODUCER_CONFIG", "'${A_LONG_NAME}'"),
            ("CODEQ_DATA_DIR", "\"$A_LONG_NAME/data\""),
        ] {
            let values = Inputs { flags: Vec::new(), environment: vec![(variable.into(), value.into())] }.read().values;
            let [notice] = &notices(&values, &[])[..] else { panic!("{value}") };
            assert!(!notice.is_weakness && notice.text.contains("only a shell expands it"), "{notice:?}");
        }
    }

    #[test]
    fn a_path_that_only_a_shell_understands_is_named() {
        for path in ["~", "~/codeq", "$HOME/x", "/srv/${NAME}/x", "\"/srv/codeq\"", "'/srv'"] {
            assert_eq!(weaknesses("CODEQ_DATA_DIR", path), [false], "{path}");
        }
        for path in ["/srv/a~b", "~backup", "./5$", "/srv/100%/x", "'"] {
            assert_eq!(weaknesses("CODEQ_DATA_DIR", path), [false; 0], "{path}");
        }
    }
}
