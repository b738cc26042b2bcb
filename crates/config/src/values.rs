//! The values of all settings, with their origins.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base::Millis;

use crate::kinds::{Address, Value};
use crate::table::{Default, Setting, setting, settings};

/// The origin of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The default.
    Default,
    /// A line of the configuration file.
    File(Arc<str>, usize),
    /// An environment variable.
    Environment(String),
    /// An environment variable of codeQ.
    Codeq(&'static str),
    /// A flag, without its dashes.
    Flag(String),
}

impl Origin {
    /// Precedence. The highest rank wins.
    pub(crate) fn rank(&self) -> u8 {
        match self {
            Origin::Default => 0,
            Origin::File(..) => 1,
            Origin::Environment(_) | Origin::Codeq(_) => 2,
            Origin::Flag(_) => 3,
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::File(file, line) => write!(f, "file {file}:{line}"),
            Origin::Environment(name) => write!(f, "env {name}"),
            Origin::Codeq(name) => write!(f, "env {name} (codeQ)"),
            Origin::Flag(name) => write!(f, "flag --{name}"),
        }
    }
}

/// A value from one source.
#[derive(Clone, Debug)]
pub(crate) struct Given {
    pub(crate) value: Value,
    pub(crate) origin: Origin,
    /// Whether it was set under codeQ's name.
    pub(crate) as_codeq: bool,
    /// Whether the value was read from a file whose path was given.
    pub(crate) by_file: bool,
}

/// The effective value of a setting.
#[derive(Clone, Debug)]
pub struct EffectiveValue {
    /// Value, if set.
    pub value: Option<Value>,
    /// Origin of the value.
    pub origin: Origin,
    /// Whether it was set under codeQ's name.
    pub(crate) as_codeq: bool,
    /// Whether a given value was refused, so that this one replaces it.
    pub(crate) is_broken: bool,
}

