//! Streaming responses. A stream lasts until its source ends, the client disconnects, its token is no longer accepted,
//! or the server stops.

use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use auth::{Authenticator, Proof};
use bytes::Bytes;
use cluster::http::Form;
use service::shared_state::SharedState;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{Sender, channel};
use transport::Pieces;

use crate::call::{Call, named_tenant};
use crate::credentials::Token;
use crate::reply::Reply;

/// Maximum number of concurrent streams about the cluster on one node.
const CLUSTER_STREAMS_MAX: usize = 32;

/// Maximum number of pieces that wait for the client.
const PIECES_MAX: usize = 4;

/// Produces the pieces of a stream.
pub(crate) trait Source: Send + 'static {
    /// The next piece, or `None` at the end of the stream.
    fn next(&mut self) -> impl Future<Output = Option<Vec<u8>>> + Send;

    /// Completes when too much data waits for the client. Never completes for sources without such a limit.
    fn overflows(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// The last piece before the server stops.
    fn farewell(&mut self) -> Option<Vec<u8>> {
        None
    }
}

/// Opens streams, and limits the number of each kind.
pub(crate) struct Streams {
    cluster: Arc<Semaphore>,
    tasks: Arc<Semaphore>,
    tasks_max: usize,
    dashboards: Arc<Semaphore>,
    shared: Arc<SharedState>,
    auth: Arc<Authenticator>,
}

impl Streams {
    pub(crate) fn new(shared: &Arc<SharedState>, auth: &Arc<Authenticator>) -> Streams {
        let settings = &shared.settings;
        let permits = |count| Arc::new(Semaphore::new(count));
        Streams {
            cluster: permits(CLUSTER_STREAMS_MAX),
            tasks: permits(settings.limits.event_streams_max),
            tasks_max: settings.limits.event_streams_max,
            dashboards: permits(settings.dashboard.streams_max),
            shared: shared.clone(),
            auth: auth.clone(),
        }
    }

    /// Streams events of the cluster, or log lines.
    pub(crate) fn cluster(&self, call: &Call, form: Form, source: impl Source) -> ApiResult<Reply> {
        let full = format!("this node serves {CLUSTER_STREAMS_MAX} streams, which is the maximum; use another node");
        self.open(call, &self.cluster, &full, form, source)
    }

    /// Streams events of tasks, queues and operations.
    pub(crate) fn task_events(&self, call: &Call, source: impl Source) -> ApiResult<Reply> {
        let full = "this node has reached limits.eventStreams; use another node";
        self.open(call, &self.tasks, full, Form::Events, source)
    }

    /// Streams what a dashboard shows.
    pub(crate) fn dashboard(&self, call: &Call, source: impl Source) -> ApiResult<Reply> {
        let full = "this node has reached limits.dashboardStreams; poll, or use another node";
        self.open(call, &self.dashboards, full, Form::Events, source)
    }

    /// Returns the number of open streams of task events.
    pub(crate) fn open_task_streams(&self) -> usize {
        self.tasks_max - self.tasks.available_permits()
    }

    /// Opens a stream that holds one of `permits`. `full` is the error if none is left.
    fn open(
        &self,
        call: &Call,
        permits: &Arc<Semaphore>,
        full: &str,
        form: Form,
        mut source: impl Source,
    ) -> ApiResult<Reply> {
        let Ok(permit) = permits.clone().try_acquire_owned() else {
            return Err(Box::new(Problem::new(Code::Overloaded, full).retry_after(1000)));
        };
        if self.shared.lifecycle.is_draining() {
            let detail = "this server is shutting down; retry on another server";
            return Err(Box::new(Problem::new(Code::Draining, detail).retry_after(0)));
        }
        let (sender, pieces) = channel(PIECES_MAX);
        let drained = self.shared.lifecycle.drained();
        let revoked = self.revoked(call);
        tokio::spawn(async move {
            tokio::select! {
                () = forward(&mut source, &sender) => {}
                () = revoked => {}
                () = drained => {
                    // A client that does not read does not get it.
                    let _ = source.farewell().map(|piece| sender.try_send(Ok(Bytes::from(piece))));
                }
            }
            drop(permit);
        });
        Ok(Reply::stream(form, Pieces { left: None, pieces, held: None, on_complete: None }))
    }

    /// Completes when the token of `call` no longer gives its principal. The client then connects with a new one.
    fn revoked(&self, call: &Call) -> impl Future<Output = ()> + use<> {
        let proof = Token::of(self.shared.shards.node(), &call.head).map(|token| Proof {
            authorization: Some(token.authorization.into()),
            tenant: named_tenant(&call.head).map(Into::into),
            from: call.from.address(),
        });
        let (auth, action, principal) = (self.auth.clone(), call.action, call.principal.clone());
        async move {
            match proof {
                Some(proof) => drop(auth.revoked(action, &proof, &principal).await),
                None => std::future::pending().await,
            }
        }
    }
}

/// Sends the pieces of `source` until it ends, it overflows, or the client disconnects.
async fn forward(source: &mut impl Source, client: &Sender<std::io::Result<Bytes>>) {
    loop {
        let piece = tokio::select! {
            piece = source.next() => piece,
            () = client.closed() => return,
        };
        let Some(piece) = piece else { return };
        tokio::select! {
            biased;
            sent = client.send(Ok(Bytes::from(piece))) => if sent.is_err() { return },
            () = source.overflows() => return,
        }
    }
}
