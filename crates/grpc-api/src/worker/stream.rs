//! Reads the messages of a worker, and remembers the leases that it holds.

use std::collections::hash_map::{Entry, HashMap};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use api::json::Seconds;
use api::{ApiResult, Problem};
use auth::Action;
use bytes::Bytes;
use config::settings::Release;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use observe::feed::Feed;
use observe::workers::Profile;
use proto::framed;
use proto::worker::{self as wire, ServerEvent, WorkerEvent};
use queue::op::Credential;
use queue::outcome::Grant;
use queue::{LeaseToken, Stopping, TaskId};
use service::caller::Caller;
use service::claim::{ClaimRequest, check_instance, release};
use service::error::{LegacyErrorText, task_not_found};
use service::report::{Lease, ReportChecks};
use service::warnings::Warnings;
use service::wire::str_of;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::broadcast::error::RecvError;
use transport::Piece;

use crate::exchange::{Replies, Requests};
use crate::hello::{End, Features, Identity, Opening, draining, no_hello};
use crate::state::Grpc;
use crate::status::{Kind, Status, text_of};
use crate::worker::acks::Form;
use crate::worker::assignments;
use crate::worker::claims::{Claims, Served, TaskRequest, Worker};
use crate::worker::reports::{Acknowledged, PendingReports, heartbeat_of, nack_of, result_of, whole};

/// Maximum length of a worker's id, in characters.
const WORKER_ID_MAX: usize = 128;
/// Maximum number of heartbeats in a batch, and of ids in a `Withdraw`.
const BATCH_MAX: usize = 1_000;
/// Number of leases that a stream remembers. Beyond it, events without a lease token are checked by the worker's name
/// alone.
const HELD_MAX: usize = 100_000;

/// Serves the stream until it ends.
pub(crate) async fn serve(opening: Opening) -> Status {
    match Stream::open(opening).await {
        Ok(mut stream) => poll_fn(|context| stream.poll(context)).await,
        Err(status) => status,
    }
}

/// A task that this stream has received or reports about.
#[derive(Default)]
struct Held {
    /// The token of the lease that the stream has received. It proves the lease if the client sends no token.
    token: Option<LeaseToken>,
    /// The reports that are in work and contain the task. 0: none.
    reports: u64,
}

/// The lease that a report names, and what the report does.
#[derive(Clone, Copy)]
struct SentLease<'a> {
    id: &'a str,
    /// May be empty.
    token: &'a str,
    action: Action,
}

struct Stream {
    grpc: Arc<Grpc>,
    requests: Requests,
    replies: Replies,
    worker: Arc<Worker>,
    features: Features,
    claims: Claims,
    held: HashMap<TaskId, Held>,
    /// Reports in work.
    work: FuturesUnordered<Pin<Box<dyn Future<Output = Acknowledged> + Send>>>,
    /// The number of events in `work`.
    events: usize,
    /// Number of the last reports.
    last_reports: u64,
    /// Reports about tasks of which earlier reports are in work. They are submitted when those have ended, so that
    /// events about one task take effect in their order.
    postponed: Option<PendingReports>,
    /// Messages to send.
    out: Vec<u8>,
    /// The cancellations of leased tasks, for a client that wants to know of them.
    stopping: Option<Pin<Box<dyn futures_util::Stream<Item = Stopping> + Send>>>,
    /// Completes when an administrator drains the worker's process. `None`: that has happened, or cannot happen.
    drained: Option<Pin<Box<dyn Future<Output = Box<Problem>> + Send>>>,
    /// The client sends no more events.
    is_read: bool,
    end: End,
    _permit: OwnedSemaphorePermit,
}

