//! Checks the values that an attempt saves for later ones.

use std::collections::BTreeMap;

use api::v1::limits::NAME_BYTES_MAX;
use api::{ApiResult, Code, Problem};
use queue::Rejection;
use queue::options::SAVED_BYTES_MAX;
use serde_json::value::RawValue;

use crate::caller::Caller;
use crate::error::LegacyErrorText;
use crate::operations::{self, Proposal};
use crate::report::check::ReportChecks;
use crate::report::request::{Lease, Report};
use crate::writing::refusal;

/// Size of a text beyond which its values are not parsed. It leaves room for escapes and white space.
const TEXT_BYTES_MAX: usize = 8 * SAVED_BYTES_MAX;

impl ReportChecks {
    /// Checks values for later attempts: the members of the object `state`.
    pub fn save<'a>(&self, caller: Caller<'a>, lease: Lease<'a>, state: Option<&RawValue>) -> Report<'a, ()> {
        self.report(lease, self.check_values(caller, lease, state), LegacyErrorText::Leases)
    }

    fn check_values(
        &self,
        caller: Caller<'_>,
        lease: Lease<'_>,
        state: Option<&RawValue>,
    ) -> ApiResult<Proposal<'static, ()>> {
        let invalid = |detail: String| Box::new(Problem::new(Code::InvalidField, detail).field("state"));
        if state.is_some_and(|state| state.get().len() > TEXT_BYTES_MAX) {
            return Err(refusal(&Rejection::StateTooLarge));
        }
        let values: BTreeMap<String, &RawValue> = serde_json::from_str(state.map_or("", RawValue::get))
            .map_err(|_| invalid("state must be an object with the values by name".into()))?;
        if values.keys().any(|name| !(1..=NAME_BYTES_MAX).contains(&name.len())) {
            return Err(invalid(format!("the name of a saved value must have 1 to {NAME_BYTES_MAX} bytes")));
        }
        let values: Vec<(&str, &str)> = values.iter().map(|(name, value)| (name.as_str(), value.get())).collect();
        let bytes: usize = values.iter().map(|(name, value)| name.len() + value.len()).sum();
        if bytes > SAVED_BYTES_MAX {
            return Err(refusal(&Rejection::StateTooLarge));
        }
        Ok(operations::save(lease.of_tenant(caller.tenant()), values).into_owned())
    }
}
