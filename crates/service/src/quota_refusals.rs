//! Remembers whose quotas have refused the requests of this node, for the alarm `quota-reached`.

use std::collections::BTreeMap;

use base::{Millis, Mono};
use parking_lot::Mutex;
use queue::Rejection;

/// A quota keeps refusing when it has refused for `LASTS`, with no pause as long as `PAUSE`. Clients wait for several
/// seconds between their tries.
const LASTS: Millis = Millis(10_000);
const PAUSE: Millis = Millis(30_000);

/// Maximum number of tenants that are watched at one time.
const TENANTS_MAX: usize = 1_000;

/// The recent refusals by tenant.
#[derive(Default)]
pub(crate) struct QuotaRefusals(Mutex<BTreeMap<Box<str>, Refusals>>);

struct Refusals {
    first: Mono,
    last: Mono,
    /// The name of the quota that has refused last.
    quota: &'static str,
    is_logged: bool,
}

impl QuotaRefusals {
    /// Records a rejection, if a quota has caused it.
    pub(crate) fn record(&self, tenant: &str, rejection: &Rejection, now: impl FnOnce() -> Mono) {
        let quota = match rejection {
            Rejection::TaskQuota { .. } => "live tasks",
            Rejection::ByteQuota { .. } => "bytes of payloads",
            Rejection::StorageQuota { .. } => "stored bytes",
            _ => return,
        };
        let (now, mut all) = (now(), self.0.lock());
        if let Some(known) = all.get_mut(tenant).filter(|known| now - known.last < PAUSE) {
            (known.last, known.quota) = (now, quota);
        } else if all.len() < TENANTS_MAX {
            all.insert(tenant.into(), Refusals { first: now, last: now, quota, is_logged: false });
        }
    }

    /// Forgets old refusals. Returns the text of the alarm, if a quota keeps refusing. Every client can read an alarm,
    /// so only the log names the tenants.
    pub(crate) fn alarm(&self, now: Mono) -> Option<String> {
        let mut all = self.0.lock();
        all.retain(|_, known| now - known.last < PAUSE);
        let mut count = 0;
        for (tenant, known) in all.iter_mut().filter(|(_, known)| known.last - known.first >= LASTS) {
            count += 1;
            if !std::mem::replace(&mut known.is_logged, true) {
                let text = format!("the quota of {} keeps refusing the tenant {tenant}", known.quota);
                tracing::warn!(event = "queue.quota.reached", tenant = &**tenant, "{text}");
            }
        }
        (count > 0).then(|| {
            format!("a quota keeps refusing {count} of the tenants; see queue.quota.reached in this member's log")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: Rejection = Rejection::StorageQuota { most: 1 };

    #[test]
    fn only_lasting_refusals_of_a_quota_raise_the_alarm() {
        let refusals = QuotaRefusals::default();
        let refuse = |tenant, rejection, seconds: u64| {
            refusals.record(tenant, &rejection, || Mono(1_000 * seconds));
            refusals.alarm(Mono(1_000 * seconds))
        };
        assert_eq!([0, 9, 40, 49].map(|seconds| refuse("acme", FULL, seconds)), [None, None, None, None]);
        assert_eq!([refuse("shop", FULL, 50), refuse("acme", Rejection::NotLive, 50)], [None, None]);
        let text = "a quota keeps refusing 1 of the tenants; see queue.quota.reached in this member's log";
        assert_eq!(refuse("acme", FULL, 50).as_deref(), Some(text));
        assert!(refuse("shop", FULL, 60).is_some_and(|text| text.contains("refusing 2 of")));
        assert_eq!(refusals.alarm(Mono(90_000)), None);
    }

    #[test]
    fn the_number_of_tenants_is_limited() {
        let refusals = QuotaRefusals::default();
        (0..2 * TENANTS_MAX).for_each(|tenant| refusals.record(&tenant.to_string(), &FULL, || Mono(0)));
        assert_eq!(refusals.0.lock().len(), TENANTS_MAX);
    }
}
