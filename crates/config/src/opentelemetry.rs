//! Translates OpenTelemetry's environment variables to the settings of tracing.
//!
//! A setting takes precedence over a variable, and a variable for traces over the one for all signals. Other programs
//! read the variables too, so an invalid one causes a warning and prevents no start. `codeq` translates the three
//! variables that codeQ reads.
//!
//! Source: the OpenTelemetry specification, "Environment Variable Specification" and "OpenTelemetry Protocol Exporter".

use std::collections::BTreeMap;

use crate::codeq;
use crate::kinds::Value;
use crate::notice::Notice;
use crate::settings::traces::PAIRS;
use crate::settings::traces::headers;
use crate::table::setting;
use crate::values::{Given, Origin};

/// The variables that have the value of a setting. Of two for one setting, the later one applies.
const VARIABLES: [(&str, &str); 17] = [
    ("OTEL_RESOURCE_ATTRIBUTES", "tracing.resourceAttributes"),
    ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "tracing.otlpTracesEndpoint"),
    ("OTEL_EXPORTER_OTLP_TRACES_INSECURE", "tracing.otlpInsecure"),
    ("OTEL_EXPORTER_OTLP_PROTOCOL", "tracing.otlpProtocol"),
    ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "tracing.otlpProtocol"),
    ("OTEL_EXPORTER_OTLP_HEADERS", "tracing.otlpHeaders"),
    ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "tracing.otlpHeaders"),
    ("OTEL_EXPORTER_OTLP_TIMEOUT", "tracing.otlpTimeout"),
    ("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "tracing.otlpTimeout"),
    ("OTEL_EXPORTER_OTLP_COMPRESSION", "tracing.otlpCompression"),
    ("OTEL_EXPORTER_OTLP_TRACES_COMPRESSION", "tracing.otlpCompression"),
    ("OTEL_EXPORTER_OTLP_CERTIFICATE", "tracing.otlpCa"),
    ("OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE", "tracing.otlpCa"),
    ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", "tracing.otlpCert"),
    ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE", "tracing.otlpCert"),
    ("OTEL_EXPORTER_OTLP_CLIENT_KEY", "tracing.otlpKey"),
    ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY", "tracing.otlpKey"),
];

/// The settings whose variables the exporter also reads by itself.
const READ_BY_EXPORTER: [&str; 2] = ["tracing.otlpHeaders", "tracing.otlpCompression"];

/// The values of the settings, from all sources.
type Candidates = BTreeMap<&'static str, Vec<Given>>;

/// The variables of a setting.
pub(crate) fn names_of(setting: &str) -> impl Iterator<Item = &'static str> {
    VARIABLES.into_iter().filter(move |(_, name)| *name == setting).map(|(variable, _)| variable)
}

/// Adds the values of the variables to `given`, if tracing is on. `variables` has all that begin with `OTEL_`.
pub(crate) fn translate(variables: BTreeMap<&str, String>, given: &mut Candidates) -> Vec<Notice> {
    let switches = given.get("tracing.enabled").into_iter().flatten();
    let switch = switches.max_by_key(|given| (given.origin.rank(), !given.as_codeq));
    if !switch.is_some_and(|given| given.value == Value::Bool(true)) {
        return Vec::new();
    }
    let mut translation = Translation { variables, given, notices: Vec::new() };
    if !translation.switch_off() {
        translation.settings();
        translation.sampler();
        translation.report_others();
    }
    translation.notices
}

struct Translation<'a> {
    /// The variables that are not translated yet.
    variables: BTreeMap<&'a str, String>,
    given: &'a mut Candidates,
    notices: Vec<Notice>,
}