impl Stream {
    async fn open(mut opening: Opening) -> Result<Stream, Status> {
        let permit = opening.enter()?;
        let first = opening.first().await?;
        let Ok(Some(WorkerEvent::Hello(hello))) = WorkerEvent::read(&first) else { return Err(no_hello()) };
        let Identity { principal, client, end } = opening.identify(Action::Work, hello.token).await?;
        let id = hello.worker_id.trim();
        if id.chars().count() > WORKER_ID_MAX || id.chars().any(char::is_control) {
            let text = format!("worker_id must have at most {WORKER_ID_MAX} printable characters");
            return Err(Status::new(Kind::InvalidArgument, text));
        }
        let instance = check_instance(hello.instance).map_err(|why| Status::new(Kind::InvalidArgument, why.detail))?;
        let instance = instance.into();
        let agent = if hello.client.is_empty() { "gRPC" } else { hello.client }.into();
        let subject = &principal.subject;
        // The subject is part of the name, so that a worker cannot use the leases of another subject.
        let (id, name): (Arc<str>, Arc<str>) = match id {
            "" => (subject.clone(), subject.clone()),
            id if id == &**subject => (subject.clone(), subject.clone()),
            id => (id.into(), format!("{subject}#{id}").into()),
        };
        let Opening { grpc, requests, replies, profile, .. } = opening;
        let Profile { host, slots, run } = Profile::parse(&profile);
        let slots = if slots == 0 { hello.slots } else { slots };
        let features = Features::of(&hello.features);
        let settings = &grpc.shared.settings;
        let ack = wire::HelloAck {
            worker_id: &id,
            tenant_id: &principal.tenant,
            features: Features::OF_WORKERS.to_vec(),
            node_id: &grpc.shards.node().identity().node,
            max_message_bytes: u32::try_from(settings.grpc.receive_bytes_max).unwrap_or(u32::MAX),
            default_lease_ms: settings.policy.lease.default.0,
        };
        let mut hello = Vec::new();
        framed(&mut hello, |out| ServerEvent::HelloAck(ack).write(out));
        replies.send(Bytes::from(hello));
        let worker = Arc::new(Worker {
            principal,
            name,
            id,
            instance,
            agent,
            host: host.into(),
            slots,
            run: run.into(),
            client,
            is_cut_off: AtomicBool::new(false),
        });
        Ok(Stream {
            requests,
            replies,
            drained: (!run.is_empty()).then(|| Box::pin(drained(grpc.clone(), worker.clone())) as _),
            worker,
            features,
            claims: Claims::default(),
            held: HashMap::new(),
            work: FuturesUnordered::new(),
            events: 0,
            last_reports: 0,
            postponed: None,
            out: Vec::new(),
            stopping: features.cancel.then(|| Box::pin(stopping(&grpc.shared.state.feed)) as _),
            is_read: false,
            end,
            _permit: permit,
            grpc,
        })
    }

