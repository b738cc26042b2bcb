//! `cargo xtask chart`: checks what the Helm chart renders. `cargo xtask kubernetes` runs it.

mod autoscaling;
mod environment;
mod helm;
mod objects;
mod released;
mod values;

use anyhow::Result;

use crate::chart::helm::Helm;
pub(crate) use crate::chart::released::extract;
use crate::programs::Program;

/// Renders the chart and checks the result.
///
/// # Errors
/// Fails if the chart does not render as expected.
pub(crate) fn run(program: &Program) -> Result<()> {
    let program = program.path()?;
    let helm = Helm::new()?;
    helm.lint()?;
    values::check(&helm, &program)?;
    released::check(&helm)?;
    autoscaling::check(&helm, &program)
}
