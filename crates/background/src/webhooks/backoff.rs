//! Decides how long a callback waits after a failed try.

use std::time::Duration;

use base::Millis;
use config::settings::WebhookSettings;

/// The longest delay that a receiver can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Returns the delay after try number `tries`: doubled with each try, or what the receiver has `asked` for if that is
/// longer. `random` adds up to a fifth, so that results that failed together do not return together. Near the maximum
/// it subtracts instead.
pub(super) fn delay(settings: &WebhookSettings, tries: u32, asked: Option<Duration>, random: u64) -> Millis {
    let doubled = settings.backoff_base.0.saturating_mul(2_u64.saturating_pow(tries.saturating_sub(1)));
    let longest = doubled.saturating_add(doubled / 5).min(settings.backoff_max.0);
    let own = longest - random % (longest / 6 + 1);
    let asked = asked.unwrap_or_default().min(RETRY_AFTER_MAX).as_millis() as u64;
    Millis(own.max(asked + random % (asked / 5 + 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_tries_last_more_than_a_day_whatever_the_jitter_is() {
        let settings = WebhookSettings::default();
        let all = |tries| {
            (0..=600_000).step_by(200).map(move |random| delay(&WebhookSettings::default(), tries, None, random).0)
        };
        assert_eq!((all(1).min(), all(1).max()), (Some(2_000), Some(2_400)));
        assert_eq!((all(100).min(), all(100).max()), (Some(3_000_000), Some(3_600_000)));
        assert!((1..settings.tries_max).filter_map(|tries| all(tries).min()).sum::<u64>() > 24 * 3_600_000);
    }

    #[test]
    fn a_receiver_can_ask_for_up_to_a_day() {
        // Mon, 28 Dec 2026 10:00:00 GMT
        let now = std::time::UNIX_EPOCH + Duration::from_secs(1_798_452_000);
        let after = |text| delay(&WebhookSettings::default(), 1, outbound::retry_after(text, now), 0).0;
        assert_eq!(["45", "Mon, 28 Dec 2026 12:00:00 GMT", "9999999"].map(after), [45_000, 7_200_000, 86_400_000]);
        assert_eq!(["0", "-1", "soon", "Mon, 28 Dec 2026 09:00:00 GMT"].map(after), [2_400; 4]);
    }
}