    /// Does everything that is possible now. Ready: the stream ends.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        let ended = self.advance(context);
        if !self.out.is_empty() {
            self.replies.send(Bytes::from(std::mem::take(&mut self.out)));
        }
        ended
    }

    fn advance(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        loop {
            let mut is_idle = true;
            while let Poll::Ready(Some(reported)) = self.work.poll_next_unpin(context) {
                self.on_reported(reported);
                is_idle = false;
            }
            if let Some(drained) = &mut self.drained
                && let Poll::Ready(problem) = drained.as_mut().poll(context)
            {
                self.drained = None;
                self.claims.withdraw(|_| true).into_iter().for_each(|id| self.refuse_ready(id, &problem));
            }
            while let Poll::Ready(served) = self.claims.poll_served(context, &self.grpc, &self.worker) {
                self.on_served(served);
                is_idle = false;
            }
            if self.work.is_empty()
                && let Some(reports) = self.postponed.take()
            {
                self.submit(reports);
                is_idle = false;
            }
            while let Some(stopping) = &mut self.stopping
                && let Poll::Ready(Some(stopping)) = stopping.poll_next_unpin(context)
            {
                self.on_stopping(&stopping);
            }
            match self.end.poll(context) {
                Poll::Pending => {}
                Poll::Ready(Ok(grace_ms)) => {
                    self.on_drain(grace_ms, "the server is shutting down");
                    is_idle = false;
                }
                Poll::Ready(Err(status)) => return Poll::Ready(status),
            }
            if !self.end.is_draining && self.features.drain && self.worker.is_cut_off.load(Ordering::Relaxed) {
                let grace_ms = self.end.begin_drain();
                self.on_drain(grace_ms, "this node has no leader; use another node");
            }
            match self.read(context) {
                Ok(has_read) => is_idle &= !has_read,
                Err(status) => return Poll::Ready(status),
            }
            let is_done = self.work.is_empty() && self.postponed.is_none();
            match () {
                () if !is_idle => {}
                () if self.is_read && is_done => return Poll::Ready(Status::OK),
                () if self.end.is_draining && is_done && self.held.is_empty() => return Poll::Ready(draining()),
                () => return Poll::Pending,
            }
        }
    }

    /// From now on, the stream requests no tasks. The worker can report the tasks that it has.
    fn on_drain(&mut self, grace_ms: u32, reason: &str) {
        self.claims.withdraw(|_| true);
        if self.features.drain {
            self.send(&ServerEvent::Drain(wire::Drain { grace_ms, reason }));
        }
    }

    /// Tells the worker that one of its tasks is cancelled.
    fn on_stopping(&mut self, Stopping { task, reason, forced }: &Stopping) {
        if let Some(Held { token: Some(token), .. }) = self.held.get(task) {
            let (id, token) = (task.text(), token.to_string());
            let cancel = wire::Cancel { task_id: str_of(&id), lease_token: &token, reason, forced: *forced };
            self.send(&ServerEvent::Cancel(cancel));
        }
    }

    fn send(&mut self, event: &ServerEvent<'_>) {
        framed(&mut self.out, |out| event.write(out));
    }

    /// Takes all events that have arrived. Returns false if there are none, or if too many are in work.
    fn read(&mut self, context: &mut Context<'_>) -> Result<bool, Status> {
        let limits = &self.grpc.shared.settings.grpc;
        let (events_max, bytes_max) = (limits.events_in_work_max, limits.receive_bytes_max);
        let mut reports = PendingReports::new(self.last_reports + 1);
        let mut has_read = false;
        let mut ended = Ok(());
        while !self.is_read && self.postponed.is_none() && self.events + reports.len() < events_max {
            let Poll::Ready(message) = self.requests.poll_next(context, bytes_max) else { break };
            has_read = true;
            ended = match message {
                Ok(Some(message)) => self.on_message(&message, &mut reports),
                Ok(None) => {
                    self.is_read = true;
                    self.claims.withdraw(|_| true);
                    Ok(())
                }
                Err(status) => Err(status),
            };
            if ended.is_err() {
                break;
            }
        }
        if reports.len() > 0 {
            self.last_reports += 1;
            self.events += reports.len();
            if reports.is_late { self.postponed = Some(reports) } else { self.submit(reports) }
        }
        ended.map(|()| has_read)
    }

    fn submit(&mut self, reports: PendingReports) {
        let (grpc, principal) = (self.grpc.clone(), &self.worker.principal);
        self.work.push(match reports.unchecked(principal).is_empty() {
            true => Box::pin(reports.submit(grpc, principal.tenant.clone())),
            false => Box::pin(reports.check_and_submit(grpc, principal.clone())),
        });
    }

    fn on_message(&mut self, message: &[u8], reports: &mut PendingReports) -> Result<(), Status> {
        let event = match WorkerEvent::read(message) {
            Ok(Some(event)) => event,
            Ok(None) => return self.send_error("unknown-event"),
            Err(_) => return self.send_error("malformed-event"),
        };
        match event {
            WorkerEvent::Hello(_) => {
                let code = Kind::FailedPrecondition.name();
                let error = wire::ServerError { message: "already-authenticated", code: &code, ..Default::default() };
                self.send(&ServerEvent::ServerError(error));
            }
            WorkerEvent::Ready(ready) => return self.on_ready(&ready),
            // The client could not read the answer.
            WorkerEvent::Withdraw(_) if !self.features.withdraw => return self.send_error("unknown-event"),
            WorkerEvent::HeartbeatBatch(_) if !self.features.heartbeat_batch => {
                return self.send_error("unknown-event");
            }
            WorkerEvent::Withdraw(wire::Withdraw { ready_ids }) => {
                if ready_ids.len() > BATCH_MAX {
                    return self.send_error("batch_too_large");
                }
                let ready_ids = self.claims.withdraw(|id| ready_ids.is_empty() || ready_ids.contains(&id));
                self.send(&ServerEvent::Withdrawn(wire::Withdrawn { ready_ids }));
            }
            WorkerEvent::Result(result) => {
                reports.begin(Form::Result, 1);
                self.on_result(&result, reports);
            }
            WorkerEvent::ResultBatch(batch) => {
                reports.begin(Form::Results, batch.results.len());
                batch.results.iter().for_each(|result| self.on_result(result, reports));
            }
            WorkerEvent::Heartbeat(heartbeat) => {
                reports.begin(Form::Heartbeat, 1);
                self.on_heartbeat(&heartbeat, reports);
            }
            WorkerEvent::HeartbeatBatch(batch) if batch.heartbeats.len() > BATCH_MAX => {
                return self.send_error("batch_too_large");
            }
            WorkerEvent::HeartbeatBatch(batch) => {
                reports.begin(Form::Heartbeats, batch.heartbeats.len());
                batch.heartbeats.iter().for_each(|heartbeat| self.on_heartbeat(heartbeat, reports));
            }
            WorkerEvent::Nack(nack) => {
                reports.begin(Form::Nack, 1);
                self.on_nack(&nack, reports);
            }
            WorkerEvent::Abandon(abandon) => {
                reports.begin(Form::Abandon, 1);
                self.on_abandon(&abandon, reports);
            }
        }
        Ok(())
    }

    /// Sends an error about an event that names no task. The stream continues.
    fn send_error(&mut self, message: &str) -> Result<(), Status> {
        let code = Kind::InvalidArgument.name();
        self.send(&ServerEvent::ServerError(wire::ServerError { message, code: &code, ..Default::default() }));
        Ok(())
    }

    fn on_heartbeat(&mut self, heartbeat: &wire::Heartbeat<'_>, reports: &mut PendingReports) {
        let sent = SentLease { id: heartbeat.task_id, token: heartbeat.lease_token, action: Action::Extend };
        self.on_report(sent, reports, |checks, caller, lease, reports| {
            reports.push(lease.id, checks.heartbeat(caller, lease, heartbeat_of(heartbeat)));
        });
    }

    fn on_nack(&mut self, nack: &wire::Nack<'_>, reports: &mut PendingReports) {
        let sent = SentLease { id: nack.task_id, token: nack.lease_token, action: Action::Nack };
        self.on_report(sent, reports, |checks, caller, lease, reports| {
            reports.push(lease.id, checks.nack(caller, lease, nack_of(nack)));
        });
    }

    fn on_abandon(&mut self, abandon: &wire::Abandon<'_>, reports: &mut PendingReports) {
        let sent = SentLease { id: abandon.task_id, token: abandon.lease_token, action: Action::Release };
        self.on_report(sent, reports, |checks, caller, lease, reports| {
            reports.push(lease.id, checks.abandon(caller, lease, abandon.delay_ms.map(Seconds::from_ms)));
        });
    }

    fn on_result(&mut self, result: &wire::Result<'_>, reports: &mut PendingReports) {
        let sent = SentLease { id: result.task_id, token: result.lease_token, action: Action::Complete };
        self.on_report(sent, reports, |checks, caller, lease, reports| {
            reports.push(lease.id, checks.result(caller, lease, result_of(result)));
        });
    }

    /// Finds the lease that a report is about, and lets `add` check the report.
    fn on_report(
        &mut self,
        sent: SentLease<'_>,
        reports: &mut PendingReports,
        add: impl FnOnce(&ReportChecks, Caller<'_>, Lease<'_>, &mut PendingReports),
    ) {
        let Worker { principal, name, .. } = &*self.worker;
        let Some(id) = sent.id.parse::<TaskId>().ok().filter(|id| self.grpc.shards.is_ours(id)) else {
            let text = if sent.action == Action::Complete { LegacyErrorText::Results } else { LegacyErrorText::Leases };
            return reports.refuse(sent.id, task_not_found(text));
        };
        if let Err(problem) = principal.check(sent.action) {
            return reports.refuse(sent.id, problem);
        }
        let held = self.held.entry(id).or_default();
        reports.is_late |= ![0, reports.number].contains(&held.reports);
        held.reports = reports.number;
        let mut lease = Lease::new(id, Some(sent.token).filter(|token| !token.is_empty()), name);
        if let (false, Some(token)) = (lease.has_sent_token, held.token) {
            lease.credential = Credential::Token(token);
        }
        let warnings = Warnings::default();
        add(self.grpc.reporting.check(), self.grpc.caller(principal, sent.action, &warnings), lease, reports);
        self.grpc.warning_log.write(&principal.tenant, &warnings);
    }

    fn on_reported(&mut self, reported: Acknowledged) {
        let Acknowledged { number, events, acks, tasks } = reported;
        self.events -= events;
        self.out.extend_from_slice(&acks);
        for (task, is_held) in tasks {
            match self.held.entry(task) {
                Entry::Occupied(held) if held.get().reports != number => {}
                Entry::Occupied(held) if is_held && held.get().token.is_some() => held.into_mut().reports = 0,
                Entry::Occupied(held) => _ = held.remove(),
                Entry::Vacant(_) => {}
            }
        }
    }

    fn on_ready(&mut self, ready: &wire::Ready<'_>) -> Result<(), Status> {
        let request = match self.read_ready(ready) {
            Ok(request) => request,
            Err(problem) => {
                self.refuse_ready(ready.ready_id, &problem);
                // Without the feature, the client would wait for a reply for ever.
                return if self.features.ready_errors { Ok(()) } else { Err(Status::from(problem)) };
            }
        };
        if self.drained.is_none()
            && let Err(problem) = self.grpc.claiming.check_not_drained(self.worker.claimant())
        {
            // The stream stays open for the tasks that the worker still has.
            self.refuse_ready(ready.ready_id, &problem);
            return Ok(());
        }
        if self.end.is_draining {
            return Ok(());
        }
        let most = self.grpc.shared.settings.grpc.ready_per_stream_max;
        if self.claims.len() >= most {
            let text = format!("the stream has {most} open Readys, which is the maximum (grpc.maxReadyPerStream)");
            return Err(Status::new(Kind::ResourceExhausted, text));
        }
        self.claims.add(request);
        Ok(())
    }

    fn refuse_ready(&mut self, ready_id: u64, problem: &Problem) {
        let error = wire::ServerError {
            message: text_of(problem),
            code: &Kind::of(problem.code).name(),
            ready_id,
            error_code: problem.code.name(),
            definite: true,
            retry_after_ms: 0,
        };
        self.send(&ServerEvent::ServerError(error));
    }

    fn read_ready(&self, ready: &wire::Ready<'_>) -> ApiResult<TaskRequest> {
        let principal = &self.worker.principal;
        principal.check(Action::Claim)?;
        let most = self.grpc.shared.settings.grpc.batch_max;
        let request = ClaimRequest {
            commands: ready.commands.iter().copied(),
            order: ready.order,
            count: u16::try_from(ready.count.max(1)).unwrap_or(u16::MAX).min(most),
            free_slots: None,
            lease: Some(ready.lease_ms.map_or(whole(ready.lease_seconds), Seconds::from_ms)),
        };
        let warnings = Warnings::default();
        let claim =
            self.grpc.claiming.check(self.grpc.caller(principal, Action::Claim, &warnings), request)?.into_owned();
        self.grpc.warning_log.write(&principal.tenant, &warnings);
        Ok(TaskRequest { id: ready.ready_id, is_single: ready.count <= 1, claim })
    }

    /// Sends the tasks for a request.
    fn on_served(&mut self, served: Served) {
        let message = assignments::write(&served, &self.worker.id);
        if self.held.len() > HELD_MAX {
            self.held.retain(|_, held| held.reports != 0);
        }
        for Grant { task, token, .. } in &served.grants {
            self.held.entry(task.id).or_default().token = Some(*token);
        }
        if self.grpc.shared.settings.grpc.release == Release::None {
            return self.replies.send(message);
        }
        // A worker that receives only a part of the message knows none of its tasks.
        let (grpc, tenant) = (self.grpc.clone(), self.worker.principal.tenant.clone());
        self.replies.send(Piece::watched(message, move |_| {
            release(&grpc.shards, &tenant, served.grants.iter().map(|grant| (grant.task.id, grant.token)));
        }));
    }
}