/// The effective values of all settings. The getters panic if the table has no setting with the name and type.
#[derive(Clone, Debug)]
pub struct Values(BTreeMap<&'static str, EffectiveValue>);

impl Values {
    /// Selects the effective values, and adds contradictions to `problems`.
    pub(crate) fn choose(
        mut given: BTreeMap<&'static str, Vec<Given>>,
        broken: &[&'static str],
        problems: &mut Vec<String>,
    ) -> Values {
        let choose = |setting: &'static Setting| {
            let mut candidates = given.remove(setting.name).unwrap_or_default();
            let contradicts = contradictions(setting, &candidates, problems);
            // Highest rank first. Within a rank, our own name takes precedence over codeQ's, because its value can be
            // more specific.
            candidates.sort_by_key(|given| (given.origin.rank(), !given.as_codeq));
            let is_broken = contradicts || broken.contains(&setting.name);
            let held = match candidates.pop() {
                Some(Given { value, origin, as_codeq, .. }) => {
                    EffectiveValue { value: Some(value), origin, as_codeq, is_broken }
                }
                None => {
                    EffectiveValue { value: default_of(setting), origin: Origin::Default, as_codeq: false, is_broken }
                }
            };
            (setting.name, held)
        };
        Values(settings().map(choose).collect())
    }

    /// The effective value of a setting.
    pub fn get(&self, name: &str) -> &EffectiveValue {
        self.0.get(name).unwrap_or_else(|| panic!("{name} is not in the table of settings"))
    }

    /// Replaces the default of a size. A value that has been set stays.
    pub(crate) fn set_default_size(&mut self, name: &str, bytes: u64) {
        if let Some(held) = self.0.get_mut(name).filter(|held| held.origin == Origin::Default) {
            held.value = Some(Value::Size(bytes));
        }
    }

    /// Replaces a default. A value that has been set stays.
    pub(crate) fn set_default(&mut self, name: &str, text: &str) {
        if let Some(held) = self.0.get_mut(name).filter(|held| held.origin == Origin::Default) {
            held.value = Some(setting(name).and_then(|row| row.kind.parse(text).ok()).expect("it is a valid value"));
        }
    }

    /// Reduces the default of a size to at most `bytes`.
    pub(crate) fn limit_default_size(&mut self, name: &str, bytes: u64) {
        self.set_default_size(name, bytes.min(self.number(name)));
    }

    /// Whether a setting has been set, rather than left at its default.
    pub fn is_given(&self, name: &str) -> bool {
        self.get(name).origin != Origin::Default
    }

    /// A setting for messages: name, value and origin.
    pub(crate) fn told(&self, name: &str) -> String {
        let held = self.get(name);
        format!("{name} = {} ({})", self.shown(name), held.origin)
    }

    /// A value for display. Secrets are hidden.
    pub fn shown(&self, name: &str) -> String {
        let row = setting(name).expect("what holds is in the table");
        match (&self.get(name).value, row.default) {
            (Some(value), _) => value.to_string(),
            (None, Default::Computed(how)) => format!("({how})"),
            (None, _) => "unset".into(),
        }
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.maybe_flag(name).unwrap_or_else(|| panic!("{name} is not a bool with a default"))
    }

    pub(crate) fn maybe_flag(&self, name: &str) -> Option<bool> {
        match self.get(name).value {
            Some(Value::Bool(flag)) => Some(flag),
            None => None,
            _ => panic!("{name} is not a bool"),
        }
    }

    /// A number, or a size in bytes.
    pub(crate) fn number(&self, name: &str) -> u64 {
        self.maybe_number(name).unwrap_or_else(|| panic!("{name} is not a number with a default"))
    }

    pub(crate) fn maybe_number(&self, name: &str) -> Option<u64> {
        match self.get(name).value {
            Some(Value::Int(number) | Value::Size(number)) => Some(number),
            None => None,
            _ => panic!("{name} is not a number"),
        }
    }

    /// A number of items in memory.
    pub(crate) fn count(&self, name: &str) -> usize {
        usize::try_from(self.number(name)).expect("what is counted in memory fits a machine's word")
    }

    pub(crate) fn duration(&self, name: &str) -> Millis {
        self.maybe_duration(name).unwrap_or_else(|| panic!("{name} is not a duration with a default"))
    }

    pub(crate) fn maybe_duration(&self, name: &str) -> Option<Millis> {
        match self.get(name).value {
            Some(Value::Duration(length)) => Some(length),
            None => None,
            _ => panic!("{name} is not a duration"),
        }
    }

    pub(crate) fn addr(&self, name: &str) -> &Address {
        match &self.get(name).value {
            Some(Value::Addr(address)) => address,
            _ => panic!("{name} is not an address with a default"),
        }
    }

    /// Whether `auto` was given instead of an address.
    pub(crate) fn is_auto(&self, name: &str) -> bool {
        matches!(&self.get(name).value, Some(Value::Text(text)) if text == "auto")
    }

    /// An address, if set.
    pub(crate) fn maybe_addr(&self, name: &str) -> Option<&Address> {
        match &self.get(name).value {
            Some(Value::Addr(address)) => Some(address),
            _ => None,
        }
    }

    /// Nodes by name, if set.
    pub(crate) fn nodes(&self, name: &str) -> Option<&BTreeMap<String, Address>> {
        match &self.get(name).value {
            Some(Value::Nodes(nodes)) => Some(nodes),
            None => None,
            _ => panic!("{name} is not nodes"),
        }
    }

    /// URLs by name. Empty if not set.
    pub(crate) fn urls(&self, name: &str) -> BTreeMap<String, String> {
        match &self.get(name).value {
            Some(Value::Urls(urls)) => urls.clone(),
            None => BTreeMap::new(),
            _ => panic!("{name} is not URLs"),
        }
    }

    /// Addresses. Empty if not set.
    pub(crate) fn hosts(&self, name: &str) -> &[Address] {
        match &self.get(name).value {
            Some(Value::Hosts(hosts)) => hosts,
            None => &[],
            _ => panic!("{name} is not addresses"),
        }
    }

    pub(crate) fn maybe_text(&self, name: &str) -> Option<&str> {
        match &self.get(name).value {
            Some(Value::Text(text) | Value::Secret(text)) => Some(text),
            None => None,
            _ => panic!("{name} is not text"),
        }
    }

    pub(crate) fn text(&self, name: &str) -> &str {
        self.maybe_text(name).unwrap_or_else(|| panic!("{name} is not text with a default"))
    }

    /// Adds a problem if `wrong`, unless one of the settings in `about` already has one.
    pub(crate) fn refuse_if(
        &self,
        wrong: bool,
        about: &[&str],
        problems: &mut Vec<String>,
        text: impl FnOnce() -> String,
    ) {
        if wrong && !about.iter().any(|name| self.get(name).is_broken) {
            problems.push(text());
        }
    }
}

fn default_of(setting: &Setting) -> Option<Value> {
    match setting.default {
        Default::Is(text) => Some(setting.kind.parse(text).expect("a test has read every default")),
        Default::Absent | Default::Computed(_) => None,
    }
}

/// Adds a problem for each pair of sources with the same rank and different values.
fn contradictions(setting: &Setting, candidates: &[Given], problems: &mut Vec<String>) -> bool {
    let mut found = false;
    for (place, later) in candidates.iter().enumerate() {
        for earlier in candidates[..place].iter().filter(|earlier| earlier.origin.rank() == later.origin.rank()) {
            let (one, two) = (&earlier.origin, &later.origin);
            let is_file = matches!(two, Origin::File(..));
            let problem = if earlier.by_file != later.by_file {
                format!("{} is set both directly ({one}) and with a file ({two}); remove one", setting.name)
            } else if is_file && earlier.as_codeq == later.as_codeq {
                format!("{} is set twice ({one} and {two}); remove one", setting.name)
            } else if agree(earlier, later) {
                continue;
            } else if setting.kind.is_secret() {
                format!("{} has different values in {one} and {two}; remove one", setting.name)
            } else {
                format!("{} is {} in {one} and {} in {two}; remove one", setting.name, earlier.value, later.value)
            };
            problems.push(problem);
            found = true;
        }
    }
    found
}

/// Whether two values agree. codeQ's names set only the port of an address.
fn agree(one: &Given, two: &Given) -> bool {
    match (&one.value, &two.value) {
        (Value::Addr(a), Value::Addr(b)) if one.as_codeq != two.as_codeq => a.port == b.port,
        (a, b) => a == b,
    }
}
