//! codeQ's profiles, in `config.yaml` in the folder `~/.codeq` or in the one that CODEQ_CONFIG_DIR names.
//!
//! The commands of codeQ and those of this program use them. Members of the file that this program does not know are
//! kept.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use saphyr::{LoadableYamlNode, Mapping, Scalar, Yaml, YamlEmitter};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::remote::tokens::{Tokens, non_blank, variable};

/// The file of profiles.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct File {
    pub(crate) current_profile: String,
    pub(crate) profiles: BTreeMap<String, Profile>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// A profile. Absent values are empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Profile {
    pub(crate) base_url: String,
    pub(crate) iam_base_url: String,
    pub(crate) iam_api_key: String,
    /// The token for both sides.
    pub(crate) token: String,
    pub(crate) producer_token: String,
    pub(crate) worker_token: String,
    pub(crate) auth: Auth,
    pub(crate) admin: bool,
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// How to get a token from an identity server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Auth {
    pub(crate) login: Request,
    pub(crate) exchange: Request,
}

/// A request to an identity server. Texts can contain `{{name}}` for a value that is known at the login.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Request {
    pub(crate) url_template: String,
    pub(crate) method: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) content_type: String,
    /// Where the response has the token: names separated by dots.
    pub(crate) token_path: String,
    /// Only of a login.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) body_template: String,
    /// Only of an exchange, as the following members.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) audience: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) tenant_id: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) scopes: Vec<String>,
}

/// Whether codeQ's names configure the command line: the server and the tokens, and not this program's
/// `CODEQ_ENDPOINTS`.
pub(crate) fn are_in_use() -> bool {
    let variables = ["CODEQ_BASE_URL", "CODEQ_PRODUCER_TOKEN", "CODEQ_WORKER_TOKEN"];
    variable("CODEQ_ENDPOINTS").is_none()
        && (variables.iter().any(|name| variable(name).is_some()) || path().is_some_and(|path| path.exists()))
}

fn path() -> Option<PathBuf> {
    let folder = variable("CODEQ_CONFIG_DIR").map(PathBuf::from);
    Some(folder.or_else(|| Some(PathBuf::from(variable("HOME")?).join(".codeq")))?.join("config.yaml"))
}

impl File {
    /// Reads the file. A missing file has no profiles.
    ///
    /// # Errors
    /// The file cannot be read or is not valid.
    pub(crate) fn read() -> Result<File> {
        let Some(path) = path() else { return Ok(File::default()) };
        match std::fs::read_to_string(&path) {
            Ok(text) => File::parse(&text).with_context(|| format!("cannot use {}", path.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(File::default()),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    fn parse(text: &str) -> Result<File> {
        match Yaml::load_from_str(text)?.first() {
            None | Some(Yaml::Value(Scalar::Null)) => Ok(File::default()),
            Some(root) => Ok(serde_json::from_value(json_of(root)?)?),
        }
    }

    fn to_text(&self) -> Result<String> {
        let whole = serde_json::to_value(self)?;
        let mut text = String::new();
        YamlEmitter::new(&mut text).dump(&yaml_of(&whole))?;
        Ok(text + "\n")
    }

    /// Writes the file, readable only by its owner, and returns its path.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn write(&self) -> Result<PathBuf> {
        let path = path().ok_or_else(|| anyhow!("set HOME or CODEQ_CONFIG_DIR to store a profile"))?;
        write(&path, &self.to_text()?).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }

    /// The name of the profile to use: the given one, that of the environment, the current one, or `default`.
    pub(crate) fn name(&self, named: Option<&str>) -> String {
        let named = named
            .and_then(non_blank)
            .or_else(|| variable("CODEQ_PROFILE"))
            .or_else(|| non_blank(&self.current_profile));
        named.unwrap_or_else(|| "default".into())
    }

    /// Makes a profile the current one.
    pub(crate) fn select(&mut self, name: &str) -> &File {
        self.current_profile = name.into();
        self
    }
}

/// The profile `name`, or the current one, if the file has it.
///
/// # Errors
/// The file cannot be read or is not valid.
pub(crate) fn profile(name: Option<&str>) -> Result<Option<Profile>> {
    let file = File::read()?;
    Ok(file.profiles.get(&file.name(name)).cloned())
}

impl Profile {
    /// A profile with one token for both sides.
    pub(crate) fn of(base_url: String, token: String) -> Profile {
        Profile { base_url, token, ..Profile::default() }
    }

    /// The tokens of the profile.
    pub(crate) fn tokens(&self) -> Tokens {
        let or_common = |token: &str| non_blank(token).or_else(|| non_blank(&self.token));
        Tokens { producer: or_common(&self.producer_token), worker: or_common(&self.worker_token) }
    }
}

/// Writes a file by replacing it, so that a crash leaves the old or the new one.
fn write(path: &Path, text: &str) -> std::io::Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }
    let partial = path.with_extension("yaml.new");
    let mut options = std::fs::OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&partial, path)
}

