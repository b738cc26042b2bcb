//! The scenarios. Each begins with an empty namespace.

mod backups;
mod certificates;
mod failures;
mod scaling;
mod secrets;
mod upgrade;

use anyhow::Result;
use clap::ValueEnum;

use crate::kubernetes::operator::Operator;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Scenario {
    Scaling,
    Secrets,
    Upgrade,
    Backups,
    Failures,
    Certificates,
}

impl Scenario {
    pub(super) fn run(self, operator: &Operator) -> Result<()> {
        match self {
            Scenario::Scaling => scaling::run(operator),
            Scenario::Secrets => secrets::run(operator),
            Scenario::Upgrade => upgrade::run(operator),
            Scenario::Backups => backups::run(operator),
            Scenario::Failures => failures::run(operator),
            Scenario::Certificates => certificates::run(operator),
        }
    }
}
