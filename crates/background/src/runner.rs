//! Runs duties in a thread, starts them again after a panic, and stops them.

use std::collections::BTreeSet;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::LocalSet;

/// Pause before a duty starts again after a panic. It doubles from the first value to the last.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(30));

/// A duty has recovered once it has run this long without a panic.
const RECOVERED_AFTER: Duration = Duration::from_secs(600);

/// Work that continues for as long as the server runs.
pub(super) trait Duty: Send + 'static {
    /// Does the work. At the stop, the future is dropped wherever it waits. It must not block, because that delays the
    /// other duties of its thread, and the stop. After a panic, it is called again.
    async fn run(&mut self);

    /// Does what must be done after `run` and before the thread ends. It must limit its own time.
    async fn finish(&mut self) {}
}

/// The duties that have panicked and not yet recovered.
pub(super) struct Failures {
    names: Mutex<BTreeSet<&'static str>>,
    /// Raises the alarm with this text, or clears it.
    alarm: Box<dyn Fn(Option<String>) + Send + Sync>,
}

impl Failures {
    pub(super) fn new(alarm: impl Fn(Option<String>) + Send + Sync + 'static) -> Arc<Failures> {
        Arc::new(Failures { names: Mutex::default(), alarm: Box::new(alarm) })
    }

    fn set(&self, name: &'static str, has_failed: bool) {
        let mut names = self.names.lock();
        if if has_failed { names.insert(name) } else { names.remove(name) } {
            let all = names.iter().copied().collect::<Vec<_>>().join(", ");
            (self.alarm)((!all.is_empty()).then(|| {
                format!("{all} failed with an internal error and was started again; report the panic in the log")
            }));
        }
    }
}

/// Runs a duty until it returns.
async fn persist<D: Duty>(duty: &mut D, failures: &Failures, recovered_after: Duration) {
    let name = std::any::type_name::<D>();
    let mut pause = PAUSES.0;
    loop {
        let mut run = pin!(AssertUnwindSafe(duty.run()).catch_unwind());
        let outcome = match tokio::time::timeout(recovered_after, &mut run).await {
            Ok(outcome) => outcome,
            Err(_) => {
                failures.set(name, false);
                pause = PAUSES.0;
                run.await
            }
        };
        if outcome.is_ok() {
            return;
        }
        failures.set(name, true);
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSES.1);
    }
}

/// Starts a duty, which ends when the channel is closed.
type Start = Box<dyn FnOnce(watch::Receiver<()>, Arc<Failures>) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// A thread with its duties, before its start.
pub(super) struct Runner {
    name: &'static str,
    duties: Vec<Start>,
}

impl Runner {
    /// Returns a runner without duties, whose thread has this name.
    pub(super) fn new(name: &'static str) -> Runner {
        Runner { name, duties: Vec::new() }
    }

    /// Adds a duty.
    pub(super) fn with(mut self, mut duty: impl Duty) -> Runner {
        self.duties.push(Box::new(move |mut stop, failures| {
            Box::pin(async move {
                tokio::select! {
                    biased;
                    _ = stop.changed() => {}
                    () = persist(&mut duty, &failures, RECOVERED_AFTER) => {}
                }
                duty.finish().await;
            })
        }));
        self
    }

    /// Starts the thread.
    ///
    /// # Errors
    /// The operating system cannot create a thread or a runtime.
    pub(super) fn start(self, failures: Arc<Failures>) -> io::Result<Running> {
        let (stop, stopped) = watch::channel(());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let run = move || {
            let tasks = LocalSet::new();
            for start in self.duties {
                tasks.spawn_local(start(stopped.clone(), failures.clone()));
            }
            runtime.block_on(tasks);
            // A name look-up or the write of a backup can block for a long time.
            runtime.shutdown_background();
        };
        let thread = std::thread::Builder::new().name(self.name.into()).spawn(run)?;
        Ok(Running { stop: Some(stop), thread: Some(thread) })
    }
}

/// A thread that runs duties. Dropping it stops them, and waits until they have finished.
pub(super) struct Running {
    stop: Option<watch::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            // The panic handler has already logged a panic.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    /// Reports its steps, and waits for a blocking call that returns only when the test ends.
    struct Stuck {
        steps: Sender<&'static str>,
        call: Option<std::sync::mpsc::Receiver<()>>,
    }

    impl Duty for Stuck {
        async fn run(&mut self) {
            let (call, steps) = (self.call.take().expect("it runs once"), self.steps.clone());
            let blocking = move || steps.send("running").is_ok() && call.recv().is_ok();
            tokio::task::spawn_blocking(blocking).await.expect("it does not panic");
        }

        async fn finish(&mut self) {
            self.steps.send("finished").expect("the test listens");
        }
    }

    /// Panics at its first run, and reports the second one.
    struct Broken {
        has_run: bool,
        steps: Sender<String>,
    }

    impl Duty for Broken {
        async fn run(&mut self) {
            assert!(std::mem::replace(&mut self.has_run, true), "a bug in a duty");
            self.steps.send("running again".into()).expect("the test listens");
            std::future::pending().await
        }
    }

    /// Goal: the stop waits for the last work of a duty, but not for a blocked call.
    #[test]
    fn a_stop_interrupts_a_duty_and_waits_until_it_has_finished() {
        let (steps, reported) = channel();
        let (_release, call) = channel();
        let runner = Runner::new("duties").with(Stuck { steps, call: Some(call) });
        let running = runner.start(Failures::new(drop)).expect("a thread starts");
        assert_eq!(reported.recv(), Ok("running"));
        drop(running);
        assert_eq!(reported.try_recv(), Ok("finished"));
    }

    /// Goal: a duty that panics runs again, and an alarm names it until it has recovered.
    #[tokio::test]
    async fn a_duty_that_panics_is_restarted_with_an_alarm() {
        let (steps, reported) = channel();
        let alarms = steps.clone();
        let (clear, mut cleared) = watch::channel(false);
        let failures = Failures::new(move |text| {
            clear.send_replace(text.is_none());
            alarms.send(text.unwrap_or("cleared".into())).unwrap();
        });
        let mut duty = Broken { has_run: false, steps };
        let recovery = tokio::time::timeout(Duration::from_secs(60), cleared.wait_for(|is_cleared| *is_cleared));
        tokio::select! {
            () = persist(&mut duty, &failures, Duration::from_millis(1)) => panic!("the duty has ended"),
            _ = recovery => {}
        }
        let steps: Vec<String> = reported.try_iter().collect();
        assert!(steps[0].contains("Broken failed with an internal error"), "{steps:?}");
        assert_eq!(steps[1..], ["running again", "cleared"]);
    }
}
