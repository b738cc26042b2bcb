//! Retry rules: when to retry a call and how long to pause. All functions are pure.
//!
//! | result of the attempt | idempotent request | other request |
//! |---|---|---|
//! | not sent, no connection | retry: at the other servers, once more, then with pauses | same |
//! | server cannot accept it (429, 503, 507) | retry after the time that the server named | same |
//! | sent, but no usable answer; 504 | retry | fail with `Unknown` |
//! | a proxy's 404, 408 or 429 | retry | same |
//! | another refusal of a proxy, a redirect, an untrusted certificate | try each other server once | same |
//! | refused | fail with `Refused` | same |

use std::time::Duration;

use crate::error::Problem;

/// Whether the client retries a request that may have had an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// The request is idempotent, as reads, creations with an idempotency key and requests with a lease token are.
    Always,
    /// Retry only if the request certainly had no effect.
    IfDefinite,
}

/// The reason why an attempt failed.
#[derive(Debug)]
pub(crate) enum AttemptError {
    /// The request was not sent: there was no connection.
    NotSent(String),
    /// The request was not sent, because the TLS handshake failed. It would fail again.
    Untrusted(String),
    /// The request was sent, but no usable answer arrived.
    Lost(String),
    /// The server answered with an error.
    Problem(Box<Problem>),
}

/// The next step after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    /// Retry after this time. `None` uses [`backoff`].
    Again(Option<Duration>),
    /// Try the servers that the call has not tried yet.
    Elsewhere,
    /// Do not retry.
    End,
}

impl AttemptError {
    /// The response has an error status, but is not from a codeq server. A proxy that refuses or redirects a request
    /// has not passed it on. After 502 or 504, it may have.
    pub(crate) fn foreign(url: &str, status: u16) -> AttemptError {
        let text = format!("{url}: status {status}, but the response is not from a codeq server");
        match status {
            ..500 => AttemptError::Problem(Box::new(Problem::foreign(status, text))),
            500.. => AttemptError::Lost(text),
        }
    }

    /// All probes have failed, so the request was not sent.
    pub(crate) fn of_probes(failures: &[AttemptError]) -> AttemptError {
        let text = failures.iter().map(AttemptError::text).collect::<Vec<_>>().join("; ");
        let is_untrusted = failures.iter().all(|failure| matches!(failure, AttemptError::Untrusted(_)));
        if is_untrusted { AttemptError::Untrusted(text) } else { AttemptError::NotSent(text) }
    }

    pub(crate) fn is_definite(&self) -> bool {
        match self {
            AttemptError::NotSent(_) | AttemptError::Untrusted(_) => true,
            AttemptError::Lost(_) => false,
            AttemptError::Problem(problem) => problem.definite,
        }
    }

    /// Whether no server has refused the request.
    pub(crate) fn is_cut_short(&self) -> bool {
        matches!(self, AttemptError::NotSent(_)) || !self.is_definite()
    }

    /// The next step for a request with this retry policy.
    pub(crate) fn next(&self, repeat: Repeat) -> RetryDecision {
        if !self.is_definite() && repeat == Repeat::IfDefinite {
            return RetryDecision::End;
        }
        match self {
            AttemptError::Untrusted(_) => RetryDecision::Elsewhere,
            AttemptError::Problem(problem) if problem.is_local() => RetryDecision::Elsewhere,
            AttemptError::Problem(problem) if problem.is_final() => RetryDecision::End,
            AttemptError::Problem(problem) => RetryDecision::Again(problem.retry_after()),
            AttemptError::NotSent(_) | AttemptError::Lost(_) => RetryDecision::Again(None),
        }
    }

    pub(crate) fn text(&self) -> String {
        match self {
            AttemptError::NotSent(why) | AttemptError::Untrusted(why) | AttemptError::Lost(why) => why.clone(),
            AttemptError::Problem(problem) => problem.to_string(),
        }
    }
}

/// The pause after the first failed attempt.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The longest pause.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Like [`backoff`], but the first attempt is repeated at once: it may have ended with a leader, and the servers hold
/// the next one until they have another leader.
pub(crate) fn repetition_pause(tries: u32, jitter: f64) -> Duration {
    if tries <= 1 { Duration::ZERO } else { backoff(tries - 1, jitter) }
}

/// The pause after `tries` failed attempts. It doubles with each attempt. `jitter` (0 to 1) shortens it by up to half,
/// so that clients that failed together do not retry together.
pub(crate) fn backoff(tries: u32, jitter: f64) -> Duration {
    let whole = BACKOFF_MIN.saturating_mul(1 << tries.saturating_sub(1).min(10)).min(BACKOFF_MAX);
    whole.mul_f64(1.0 - jitter.clamp(0.0, 1.0) / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(status: u16, definite: bool) -> AttemptError {
        let text = format!("{{\"code\":\"x\",\"definite\":{definite},\"retryAfterMs\":700}}");
        AttemptError::Problem(Box::new(Problem::read(status, text.as_bytes()).expect("it is one")))
    }

    /// Checks each row of the table at the top of this file.
    #[test]
    fn what_may_have_happened_is_repeated_only_where_that_is_harmless() {
        let (again, named) = (RetryDecision::Again(None), RetryDecision::Again(Some(Duration::from_millis(700))));
        for (failure, always, if_definite) in [
            (AttemptError::NotSent("refused".into()), again, again),
            (AttemptError::Lost("reset".into()), again, RetryDecision::End),
            (problem(429, true), named, named),
            (problem(503, true), named, named),
            (problem(507, true), named, named),
            (problem(504, false), named, RetryDecision::End),
            (problem(500, false), named, RetryDecision::End),
            (AttemptError::foreign("a", 308), RetryDecision::Elsewhere, RetryDecision::Elsewhere),
            (AttemptError::foreign("a", 413), RetryDecision::End, RetryDecision::End),
            (AttemptError::foreign("a", 404), again, again),
            (problem(404, true), RetryDecision::End, RetryDecision::End),
            (AttemptError::foreign("a", 429), again, again),
            (AttemptError::foreign("a", 502), again, RetryDecision::End),
            (AttemptError::Untrusted("unknown issuer".into()), RetryDecision::Elsewhere, RetryDecision::Elsewhere),
            (problem(409, true), RetryDecision::End, RetryDecision::End),
            (problem(500, true), RetryDecision::End, RetryDecision::End),
        ] {
            assert_eq!(failure.next(Repeat::Always), always, "{failure:?}");
            assert_eq!(failure.next(Repeat::IfDefinite), if_definite, "{failure:?}");
        }
    }

    #[test]
    fn pauses_double_up_to_the_longest_one_and_are_spread() {
        let ms = |tries, jitter| backoff(tries, jitter).as_millis();
        assert_eq!([ms(1, 0.0), ms(2, 0.0), ms(3, 0.0), ms(9, 0.0), ms(u32::MAX, 0.0)], [50, 100, 200, 2000, 2000]);
        assert_eq!([ms(1, 1.0), ms(9, 0.5)], [25, 1500]);
        assert_eq!([1, 2, 3].map(|tries| repetition_pause(tries, 0.0).as_millis()), [0, 50, 100]);
    }
}