/// Converts YAML to JSON. Leaves empty members out, and writes numbers as text: the file has none, but a token can look
/// like one.
fn json_of(yaml: &Yaml<'_>) -> Result<Value> {
    Ok(match yaml {
        Yaml::Value(Scalar::Boolean(flag)) => (*flag).into(),
        Yaml::Value(Scalar::Integer(number)) => number.to_string().into(),
        Yaml::Value(Scalar::FloatingPoint(number)) => number.to_string().into(),
        Yaml::Value(Scalar::String(text)) => text.as_ref().into(),
        Yaml::Sequence(items) => Value::Array(items.iter().map(json_of).collect::<Result<_>>()?),
        Yaml::Mapping(members) => {
            let mut object = Map::new();
            for (name, value) in members.iter().filter(|(_, value)| !matches!(value, Yaml::Value(Scalar::Null))) {
                let Value::String(name) = json_of(name)? else { return Err(anyhow!("a name must be text")) };
                object.insert(name, json_of(value)?);
            }
            Value::Object(object)
        }
        _ => return Err(anyhow!("tags, anchors and other features of YAML are not supported")),
    })
}

fn yaml_of(json: &Value) -> Yaml<'static> {
    match json {
        Value::Null => Yaml::Value(Scalar::Null),
        Value::Bool(flag) => Yaml::Value(Scalar::Boolean(*flag)),
        Value::Number(number) => Yaml::Value(Scalar::String(number.to_string().into())),
        Value::String(text) => Yaml::Value(Scalar::String(text.clone().into())),
        Value::Array(items) => Yaml::Sequence(items.iter().map(yaml_of).collect()),
        Value::Object(members) => {
            let name = |name: &String| Yaml::Value(Scalar::String(name.clone().into()));
            Yaml::Mapping(members.iter().map(|(key, value)| (name(key), yaml_of(value))).collect::<Mapping<'_>>())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::tokens::Side;

    /// Goal: a file of codeQ is read, and written without a loss.
    #[test]
    fn a_file_of_codeq_survives() {
        let text = "currentProfile: me_x_com\nprofiles:\n    me_x_com:\n        baseUrl: \
                    https://queue.example.com\n        iamBaseUrl: \"\"\n        iamApiKey: null\n        token: \
                    0123\n        producerToken: p\n        workerToken: \"\"\n        auth:\n            \
                    login:\n                urlTemplate: https://id/{{apiKey}}\n                headers: {}\n        \
                    admin: true\n        region: eu\nversion: 2\n";
        let file = File::parse(text).expect("it is valid");
        let profile = &file.profiles["me_x_com"];
        assert_eq!((&*file.name(None), &*profile.base_url), ("me_x_com", "https://queue.example.com"));
        assert_eq!(profile.auth.login.url_template, "https://id/{{apiKey}}");
        assert!(profile.admin && profile.others["region"] == "eu" && file.others["version"] == "2");
        let tokens = profile.tokens();
        assert_eq!((tokens.of(Side::Producer), tokens.worker.is_some()), (Some("p"), true));
        assert_eq!(File::parse(&file.to_text().expect("it can be written")).expect("it is valid"), file);
        assert_eq!(File::parse("").expect("it is valid"), File::default());
        assert!(File::parse("profiles: 7").is_err() && File::parse("a: [").is_err());
    }
}
