//! Finds values that were probably meant for a shell to expand, and that the server takes literally.

use serde_json::Value as Json;

use crate::kinds::{Kind, Value};
use crate::notice::Notice;
use crate::table::{Setting, settings};
use crate::values::{Origin, Values};

/// Warns of each such value. A credential that is only the name of a variable is a weakness: anyone can guess it.
pub(crate) fn notices(values: &Values) -> Vec<Notice> {
    settings().filter(|setting| values.is_given(setting.name)).flat_map(|setting| of_setting(setting, values)).collect()
}

fn of_setting(setting: &Setting, values: &Values) -> Vec<Notice> {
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
        let (_, name) = variable_in(bare).filter(|(reference, _)| *reference == bare)?;
        let told = format!("{place} has the text {text}, not the value of that variable; {}", spelling(name, origin));
        let is_weak = is_credential && setting.kind.is_secret() && text[1..] == *name;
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
        notices(&values).iter().map(|notice| notice.is_weakness).collect()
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
    fn a_variable_in_quotes_is_named() {
        for (variable, value) in [
            ("CODEQ_CLUSTER_SECRET", "\"$A_LONG_NAME_OF_THE_SECRET_OF_THE_CLUSTER\""),
            ("CODEQ_AUTH_PRODUCER_CONFIG", "'${A_LONG_NAME}'"),
            ("CODEQ_DATA_DIR", "\"$A_LONG_NAME/data\""),
        ] {
            let values = Inputs { flags: Vec::new(), environment: vec![(variable.into(), value.into())] }.read().values;
            let [notice] = &notices(&values)[..] else { panic!("{value}") };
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