async fn drained(grpc: Arc<Grpc>, worker: Arc<Worker>) -> Box<Problem> {
    grpc.claiming.drained(worker.claimant()).await
}

fn stopping(feed: &Feed) -> impl futures_util::Stream<Item = Stopping> + use<> {
    stream::unfold(feed.stopping(), |mut receiver| async {
        loop {
            match receiver.recv().await {
                Ok(stopping) => return Some((stopping, receiver)),
                // The next heartbeat tells the worker.
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    })
}

impl Drop for Stream {
    fn drop(&mut self) {
        // The events that were read take effect, also if the cluster has no leader at the moment.
        let (work, postponed) = (std::mem::take(&mut self.work), self.postponed.take());
        if let (true, Ok(runtime)) = (!work.is_empty() || postponed.is_some(), tokio::runtime::Handle::try_current()) {
            let (grpc, principal) = (self.grpc.clone(), self.worker.principal.clone());
            runtime.spawn(async move {
                work.for_each(|_| std::future::ready(())).await;
                if let Some(reports) = postponed {
                    reports.check_and_submit(grpc, principal).await;
                }
            });
        }
        if self.grpc.shared.settings.grpc.release == Release::All {
            let idle = self.held.iter().filter(|(_, held)| held.reports == 0);
            let leases = idle.filter_map(|(id, held)| Some((*id, held.token?)));
            release(&self.grpc.shards, &self.worker.principal.tenant, leases);
        }
    }
}
