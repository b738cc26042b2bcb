//! Runs the workload of one connection. All workloads except `sdk` and `stream` consist of HTTP requests.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;

use crate::bench::connection::{Connection, RECONNECT_DELAY, Role, Target};
use crate::bench::measurement::{Measurement, Samples};
use crate::bench::options::Workload;
use crate::bench::stream;

/// One connection and its workload.
pub(super) struct Worker {
    pub(super) number: u32,
    pub(super) shared: Arc<Measurement>,
    pub(super) samples: Rc<RefCell<Samples>>,
    /// When the next request is due, in an open loop.
    pub(super) due: Option<Instant>,
    pub(super) start: Instant,
    pub(super) sent: u64,
}

impl Worker {
    pub(super) async fn run(&mut self) -> Result<()> {
        if self.shared.args.workload == Workload::Stream {
            return self.stream().await;
        }
        let mut connection = self.target().connect().await?;
        let mut own = None;
        while !self.shared.stop.load(Ordering::Relaxed) {
            let done = match self.shared.args.workload {
                Workload::Create => self.create(&mut connection).await.map(drop),
                Workload::Work => self.work(&mut connection).await,
                Workload::Cycle => match self.create(&mut connection).await {
                    Ok(_) => self.work(&mut connection).await,
                    Err(error) => Err(error),
                },
                Workload::Read => self.read(&mut connection, &mut own).await,
                Workload::LongPoll => self.long_poll(&mut connection).await,
                Workload::Sdk | Workload::Stream => unreachable!("they have other connections"),
            };
            if let Err(error) = done {
                self.on_error(&error).await;
            }
        }
        Ok(())
    }

    async fn stream(&mut self) -> Result<()> {
        let command = format!("bench-{}", self.command());
        let key = self.shared.args.key(self.number).unwrap_or_default();
        while !self.shared.stop.load(Ordering::Relaxed) {
            if let Err(error) = stream::run(self.target(), &command, &key, &self.shared, &self.samples).await {
                self.on_error(&error).await;
            }
        }
        Ok(())
    }

    async fn on_error(&mut self, error: &anyhow::Error) {
        self.shared.errors.fetch_add(1, Ordering::Relaxed);
        self.samples.borrow_mut().note_error(error);
        tokio::time::sleep(RECONNECT_DELAY).await;
    }

    fn target(&self) -> &Target {
        &self.shared.targets[self.number as usize % self.shared.targets.len()]
    }

    fn command(&self) -> u32 {
        self.number % self.shared.args.commands
    }

    /// Creates a task and returns its id.
    async fn create(&mut self, connection: &mut Connection) -> Result<String> {
        let body = self.shared.new_task(&format!("bench-{}", self.command()), self.number);
        let begun = self.begin().await;
        let answer = match connection.post(Role::Producer, "/v1/codeq/tasks", body.into()).await {
            Ok(answer) => answer.expect(&[202])?,
            Err(error) => {
                self.samples.borrow_mut().ledger.maybe_created += 1;
                return Err(error);
            }
        };
        let mut samples = self.samples.borrow_mut();
        samples.create.saturating_record(micros(begun));
        if self.shared.args.workload == Workload::Create {
            samples.cycles += 1;
        }
        let id = answer.text("id").context("the answer has no id")?;
        if !self.shared.args.no_verify {
            samples.ledger.created(id);
        }
        Ok(id.to_owned())
    }

    /// Reads the connection's own task. The first call creates it.
    async fn read(&mut self, connection: &mut Connection, own: &mut Option<String>) -> Result<()> {
        let id = match own {
            Some(id) => id,
            None => own.insert(self.create(connection).await?),
        };
        let path = format!("/v1/codeq/tasks/{id}");
        let begun = self.begin().await;
        connection.get(Role::Producer, &path).await?.expect(&[200])?;
        let mut samples = self.samples.borrow_mut();
        samples.read.saturating_record(micros(begun));
        samples.cycles += 1;
        Ok(())
    }

    async fn work(&mut self, connection: &mut Connection) -> Result<()> {
        let body = format!("{{\"commands\":[\"bench-{}\"]}}", self.command());
        let begun = self.begin().await;
        let answer = connection.post(Role::Worker, "/v1/codeq/tasks/claim", body.into()).await?.expect(&[200, 204])?;
        self.samples.borrow_mut().claim.saturating_record(micros(begun));
        if answer.status == 204 {
            self.samples.borrow_mut().empty_claims += 1;
            return Ok(());
        }
        self.complete(connection, &answer).await
    }

    async fn complete(
        &mut self,
        connection: &mut Connection,
        claimed: &crate::bench::connection::Response,
    ) -> Result<()> {
        let id = claimed.text("id").context("the answer has no id")?.to_owned();
        let body = match claimed.text("leaseToken") {
            Some(token) => format!(r#"{{"status":"COMPLETED","result":{{}},"leaseToken":"{token}"}}"#),
            // codeQ has no lease tokens.
            None => r#"{"status":"COMPLETED","result":{}}"#.into(),
        };
        let begun = self.begin().await;
        let path = format!("/v1/codeq/tasks/{id}/result");
        connection.post(Role::Worker, &path, body.into()).await?.expect(&[200])?;
        let mut samples = self.samples.borrow_mut();
        samples.complete.saturating_record(micros(begun));
        samples.cycles += 1;
        if !self.shared.args.no_verify {
            samples.ledger.completed(&id);
        }
        Ok(())
    }

    /// Waits for a task with one connection and creates it with another one.
    async fn long_poll(&mut self, connection: &mut Connection) -> Result<()> {
        let command = format!("poll-{}-{}", self.number, std::process::id());
        let mut producer = self.target().connect().await?;
        let claim = Bytes::from(format!("{{\"commands\":[\"{command}\"],\"waitSeconds\":10}}"));
        let create = Bytes::from(self.shared.new_task(&command, self.number));
        let waiting = connection.post(Role::Worker, "/v1/codeq/tasks/claim", claim);
        let creating = async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            let created = producer.post(Role::Producer, "/v1/codeq/tasks", create).await?.expect(&[202])?;
            anyhow::Ok((created, Instant::now()))
        };
        let both = async { tokio::join!(async { (waiting.await, Instant::now()) }, creating) };
        let ((claimed, woken), created) = both.await;
        let (created, acknowledged) = created?;
        let claimed = claimed?.expect(&[200])?;
        let id = created.text("id").context("the answer has no id")?.to_owned();
        let took = woken.saturating_duration_since(acknowledged);
        self.samples.borrow_mut().note_hand_over(took, (!self.shared.args.no_verify).then_some(id.as_str()));
        self.complete(connection, &claimed).await
    }

    /// In an open loop, waits until the next request is due. Returns the start time for its latency.
    async fn begin(&mut self) -> Instant {
        self.shared.requests.fetch_add(1, Ordering::Relaxed);
        self.sent += 1;
        let Some(rate) = self.shared.args.rate else { return Instant::now() };
        let connections = f64::from(self.shared.args.connections);
        let interval = Duration::from_secs_f64(connections / rate as f64);
        let first = self.start + interval.mul_f64(f64::from(self.number) / connections);
        let due = self.due.map_or(first, |due| due + interval);
        self.due = Some(due);
        tokio::time::sleep_until(due.into()).await;
        due
    }
}

fn micros(since: Instant) -> u64 {
    since.elapsed().as_micros() as u64
}
