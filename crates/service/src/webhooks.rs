//! What requests and the sender of webhooks share.

use std::sync::Arc;

use config::settings::WebhookSettings;
use parking_lot::RwLock;

/// The current settings of webhooks.
#[derive(Default)]
pub struct Webhooks {
    /// Replaced when the configuration is reloaded.
    settings: RwLock<Arc<WebhookSettings>>,
}

impl Webhooks {
    /// Returns the shared form of `settings`.
    pub fn new(settings: WebhookSettings) -> Webhooks {
        Webhooks { settings: RwLock::new(Arc::new(settings)) }
    }

    /// Returns the current settings. The `Arc` stays the same until they change.
    pub fn settings(&self) -> Arc<WebhookSettings> {
        self.settings.read().clone()
    }

    /// Replaces the settings. Calls in progress keep the previous ones.
    pub fn set_settings(&self, settings: &WebhookSettings) {
        let mut current = self.settings.write();
        if **current != *settings {
            *current = Arc::new(settings.clone());
        }
    }
}
