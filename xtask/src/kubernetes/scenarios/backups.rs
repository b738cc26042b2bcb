//! Goal: each kind of backup returns its tasks, also after the cluster is deleted with its volumes. A backup that fails
//! leaves no file that looks like a good one.

use anyhow::{Result, ensure};

use crate::kubernetes::manual::block;
use crate::kubernetes::operator::Operator;

const STORED: &str = "rclone --config rclone.conf lsf store:backups/queue";

/// Runs the chart's job with a token that may not back up.
const FAILING_JOB: &str = r#"
kubectl patch secret codeq-backup --patch "stringData: {token: $(cat credentials/producer.token)}"
kubectl create job failing --from cronjob/queue-codeq-backup
kubectl wait job/failing --for condition=Failed --timeout 5m
"#;

pub(super) fn run(operator: &Operator) -> Result<()> {
    operator.install()?;
    operator.run(&(operator.connection("producer")? + "for n in {1..200}; do codeq task create load $n; done"))?;
    operator.expected.replace(operator.tasks()?);
    through_a_file(operator)?;
    through_the_store(operator)
}

fn through_a_file(operator: &Operator) -> Result<()> {
    let saved = operator.tasks()?;
    operator.planned("back up to a file", || operator.follow("back-up"))?;
    let later = operator.client()?.create()?;
    operator.planned("refuse a truncated backup", || {
        operator.run("mkdir cut; head -c $(($(stat -c %s backup.tar) / 2)) backup.tar > cut/part")?;
        operator.is_refused(&block("restore")?.replace("backup.tar", "cut/part"), "damaged")?;
        // A transfer that ends early and reports success.
        operator.is_refused(&format!("cd cut; kubectl() {{ cat part; }}\n{}", block("back-up")?), "damaged")?;
        operator.run("test ! -e cut/backup.tar")
    })?;
    operator.expected.replace(saved);
    operator.disruptive("restore from a file", || operator.follow("restore"))?;
    ensure!(!operator.tasks()?.contains(&later), "the restore has kept a task that is newer than the backup");
    Ok(())
}

fn through_the_store(operator: &Operator) -> Result<()> {
    operator.follow("key")?;
    operator.planned("upload with the recipe", || {
        operator.run(&(operator.connection("admin")? + &block("upload")?))?;
        operator.follow("verify-upload")
    })?;
    operator.planned("schedule backups", || operator.follow("schedule-backups"))?;
    // The time of day must not add a file to the store.
    operator.run("kubectl patch cronjob queue-codeq-backup --patch 'spec: {suspend: true}'")?;
    // The recipe's backup lacks some of these tasks.
    let saved = operator.tasks()?;
    operator.planned("upload with the job", || operator.follow("run-backup"))?;
    operator.planned("store no failed backup", || {
        let before = operator.run(STORED)?;
        operator.is_refused(&(operator.connection("producer")? + &block("upload")?), "403")?;
        operator.run(FAILING_JOB)?;
        ensure!(operator.run(STORED)? == before, "a failed backup is in the store");
        Ok(())
    })?;

    operator.delete_cluster()?;
    operator.follow("reinstall")?;
    operator.wait_for_service()?;
    ensure!(operator.tasks()?.is_disjoint(&saved), "tasks have survived the deletion of the volumes");
    operator.expected.replace(saved);
    operator.disruptive("restore a deleted cluster from the store", || operator.follow("restore-from-store"))?;
    operator.has_voters(3)
}
