//! Declares the schedules of a worker, and repeats the declaration while the worker runs.

use std::time::Duration;

use tokio::time::sleep;
use tracing::warn;

use crate::client::Client;
use crate::schedules::NewSchedule;

/// The pause after the first failure. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Runs until it is dropped.
pub(super) async fn run(client: Client, owner: String, schedules: Vec<NewSchedule>) {
    let mut pause = PAUSE_MIN;
    loop {
        match client.declare_schedules(&owner, &schedules).await {
            Ok(declared) => {
                pause = PAUSE_MIN;
                sleep(declared.renew_after.max(PAUSE_MIN)).await;
            }
            Err(error) => {
                warn!(name: "worker.schedules_not_declared", %owner, %error, "cannot declare the schedules");
                sleep(pause).await;
                pause = PAUSE_MAX.min(2 * pause);
            }
        }
    }
}
