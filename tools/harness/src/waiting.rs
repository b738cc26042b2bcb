//! Waiting for conditions, bounds on durations, and free addresses.
//!
//! A slow machine makes a test slower, never wrong: a test waits for up to [`PATIENCE`], and [`check_duration`] fails
//! only in a timed run.

use std::fmt::Debug;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

/// How long a test waits for something that must happen. Only a fault takes this long.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// The shortest and the longest pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Repeats `attempt`, with pauses, until it succeeds. Use it for state that no event reports.
///
/// # Errors
/// Returns the last error after `longest`.
pub fn eventually<T>(longest: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let begun = Instant::now();
    loop {
        let attempted = Instant::now();
        match attempt() {
            Ok(done) => return Ok(done),
            Err(failure) => std::thread::sleep(pause(failure, longest, begun, attempted)?),
        }
    }
}

/// [`eventually`] for asynchronous attempts.
///
/// # Errors
/// Returns the last error after `longest`.
pub async fn eventually_async<T>(longest: Duration, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let begun = Instant::now();
    loop {
        let attempted = Instant::now();
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(failure) => tokio::time::sleep(pause(failure, longest, begun, attempted)?).await,
        }
    }
}

/// The short form of [`eventually_async`]: repeats `look` until `is_so` accepts its value, and returns that value.
///
/// # Panics
/// After [`PATIENCE`], with `what` and the last value.
pub async fn until<T: Debug, F: Future<Output = T>>(
    what: &str,
    mut look: impl FnMut() -> F,
    mut is_so: impl FnMut(&T) -> bool,
) -> T {
    let begun = Instant::now();
    loop {
        let attempted = Instant::now();
        let seen = look().await;
        if is_so(&seen) {
            return seen;
        }
        assert!(begun.elapsed() < PATIENCE, "{what}: timed out after {PATIENCE:?}; the last value is {seen:?}");
        tokio::time::sleep(pause_after(attempted)).await;
    }
}

/// Returns the pause after a failed attempt, or the failure if the time is over.
fn pause(failure: anyhow::Error, longest: Duration, begun: Instant, attempted: Instant) -> Result<Duration> {
    if begun.elapsed() >= longest {
        return Err(failure.context(format!("timed out after {longest:?}")));
    }
    Ok(pause_after(attempted))
}

/// An expensive attempt, such as one that starts a process, gets a longer pause, which leaves the processors to the
/// server.
fn pause_after(attempted: Instant) -> Duration {
    (attempted.elapsed() * 3).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// The variable that marks a timed run: one on an idle machine, which asserts upper bounds on durations.
pub const TIMED: &str = "CODEQ_TEST_TIMED";

/// Whether this is a timed run. Only such a run may fail because something was slow.
pub fn is_timed() -> bool {
    std::env::var_os(TIMED).is_some_and(|value| !value.is_empty())
}

/// Checks an upper bound on the duration of `what`.
///
/// # Errors
/// Fails if this is a timed run and `took` is `longest` or more.
pub fn check_duration(what: &str, took: Duration, longest: Duration) -> Result<()> {
    ensure!(took < longest || !is_timed(), "{what} took {took:?}; the bound is {longest:?}");
    Ok(())
}

/// Ports below the range that operating systems use for outgoing connections, so that a restarted server finds its port
/// free.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// Returns free loopback addresses that this process has not received before.
///
/// # Errors
/// Fails if there are not enough free ports.
pub fn free_addrs(count: usize) -> Result<Vec<SocketAddr>> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let width = u32::from(PORTS.end - PORTS.start);
    // Start at a different port in each process, to avoid collisions.
    let first = std::process::id().wrapping_mul(2_654_435_761) % width;
    let mut found = Vec::new();
    for _ in 0..width {
        let port = PORTS.start + ((first + NEXT.fetch_add(1, Ordering::Relaxed)) % width) as u16;
        if TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok() {
            found.push(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        }
        if found.len() == count {
            return Ok(found);
        }
    }
    bail!("fewer than {count} free ports from {} to {}", PORTS.start, PORTS.end)
}
