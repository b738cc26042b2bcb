//! Reads settings from flags, environment variables and the configuration file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

use crate::codeq::{self, Used};
use crate::dialect::{self, Inferred};
use crate::file::{self, Data, Node};
use crate::notice::{Notice, Refused};
use crate::table::{Setting, by_flag, setting, settings};
use crate::values::{Given, Origin, Values};
use crate::{disk, memory, opentelemetry};

/// Variables that start with `CODEQ_` but belong to other subcommands or to codeQ's tools.
const OTHERS: [&str; 17] = [
    "CODEQ_TOKEN",
    "CODEQ_TOKEN_FILE",
    "CODEQ_CA",
    "CODEQ_CERT",
    "CODEQ_KEY",
    "CODEQ_BENCH_URL",
    "CODEQ_ENDPOINTS",
    "CODEQ_BASE_URL",
    "CODEQ_IAM_BASE_URL",
    "CODEQ_IAM_API_KEY",
    "CODEQ_PRODUCER_TOKEN",
    "CODEQ_WORKER_TOKEN",
    "CODEQ_ADMIN",
    "CODEQ_PROFILE",
    "CODEQ_TENANT",
    "CODEQ_CONFIG_DIR",
    "CODEQ_IMAGE",
];

/// The sources of settings.
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// Flags without dashes, with their values.
    pub flags: Vec<(String, String)>,
    /// Environment variables.
    pub environment: Vec<(String, OsString)>,
}

/// The settings from all sources.
#[derive(Clone, Debug)]
pub struct Reading {
    /// Effective values. A setting with an invalid value has its default.
    pub values: Values,
    pub(crate) inferred_dialect: Option<Inferred>,
    /// The strings of the file that have the tag `!ENV`.
    pub(crate) tagged_names: Vec<String>,
    pub(crate) notices: Vec<Notice>,
    pub(crate) problems: Vec<String>,
}

#[derive(Default)]
struct Gathered {
    given: BTreeMap<&'static str, Vec<Given>>,
    broken: Vec<&'static str>,
    codeq: Vec<Used>,
    tagged_names: Vec<String>,
    notices: Vec<Notice>,
    problems: Vec<String>,
}

impl Inputs {
    /// Reads all sources.
    pub fn read(&self) -> Reading {
        let mut gathered = Gathered::default();
        self.read_flags(&mut gathered);
        self.read_environment(&mut gathered);
        if let Some(path) = gathered.config_path() {
            self.read_file(Path::new(&path), &mut gathered);
        }
        gathered.translate();
        gathered.notices.extend(opentelemetry::translate(self.variables_of_opentelemetry(), &mut gathered.given));
        let inferred_dialect = gathered.infer_dialect();
        gathered.assume_audience();
        let Gathered { given, broken, tagged_names, notices, mut problems, .. } = gathered;
        let mut values = Values::choose(given, &broken, &mut problems);
        memory::fit_defaults(&mut values, memory::limit());
        disk::fit_defaults(&mut values);
        crate::webhooks::fit_defaults(&mut values);
        Reading { values, inferred_dialect, tagged_names, notices, problems }
    }

    /// Returns the memory budget that the flags and the environment give, or else its default. It opens no file of the
    /// user, which can be a pipe that only one reader gets.
    pub fn budget_without_files(&self) -> Option<u64> {
        let budget = setting(memory::BUDGET).expect("it is in the table");
        let mut own = self.clone();
        own.flags.retain(|(flag, _)| by_flag(flag).is_some_and(|setting| setting.name == budget.name));
        own.environment.retain(|(name, _)| *name == budget.variable());
        Some(own.read().values.number(budget.name)).filter(|bytes| *bytes > 0)
    }

    /// The value of a variable, if it is not empty.
    fn variable(&self, name: &str) -> Option<String> {
        let (_, value) = self.environment.iter().find(|(known, _)| known == name)?;
        value.to_str().map(str::to_owned).filter(|value| !value.is_empty())
    }

