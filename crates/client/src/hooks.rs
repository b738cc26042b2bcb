//! The functions that a program has set to take part in the creation of tasks.

use std::fmt;
use std::sync::Arc;

use crate::error::Error;
use crate::streams::Receipt;
use crate::task::{Created, NewTask};

/// The hooks of a client, in the order in which they run.
#[derive(Clone, Default)]
pub(crate) struct Hooks {
    pub(crate) before: Vec<Arc<dyn Fn(NewTask) -> NewTask + Send + Sync>>,
    pub(crate) after: Vec<Arc<dyn Fn(&NewTask, &Result<Created, Error>) + Send + Sync>>,
}

impl Hooks {
    pub(crate) fn before_create(&self, task: NewTask) -> NewTask {
        self.before.iter().fold(task, |task, hook| hook(task))
    }

    pub(crate) fn after_create(&self, task: &NewTask, result: &Result<Created, Error>) {
        self.after.iter().for_each(|hook| hook(task, result));
    }

    /// Like [`Hooks::after_create`]. Builds the created task only if a hook needs it.
    pub(crate) fn after_receipt(&self, task: &NewTask, result: Result<Receipt, Error>) -> Result<Receipt, Error> {
        if self.after.is_empty() {
            return result;
        }
        let result = result.map(|receipt| receipt.of(task.clone()));
        self.after_create(task, &result);
        result.map(Box::new).map(Receipt::Described)
    }
}

impl fmt::Debug for Hooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hooks").field("before", &self.before.len()).field("after", &self.after.len()).finish()
    }
}
