//! The duties of every node, whether it leads or not. The crates that own their state do the work.

use std::sync::Arc;
use std::time::Duration;

use auth::{AuthSettings, KeyFetcher};
use cluster::AlarmKind;
use config::reload::Reload;
use observe::charts::Archivist;
use observe::live::Sampler;
use observe::traces::Exporter;
use service::shards::Node;

use crate::runner::Duty;

/// Interval between checks for changed files.
const FILES_INTERVAL: Duration = Duration::from_millis(500);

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

impl Duty for Sampler {
    async fn run(&mut self) {
        self.serve().await;
    }

    async fn finish(&mut self) {
        self.flush().await;
    }
}

/// It blocks for one transaction at a time, so it must not share its thread.
impl Duty for Archivist {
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
