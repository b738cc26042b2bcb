//! Apache Airflow and Flower on three nodes. `xtask/interop/airflow/with_faults.py` has the test.

use anyhow::{Result, ensure};

use crate::docker::printed;
use crate::interop::setup::{Setup, source};
use crate::repository::root;

pub(super) fn check(setup: &Setup) -> Result<()> {
    // Airflow does not support Python 3.15.
    printed(setup.command("python3.14").args(["-m", "venv", "airflow"]))?;
    // In one command, pip fails if the SDK contradicts a version of Airflow.
    let mut pip = setup.command(setup.path("airflow/bin/pip"));
    pip.args(["install", "--quiet", "--no-compile", "--disable-pip-version-check", "--requirement"]);
    printed(pip.arg(source("airflow/requirements.txt")).arg(root().join("sdks/python[celery]")))?;
    let mut test = setup.command(setup.path("airflow/bin/python"));
    test.arg("-B").arg(source("airflow/with_faults.py")).arg(&setup.codeq).arg("airflow-home");
    ensure!(test.status()?.success(), "the test has failed; see the error above");
    Ok(())
}
