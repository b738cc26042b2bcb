//! The tasks that a handler adds to its batch.

use crate::children::Children;
use crate::error::Error;
use crate::task::Task;
use crate::worker::capacity;
use crate::worker::job::Job;

impl Job {
    /// Adds tasks or a child batch to the batch of this task, which ends only after them. Returns the id of the batch
    /// that has the tasks.
    ///
    /// # Errors
    /// See [`crate::Client::add_children`]. If the handler returns the error for a lack of capacity, the worker
    /// releases the task, and the attempt does not count.
    pub async fn add(&self, children: Children) -> Result<String, Error> {
        let Task { id, lease_token, .. } = self.task();
        self.client().add_children_with(id, lease_token, children, |call| capacity::call(self, call)).await
    }
}
