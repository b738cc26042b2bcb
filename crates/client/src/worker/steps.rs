//! The saved state of a task, and the named steps that build on it.

use api::Code;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};

use crate::lock::lock;
use crate::worker::capacity;
use crate::worker::failure::Failure;
use crate::worker::job::{Job, Saved};

impl Job {
    /// Runs `work` and saves its value, unless an earlier attempt has finished the step `name`. Returns that value.
    ///
    /// A step runs again if its attempt ends before the value is saved. All values of a task have at most 64 KiB.
    ///
    /// ```
    /// # use codeq_client::{Failure, Job};
    /// # async fn charge() -> Result<String, Failure> { Ok("ch_1".into()) }
    /// # async fn ship(_: &str) -> Result<u32, Failure> { Ok(7) }
    /// async fn order(job: Job) -> Result<u32, Failure> {
    ///     let payment = job.step("charge", charge()).await?;
    ///     job.step("ship", ship(&payment)).await
    /// }
    /// ```
    ///
    /// # Errors
    /// `work` fails, or the value cannot be saved. The failure is permanent if the value is too large, does not match
    /// `T`, or this attempt has begun the step before and has not failed in it.
    pub async fn step<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let (is_first, saved) =
            self.with_saved(|saved| (saved.steps.insert(name.into()), saved.values.get(name).cloned()));
        if !is_first {
            return Err(Failure::permanent(format!("two steps of this attempt have the name {name:?}")));
        }
        let value = match saved {
            Some(value) => Ok(value),
            None => self.run_step(name, work).await,
        };
        if value.is_err() {
            self.with_saved(|saved| saved.steps.remove(name));
        }
        parse(name, &value?)
    }

    async fn run_step<T: Serialize>(
        &self,
        name: &str,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Box<RawValue>, Failure> {
        let value = encode(name, &work.await?)?;
        self.store(name, value.clone()).await.map(|()| value)
    }

    /// Returns the value that this attempt or an earlier one has saved under `name`.
    ///
    /// # Errors
    /// The value does not match `T`. This failure is permanent.
    pub async fn saved<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Failure> {
        let value = self.with_saved(|saved| saved.values.get(name).cloned());
        value.map(|value| parse(name, &value)).transpose()
    }

    /// Saves a value for later attempts, such as the position in a long file. It replaces an earlier one with its name.
    ///
    /// # Errors
    /// The value cannot be saved. The failure is permanent if it is too large.
    pub async fn save(&self, name: &str, value: &impl Serialize) -> Result<(), Failure> {
        self.store(name, encode(name, value)?).await
    }

    async fn store(&self, name: &str, value: Box<RawValue>) -> Result<(), Failure> {
        let call = self.client().save_call(&self.task().id, &self.task().lease_token, name, &value)?;
        match capacity::call(self, call).await {
            Ok(_) => {
                self.with_saved(|saved| saved.values.insert(name.into(), value));
                Ok(())
            }
            Err(error) if error.is(Code::StateTooLarge) || error.is(Code::InvalidField) => {
                Err(Failure::from(error).without_retry())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Calls `act` with the saved state, which begins as that of the claimed task.
    fn with_saved<T>(&self, act: impl FnOnce(&mut Saved) -> T) -> T {
        let claimed = || Box::new(Saved { values: self.task().saved_state.clone(), ..Saved::default() });
        act(lock(&self.held().saved).get_or_insert_with(claimed))
    }
}

fn encode(name: &str, value: &impl Serialize) -> Result<Box<RawValue>, Failure> {
    to_raw_value(value).map_err(|why| Failure::permanent(format!("the value of {name:?} is not JSON: {why}")))
}

fn parse<T: DeserializeOwned>(name: &str, value: &RawValue) -> Result<T, Failure> {
    serde_json::from_str(value.get())
        .map_err(|why| Failure::permanent(format!("the saved value of {name:?} has another type: {why}")))
}
