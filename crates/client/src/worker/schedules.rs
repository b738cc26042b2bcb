//! Declares the schedules of a worker, and repeats the declaration while the worker runs.

use std::time::Duration;

use api::Code;
use tokio::time::sleep;
use tracing::warn;

use crate::client::Client;
use crate::error::Error;
use crate::schedules::NewSchedule;

/// The pause after the first failure. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Runs until it is dropped.
pub(super) async fn run(client: Client, owner: String, schedules: Vec<NewSchedule>) {
    let mut unset = schedules.clone();
    let (mut pause, mut has_warned) = (PAUSE_MIN, false);
    loop {
        // With repeats, `upgrade_in_progress` would delay the schedules by the client's patience.
        match client.declare_within(&owner, &schedules, Some(Duration::ZERO)).await {
            Ok(declared) => {
                // Setting them singly from now on could overwrite those of a newer version.
                unset.clear();
                pause = PAUSE_MIN;
                sleep(declared.renew_after.max(PAUSE_MIN)).await;
                continue;
            }
            Err(error) if lacks_owners(&error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    warn!(
                        name: "worker.no_schedule_owners",
                        %owner,
                        %error,
                        "the server does not support owners of schedules; removed schedules stay until you delete them"
                    );
                }
                unset = set_singly(&client, unset).await;
            }
            Err(error) => warn!(name: "worker.schedules_not_declared", %owner, %error, "cannot declare the schedules"),
        }
        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}

fn lacks_owners(error: &Error) -> bool {
    [Code::RouteNotFound, Code::MethodNotAllowed, Code::UpgradeInProgress]
        .iter()
        .any(|code| code.name() == error.code())
}

/// Returns the schedules that it could not set.
async fn set_singly(client: &Client, schedules: Vec<NewSchedule>) -> Vec<NewSchedule> {
    let mut unset = Vec::new();
    for schedule in schedules {
        if let Err(error) = client.set_schedule(&schedule).await {
            warn!(name: "worker.schedule_not_set", schedule = %schedule.name, %error, "cannot set a schedule");
            unset.push(schedule);
        }
    }
    unset
}
