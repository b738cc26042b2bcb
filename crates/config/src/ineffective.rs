//! Finds settings that are set and have no effect, or not the one that their value asks for.

use crate::notice::Notice;
use crate::table::{Scope, settings};
use crate::values::Values;

/// Warns of each setting that another one disables or limits. codeQ's names are left out, because its files set all of
/// them, whether they are in use or not.
pub(crate) fn notices(values: &Values) -> Vec<Notice> {
    let has_backups = values.maybe_text("backup.dir").is_some();
    let is_tracing = values.flag("tracing.enabled");
    let is_of_tracing = |name: &&str| name.starts_with("tracing.") && *name != "tracing.enabled";
    let of_tracing: Vec<&str> = settings().map(|setting| setting.name).filter(is_of_tracing).collect();
    let has_metrics = values.flag("metrics.enabled");
    let dependencies: [(&[&str], bool, &str); 7] = [
        (&["artifacts.dir"], values.text("artifacts.mode") == "directory", "artifacts.mode"),
        (&["sso.issuer"], values.text("ui") != "off", "ui"),
        (
            &["sso.clientId", "sso.clientSecret", "sso.scopes", "sso.parameters", "sso.token"],
            values.maybe_text("sso.issuer").is_some(),
            "sso.issuer",
        ),
        (&["backup.interval", "backup.keep"], has_backups, "backup.dir"),
        (&["storage.bufferedSyncInterval"], values.text("storage.durability") == "buffered", "storage.durability"),
        (&of_tracing, is_tracing, "tracing.enabled"),
        (&["metrics.maxCommands", "metrics.tenantLabel"], has_metrics, "metrics.enabled"),
    ];
    let is_chosen = |name: &str| values.is_given(name) && !values.get(name).as_codeq;
    let mut notices = Vec::new();
    for (names, _, switch) in dependencies.into_iter().filter(|(_, is_on, _)| !is_on) {
        let warning = |name: &&str| format!("{} has no effect with {}", values.told(name), values.told(switch));
        notices.extend(names.iter().filter(|name| is_chosen(name)).map(warning).map(Notice::warning));
    }
    let (grace, timeout) = ("grpc.drainGrace", "drainTimeout");
    if is_chosen(grace) && values.duration(grace) > values.duration(timeout) {
        notices.push(Notice::warning(format!("{} is limited to {}", values.told(grace), values.told(timeout))));
    }
    notices
}

impl Values {
    /// The settings that differ from those at the start, and that a reload does not apply.
    pub fn needing_restart(&self, at_start: &Values) -> Vec<&'static str> {
        let names = settings().filter(|setting| setting.scope != Scope::Live).map(|setting| setting.name);
        names.filter(|name| self.get(name).value != at_start.get(name).value).collect()
    }
}
