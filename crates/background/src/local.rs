//! The duties of every node, whether it leads or not. The crates that own their state do the work.

use std::sync::Arc;
use std::time::Duration;

use auth::{AuthSettings, KeyFetcher};
use cluster::AlarmKind;
use config::reload::Reload;
use observe::charts::ChartWriter;
use observe::live::Sampler;
use observe::log_output;
use observe::traces::Exporter;
use service::shards::Node;

use crate::runner::Duty;

/// Interval between checks for changed files.
const FILES_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between checks of the log output.
const OUTPUT_INTERVAL: Duration = Duration::from_secs(1);

/// Reloads the files that have changed. The node has an alarm while a certificate is not valid yet or expires soon.
pub(super) struct FileWatch {
    reload: Arc<Reload>,
    node: Node,
}

impl FileWatch {
    /// Returns `None` if the server has no files to watch.
    pub(super) fn new(reload: &Arc<Reload>, node: &Node) -> Option<FileWatch> {
        reload.has_files().then(|| FileWatch { reload: reload.clone(), node: node.clone() })
    }
}

impl Duty for FileWatch {
    async fn run(&mut self) {
        loop {
            tokio::time::sleep(FILES_INTERVAL).await;
            let reload = self.reload.clone();
            // The panic handler has already logged a panic.
            let _ = tokio::task::spawn_blocking(move || reload.if_changed()).await;
            self.node.set_alarm(AlarmKind::CertExpiry, self.reload.certificate_alarm());
        }
    }
}

/// Keeps the keys of the issuers of tokens up to date. The node has an alarm while a key server is away.
pub(super) struct IssuerKeys {
    fetcher: KeyFetcher,
    node: Node,
}

impl IssuerKeys {
    /// Returns `None` if the server accepts no issuer.
    pub(super) fn new(settings: &AuthSettings, node: &Node) -> Option<IssuerKeys> {
        Some(IssuerKeys { fetcher: KeyFetcher::new(settings)?, node: node.clone() })
    }
}

impl Duty for IssuerKeys {
    async fn run(&mut self) {
        self.fetcher.run(|text| self.node.set_alarm(AlarmKind::KeysAway, text)).await;
    }
}

/// Raises an alarm while the log output is blocked, and afterwards logs how many lines are missing.
pub(super) struct OutputWatch {
    node: Node,
    /// Number of dropped lines that were logged.
    logged: usize,
}

impl OutputWatch {
    pub(super) fn new(node: &Node) -> OutputWatch {
        OutputWatch { node: node.clone(), logged: 0 }
    }
}

impl Duty for OutputWatch {
    async fn run(&mut self) {
        loop {
            tokio::time::sleep(OUTPUT_INTERVAL).await;
            let dropped = log_output::dropped() - self.logged;
            let text = log_output::blocked_for().map(|waited| {
                let seconds = waited.as_secs();
                format!(
                    "nobody has read standard error for {seconds} s, {dropped} lines dropped; check the log collector"
                )
            });
            if text.is_none() && dropped > 0 {
                tracing::warn!(
                    event = "log.dropped",
                    lines = dropped,
                    "dropped {dropped} log lines: the output was blocked"
                );
                self.logged += dropped;
            }
            self.node.set_alarm(AlarmKind::OutputBlocked, text);
        }
    }
}

impl Duty for Sampler {
    async fn run(&mut self) {
        self.serve().await;
    }

    async fn finish(&mut self) {
        self.flush().await;
    }
}

/// It blocks for one transaction at a time, so it must not share its thread.
impl Duty for ChartWriter {
    async fn run(&mut self) {
        self.serve().await;
    }

    async fn finish(&mut self) {
        self.close();
    }
}

impl Duty for Exporter {
    async fn run(&mut self) {
        self.export().await;
    }

    async fn finish(&mut self) {
        self.flush().await;
    }
}