impl Translation<'_> {
    /// Turns tracing off if a variable asks for it. Returns whether one does.
    fn switch_off(&mut self) -> bool {
        for (variable, off, on) in [("OTEL_SDK_DISABLED", "true", "false"), ("OTEL_TRACES_EXPORTER", "none", "otlp")] {
            let Some(text) = self.variables.remove(variable) else { continue };
            if text.eq_ignore_ascii_case(off) {
                self.replace(variable, "tracing.enabled", Value::Bool(false));
                self.notices.push(Notice::info(format!("{variable} turns tracing off")));
                return true;
            } else if !text.eq_ignore_ascii_case(on) {
                self.ignore(variable, &format!("expected {on} or {off}"));
            }
        }
        false
    }

    fn settings(&mut self) {
        for (variable, name) in VARIABLES {
            let Some(text) = self.variables.remove(variable) else { continue };
            match name {
                "tracing.otlpTracesEndpoint" if self.is_set("tracing.otlpEndpoint") => {
                    self.ignore(variable, "tracing.otlpEndpoint is set");
                }
                _ if READ_BY_EXPORTER.contains(&name) && self.is_set(name) => {
                    let text = format!("{variable} and {name} are both set, and the exporter uses both; remove one");
                    self.notices.push(Notice::warning(text));
                }
                "tracing.otlpHeaders" if headers(&text).is_none() => {
                    let text = format!("{variable} is invalid, so calls can lack headers: expected {PAIRS}");
                    self.notices.push(Notice::warning(text));
                }
                "tracing.otlpTimeout" if text.parse::<u64>().is_err() => self.ignore(variable, "expected milliseconds"),
                "tracing.otlpTimeout" => self.offer(variable, name, &format!("{text}ms")),
                _ => self.offer(variable, name, &text),
            }
        }
    }

    fn sampler(&mut self) {
        const SAMPLER: &str = "OTEL_TRACES_SAMPLER";
        const ARGUMENT: &str = "OTEL_TRACES_SAMPLER_ARG";
        let Some(sampler) = self.variables.remove(SAMPLER).map(|text| text.to_ascii_lowercase()) else { return };
        let root = sampler.strip_prefix("parentbased_");
        match root.unwrap_or(&sampler) {
            "always_on" => self.offer(SAMPLER, "tracing.sampleRatio", "1"),
            "always_off" => self.offer(SAMPLER, "tracing.sampleRatio", "0"),
            "traceidratio" => {
                if let Some(ratio) = self.variables.remove(ARGUMENT) {
                    self.offer(ARGUMENT, "tracing.sampleRatio", &ratio);
                }
            }
            _ => {
                let expected = "expected always_on, always_off or traceidratio, with or without parentbased_ in front";
                return self.ignore(SAMPLER, expected);
            }
        }
        self.offer(SAMPLER, "tracing.followParent", &root.is_some().to_string());
    }

    fn report_others(&mut self) {
        let is_of_codeq = |variable: &str| codeq::NAMES.iter().any(|name| name.variable == variable);
        let others: Vec<&str> = self.variables.keys().copied().filter(|variable| !is_of_codeq(variable)).collect();
        if !others.is_empty() {
            let text = format!("OpenTelemetry variables without effect here: {}", others.join(", "));
            self.notices.push(Notice::warning(text));
        }
    }

    /// Whether a setting has a value from another source than these variables.
    fn is_set(&self, name: &str) -> bool {
        self.given.get(name).into_iter().flatten().any(|given| match &given.origin {
            Origin::Environment(variable) => !variable.starts_with("OTEL_"),
            Origin::Codeq(variable) => !variable.starts_with("OTEL_"),
            Origin::Default | Origin::File(..) | Origin::Flag(_) => true,
        })
    }

    fn offer(&mut self, variable: &str, name: &'static str, text: &str) {
        match setting(name).expect("the table has it").kind.parse(text) {
            _ if self.is_set(name) => self.ignore(variable, &format!("{name} is set")),
            Ok(value) => self.replace(variable, name, value),
            Err(why) => self.ignore(variable, &why),
        }
    }

    fn replace(&mut self, variable: &str, name: &'static str, value: Value) {
        let origin = Origin::Environment(variable.into());
        self.given.insert(name, vec![Given { value, origin, as_codeq: false, by_file: false }]);
    }

    fn ignore(&mut self, variable: &str, why: &str) {
        self.notices.push(Notice::warning(format!("{variable} is ignored: {why}")));
    }
}
