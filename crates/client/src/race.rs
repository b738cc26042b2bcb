//! Finds the first of several candidates that works, as RFC 8305 does for the addresses of a name.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::timeout;

/// Time after which the next attempt starts.
pub(crate) const HEAD_START: Duration = Duration::from_millis(250);

/// Starts the attempts in order: each one after [`HEAD_START`], or at once after a failure. Earlier attempts continue.
/// Returns the first success, or all failures.
pub(crate) async fn first_success<T, E, F: Future<Output = Result<T, E>>>(attempts: Vec<F>) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter();
    let (mut running, mut failures) = (Vec::new(), Vec::new());
    loop {
        running.extend(waiting.next().map(Box::pin));
        if running.is_empty() {
            return Err(failures);
        }
        match timeout(HEAD_START, first_to_end(&mut running)).await {
            Ok(Ok(success)) => return Ok(success),
            Ok(Err(failure)) => failures.push(failure),
            Err(_) => {}
        }
    }
}

/// Waits until one of the futures ends, and removes it.
async fn first_to_end<F: Future>(running: &mut Vec<Pin<Box<F>>>) -> F::Output {
    let (index, output) = poll_fn(|context| {
        for (index, future) in running.iter_mut().enumerate() {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready((index, output));
            }
        }
        Poll::Pending
    })
    .await;
    drop(running.remove(index));
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: Duration = Duration::from_secs(3_600);

    async fn after(delay: Duration, result: Result<u8, u8>) -> Result<u8, u8> {
        tokio::time::sleep(delay).await;
        result
    }

    #[tokio::test]
    async fn a_silent_attempt_blocks_no_other_and_a_slow_one_keeps_its_chance() {
        let now = |result| after(Duration::ZERO, result);
        assert_eq!(first_success(vec![after(NEVER, Ok(1)), now(Err(2)), now(Ok(3))]).await, Ok(3));
        assert_eq!(first_success(vec![after(2 * HEAD_START, Ok(1)), after(NEVER, Ok(2))]).await, Ok(1));
        assert_eq!(first_success(vec![now(Err(1)), now(Err(2))]).await, Err(vec![1, 2]));
    }
}
