//! The bytes of the cluster-wide settings and of the policies of queues, in the log and in the checkpoint.

use std::sync::Arc;

use base::Millis;
use base::codec::{Malformed, Reader, Write};

use crate::types::backoff::{Backoff, BackoffPolicy};
use crate::types::policy::{HISTORY_ENTRIES_MAX, LeaseBounds, Policy, Retention};
use crate::types::queue_policy::QueuePolicy;

impl Policy {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        let place = BackoffPolicy::NAMES.iter().position(|(policy, _)| *policy == self.backoff.policy);
        bytes.put_u8(place.expect("every policy has a name") as u8);
        for millis in [
            self.lease.default,
            self.lease.min,
            self.lease.max,
            self.backoff.base,
            self.backoff.max,
            self.idempotency_window,
            self.retention.completed,
            self.retention.failed,
            self.retention.dead,
        ] {
            bytes.put_varint(millis.0);
        }
        bytes.put_varint(u64::from(self.max_attempts));
        bytes.put_varint(self.error_bytes_max as u64);
        bytes.put_varint(u64::from(self.history_entries_max));
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Policy, Malformed> {
        let (policy, _) = BackoffPolicy::NAMES.get(usize::from(reader.u8()?)).ok_or(Malformed)?;
        let mut millis = || reader.varint().map(Millis);
        Ok(Policy {
            lease: LeaseBounds { default: millis()?, min: millis()?, max: millis()? },
            backoff: Backoff { policy: *policy, base: millis()?, max: millis()? },
            idempotency_window: millis()?,
            retention: Retention { completed: millis()?, failed: millis()?, dead: millis()? },
            max_attempts: reader.narrow()?,
            error_bytes_max: reader.narrow()?,
            history_entries_max: if reader.is_empty() { HISTORY_ENTRIES_MAX } else { reader.narrow()? },
        })
    }
}

/// Appends the policy of a queue, or its absence.
pub(crate) fn put_queue_policy(policy: Option<&QueuePolicy>, bytes: &mut Vec<u8>) {
    bytes.put_bytes(policy.map(QueuePolicy::to_json).unwrap_or_default().as_bytes());
}

pub(crate) fn queue_policy(r: &mut Reader<'_>) -> Result<Option<Arc<QueuePolicy>>, Malformed> {
    match r.text()? {
        "" => Ok(None),
        json => Ok(Some(Arc::new(QueuePolicy::from_json(json)?))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Data written before histories had a limit decodes with the default.
    #[test]
    fn a_policy_without_a_limit_of_histories_has_the_default() {
        let policy = Policy { history_entries_max: 7, max_attempts: 9, ..Policy::default() };
        let mut bytes = Vec::new();
        policy.encode(&mut bytes);
        assert_eq!(Policy::decode(&mut Reader::new(&bytes)), Ok(policy));
        bytes.pop();
        let before = Policy { history_entries_max: HISTORY_ENTRIES_MAX, ..policy };
        assert_eq!(Policy::decode(&mut Reader::new(&bytes)), Ok(before));
    }
}