    fn variables_of_opentelemetry(&self) -> BTreeMap<&str, String> {
        let names = self.environment.iter().map(|(name, _)| name.as_str()).filter(|name| name.starts_with("OTEL_"));
        names.filter_map(|name| Some((name, self.variable(name)?.trim().to_owned()))).collect()
    }

    fn read_flags(&self, gathered: &mut Gathered) {
        for (flag, text) in &self.flags {
            let setting = by_flag(flag).expect("flags are made from the table");
            let is_port = flag == "port" && text.bytes().all(|byte| byte.is_ascii_digit());
            let text = &if is_port { format!(":{text}") } else { text.clone() };
            let origin = Origin::Flag(flag.clone());
            if setting.kind.is_secret() {
                gathered.offer_file(setting, text, origin);
            } else {
                gathered.offer(setting, text, origin, false);
            }
        }
    }

    fn read_environment(&self, gathered: &mut Gathered) {
        for setting in settings() {
            let name = setting.variable();
            if let Some(text) = self.variable(&name) {
                gathered.offer(setting, &text, Origin::Environment(name), false);
            }
            if let Some(name) = setting.file_variable()
                && let Some(path) = self.variable(&name)
            {
                gathered.offer_file(setting, &path, Origin::Environment(name));
            }
        }
        for name in codeq::NAMES {
            for (shown, _) in self.environment.iter().filter(|(given, _)| codeq::matches(name.variable, given)) {
                let Some(text) = self.variable(shown) else { continue };
                let origin = if name.is_codeq() {
                    Origin::Codeq(name.variable)
                } else {
                    Origin::Environment(name.variable.into())
                };
                gathered.codeq.push(Used { name, shown: shown.clone(), text, origin });
            }
        }
        let is_ours = |name: &str| {
            OTHERS.contains(&name)
                || codeq::NAMES.iter().any(|known| known.variable == name)
                || settings()
                    .any(|setting| setting.variable() == name || setting.file_variable().as_deref() == Some(name))
        };
        let mut unknown = Vec::new();
        for (name, value) in &self.environment {
            if name.starts_with("CODEQ_") && !value.is_empty() {
                if !is_ours(name) {
                    unknown.push(name.as_str());
                } else if value.to_str().is_none() {
                    gathered.problems.push(format!("the environment variable {name} is not valid UTF-8"));
                }
            }
        }
        unknown.sort_unstable();
        let told: Vec<String> = unknown
            .into_iter()
            .map(|name| {
                let rest = name.trim_start_matches("CODEQ_");
                let known = settings().map(|setting| setting.variable().trim_start_matches("CODEQ_").to_owned());
                nearest(rest, known)
                    .map_or_else(|| name.into(), |known| format!("{name} (did you mean CODEQ_{known}?)"))
            })
            .collect();
        if !told.is_empty() {
            let text = format!("unknown environment variables: {}", told.join(", "));
            gathered.notices.push(Notice::warning(text));
        }
    }

    fn read_file(&self, path: &Path, gathered: &mut Gathered) {
        let root = match file::read(path) {
            Ok(root) => root,
            Err(problem) => return gathered.problems.push(problem),
        };
        let doubt = |(line, doubt)| Notice::warning(format!("{}:{line}: {doubt}", path.display()));
        gathered.notices.extend(root.doubts().into_iter().map(doubt));
        gathered.tagged_names = root.tagged_names();
        let mut walk = Walk { inputs: self, file: path.display().to_string().into(), holds_secret: false, gathered };
        match &root.data {
            Data::Null => {}
            Data::Map(pairs) => walk.keys("", pairs),
            _ => walk.gathered.problems.push(format!("{}: expected a mapping of settings", path.display())),
        }
        if walk.holds_secret {
            gathered.notices.extend(read_by_others(path));
        }
    }
}

impl Reading {
    /// Problems of single values. Combinations are not checked yet.
    pub fn problems(&self) -> Refused {
        Refused(self.problems.clone())
    }

