//! The limit on operators' actions, and the diagnostics that the application provides.

use std::pin::Pin;
use std::sync::OnceLock;

use tokio::sync::Semaphore;

/// Maximum number of concurrent administrative actions on a node. The node rejects further ones.
const ACTIONS_MAX: usize = 16;

/// Returns the diagnostics of a node for [`crate::bundle`]: file names and contents.
type Describe = Box<dyn Fn() -> Pin<Box<dyn Future<Output = Vec<(String, Vec<u8>)>> + Send>> + Send + Sync>;

pub(crate) struct AdminState {
    /// Limits the actions that this node performs at the same time.
    pub(super) action_permits: Semaphore,
    /// The diagnostics that the server adds.
    pub(super) diagnostics: OnceLock<Describe>,
    /// Returns this node's page `/cluster/status`, for members that collect the pages of all nodes.
    pub(crate) status_page: OnceLock<Box<dyn Fn() -> Vec<u8> + Send + Sync>>,
}

impl Default for AdminState {
    fn default() -> AdminState {
        AdminState {
            action_permits: Semaphore::new(ACTIONS_MAX),
            diagnostics: OnceLock::new(),
            status_page: OnceLock::new(),
        }
    }
}
