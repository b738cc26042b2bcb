//! Profiles: the servers and the token of a command, under a name.
//!
//! A file `profiles.toml` in the folder `codeq` of the user's configuration (`$XDG_CONFIG_HOME`, else `~/.config`), or
//! in the folder that the variable CODEQ_CONFIG_DIR names, has a table for each:
//!
//! ```toml
//! [default]
//! endpoints = ["http://node-a:8080", "http://node-b:8080"]
//! token-file = "/etc/codeq/token"
//! ```
//!
//! `--profile NAME` or the variable CODEQ_PROFILE selects a profile. The default is `default`, if it exists. Profiles
//! of codeQ are used if the file does not have the profile.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use serde::Deserialize;

use crate::remote::codeq_profile as codeq;
use crate::remote::tokens::Tokens;

/// One profile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Profile {
    /// URLs of the nodes of one cluster.
    #[serde(default)]
    pub(crate) endpoints: Vec<String>,
    /// File with a token.
    pub(crate) token_file: Option<PathBuf>,
    /// File with the CA certificates that verify the servers.
    pub(crate) ca: Option<PathBuf>,
    /// Tokens of a profile of codeQ.
    #[serde(skip)]
    pub(crate) tokens: Tokens,
}

impl From<codeq::Profile> for Profile {
    fn from(profile: codeq::Profile) -> Profile {
        let tokens = profile.tokens();
        let endpoints = Some(profile.base_url).filter(|url| !url.is_empty());
        Profile { endpoints: endpoints.into_iter().collect(), tokens, ..Profile::default() }
    }
}

/// Returns the profile `name`, or the default profile, which may be missing. Searches this program's file, then
/// codeQ's.
///
/// # Errors
/// The file cannot be read or does not contain the profile.
pub(crate) fn read(name: Option<&str>) -> Result<Profile> {
    let file = file();
    let text = match file.as_ref().map(std::fs::read) {
        Some(Ok(bytes)) => base::text::decode(&bytes).with_context(|| shown(file.as_ref()))?,
        Some(Err(error)) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("cannot read {}", shown(file.as_ref())));
        }
        _ => String::new(),
    };
    let missing = match choose(&text, name).with_context(|| shown(file.as_ref()))? {
        Ok(profile) => return Ok(profile),
        Err(missing) => missing,
    };
    match (codeq::profile(name)?, name) {
        (Some(profile), _) => Ok(profile.into()),
        (None, None) => Ok(Profile::default()),
        (None, Some(_)) => bail!("{missing} in {}", shown(file.as_ref())),
    }
}

/// The profile `name`, or the default profile. The inner error says that there is none.
fn choose(text: &str, name: Option<&str>) -> Result<Result<Profile, String>> {
    let mut profiles: BTreeMap<String, Profile> = toml::from_str(text)?;
    let name = name.unwrap_or("default");
    Ok(profiles.remove(name).ok_or_else(|| {
        let known: Vec<String> = profiles.into_keys().collect();
        let known = if known.is_empty() { "none".into() } else { known.join(", ") };
        format!("no profile {name:?}; available profiles: {known}")
    }))
}

fn file() -> Option<PathBuf> {
    Some(folder()?.join("profiles.toml"))
}

/// The directory of the user's configuration. `None` if no environment variable determines it.
pub(crate) fn folder() -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let all = || variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    variable("CODEQ_CONFIG_DIR").or_else(|| Some(all()?.join("codeq")))
}

fn shown(file: Option<&PathBuf>) -> String {
    file.map_or("profiles.toml".into(), |file| file.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a named profile must exist, the default profile may be missing, and unknown fields are errors.
    #[test]
    fn a_profile_is_chosen_by_its_name() {
        let text = "[default]\nendpoints = [\"http://a\"]\n[far]\nendpoints = [\"http://b\"]\ntoken-file = \"t\"\n";
        let choose = |text: &str, name| choose(text, name).unwrap();
        assert_eq!(choose(text, None).unwrap().endpoints, ["http://a"]);
        assert_eq!(choose(text, Some("far")).unwrap().token_file, Some("t".into()));
        assert_eq!(choose("", None).unwrap_err(), "no profile \"default\"; available profiles: none");
        assert_eq!(choose(text, Some("near")).unwrap_err(), "no profile \"near\"; available profiles: default, far");
        assert!(super::choose("[default]\ntoken = \"secret\"\n", None).is_err());
    }
}