    /// Notices for the operator.
    pub fn notices(&self) -> &[Notice] {
        &self.notices
    }
}

impl Gathered {
    fn offer(&mut self, setting: &'static Setting, text: &str, origin: Origin, as_codeq: bool) {
        match setting.kind.parse(text) {
            Ok(value) => {
                let given = Given { value, origin, as_codeq, by_file: false };
                self.given.entry(setting.name).or_default().push(given);
            }
            Err(why) => {
                let shown = if setting.kind.is_secret() { String::new() } else { format!(" is {text:?}") };
                self.refuse(setting, format!("{}{shown} ({origin}): {why}", setting.name));
            }
        }
    }

    /// Reads a secret from a file.
    fn offer_file(&mut self, setting: &'static Setting, path: &str, origin: Origin) {
        let read = std::fs::read(path.trim()).map_err(|cause| cause.to_string());
        match read.and_then(|bytes| base::text::decode(&bytes).map_err(|cause| cause.to_string())) {
            Ok(text) => {
                self.offer(setting, &text, origin, false);
                if let Some(given) = self.given.get_mut(setting.name).and_then(|given| given.last_mut()) {
                    given.by_file = true;
                }
                self.notices.extend(read_by_others(Path::new(path.trim())));
            }
            Err(cause) => self.refuse(setting, format!("{} ({origin}): cannot read {path}: {cause}", setting.name)),
        }
    }

    fn refuse(&mut self, setting: &'static Setting, problem: String) {
        self.problems.push(problem);
        self.broken.push(setting.name);
    }

    /// Translates codeQ's names to settings.
    fn translate(&mut self) {
        let is_ours = |setting: &str| self.given.contains_key(setting);
        let translated = codeq::translate(&self.codeq, &is_ours);
        for (name, text, origin) in translated.given {
            let setting = setting(name).expect("codeQ's names lead to settings");
            self.offer(setting, &text, origin, true);
        }
        self.notices.extend(translated.notices);
        self.problems.extend(translated.problems);
    }

    /// Sets the dialect that follows from codeQ's names, unless `http.dialect` is set.
    fn infer_dialect(&mut self) -> Option<Inferred> {
        if self.given.contains_key("http.dialect") {
            return None;
        }
        let inferred = dialect::infer(&self.codeq)?;
        let setting = setting("http.dialect").expect("the table has it");
        self.offer(setting, "codeq", inferred.origin.clone(), true);
        Some(inferred)
    }

    /// Sets the audience of producer tokens for a server that replaces codeQ's. codeQ's files for production name an
    /// issuer and no audience; its command line requests tokens for this one.
    fn assume_audience(&mut self) {
        const AUDIENCE: &str = "codeq-producer";
        let setting = setting("auth.producer.jwks.audience").expect("the table has it");
        let key_set = self.given.get("auth.producer.jwks.url").and_then(|given| given.iter().find(|one| one.as_codeq));
        let Some(origin) = key_set.map(|given| given.origin.clone()) else { return };
        if !self.given.contains_key(setting.name) && dialect::infer(&self.codeq).is_some() {
            self.offer(setting, AUDIENCE, origin, true);
            let text = format!("IDENTITY_AUDIENCE is not set, so producer tokens must have the audience {AUDIENCE}");
            self.notices.push(Notice::warning(text));
        }
    }

    /// Path of the configuration file.
    fn config_path(&self) -> Option<String> {
        let ours = self.given.get("config").into_iter().flatten();
        let path = ours.max_by_key(|given| given.origin.rank()).map(|given| given.value.to_string());
        path.or_else(|| codeq::config_path(&self.codeq))
    }
}

/// The state while reading the keys of a file.
struct Walk<'a> {
    inputs: &'a Inputs,
    file: Arc<str>,
    holds_secret: bool,
    gathered: &'a mut Gathered,
}

impl Walk<'_> {
    fn keys(&mut self, above: &str, pairs: &[(String, usize, Node)]) {
        for (key, line, value) in pairs {
            let name = if above.is_empty() { key.clone() } else { format!("{above}.{key}") };
            self.key(&name, *line, value);
        }
    }

    fn key(&mut self, name: &str, line: usize, value: &Node) {
        let origin = Origin::File(self.file.clone(), line);
        // A configuration file cannot refer to another one.
        let known = setting(name).filter(|setting| setting.name != "config");
        let by_file = settings().find(|setting| setting.file_key().as_deref() == Some(name));
        let of_codeq = codeq::by_key(name);
        if known.is_none() && by_file.is_none() && of_codeq.is_none() {
            return self.no_setting(name, line, value);
        }
        let variable = |name: &str| self.inputs.variable(name);
        let (text, is_one) = match (&value.data, known.and_then(Setting::separator)) {
            (Data::List(items), Some(separator)) => (file::joined(items, separator, &variable), true),
            (data, _) => (value.text(&variable), !matches!(data, Data::List(_) | Data::Map(_))),
        };
        let text = match text {
            Ok(Some(text)) => text,
            Ok(None) => return,
            Err(why) => return self.gathered.problems.push(format!("{name} ({origin}): {why}")),
        };
        if let Some(setting) = known {
            self.holds_secret |= setting.kind.is_secret();
            if is_one || setting.kind.has_parts() {
                self.gathered.offer(setting, &text, origin, false);
            } else {
                self.gathered.refuse(setting, format!("{name} ({origin}): expected {}", setting.kind.allowed()));
            }
        } else if let Some(setting) = by_file {
            self.gathered.offer_file(setting, &text, origin);
        } else if let Some(codeq) = of_codeq {
            // For codeQ, an empty value is not set. Its Helm chart writes such keys.
            if text.is_empty() {
                return;
            }
            self.holds_secret |= codeq.is_secret();
            self.gathered.codeq.push(Used { name: codeq, shown: name.to_owned(), text, origin });
        }
    }

    /// Handles a key that is not a setting: the parent of other keys, or unknown.
    fn no_setting(&mut self, name: &str, line: usize, value: &Node) {
        let prefix = format!("{name}.");
        let keys = || settings().map(|setting| setting.name.to_owned()).chain(codeq::keys().map(str::to_owned));
        let is_above = keys().any(|key| key.starts_with(&prefix));
        match &value.data {
            Data::Map(pairs) if is_above => self.keys(name, pairs),
            Data::Null if is_above => {}
            _ => {
                let hint = match codeq::hint(name) {
                    Some(hint) => format!("; {hint}"),
                    None if name == "config" => "; a configuration file cannot refer to another one".into(),
                    None => nearest(name, keys()).map(|known| format!("; did you mean {known}?")).unwrap_or_default(),
                };
                self.gathered.problems.push(format!("{}:{line}: unknown setting {name}{hint}", self.file));
            }
        }
    }
}

/// The known name most similar to `name`, if one is similar enough.
fn nearest(name: &str, known: impl Iterator<Item = String>) -> Option<String> {
    let name = name.to_ascii_lowercase();
    let likeness = |known: &str| strsim::jaro(&known.to_ascii_lowercase(), &name);
    let (likeness, nearest) = known.map(|known| (likeness(&known), known)).max_by(|a, b| a.0.total_cmp(&b.0))?;
    (likeness > 0.8).then_some(nearest)
}

/// Returns a weakness if all users of this machine can read a file with a secret. Group access is accepted, because
/// services and containers often rely on it.
pub(crate) fn read_by_others(path: &Path) -> Option<Notice> {
    use std::os::unix::fs::PermissionsExt;
    let may = std::fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o004 != 0);
    let shown = path.display();
    may.then(|| {
        Notice::weakness(format!("{shown} contains a secret and is readable by all users; run chmod o-r {shown}"))
    })
}
