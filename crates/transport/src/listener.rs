//! Accepts connections and distributes them to the threads.
//!
//! Each thread has its own runtime. Connections are assigned round-robin, so that a few busy connections do not share
//! one thread. One listener accepts for all threads. With several listeners on one port, a second server could start on
//! the same port unnoticed.

use std::io;
use std::net::SocketAddr;
use std::os::unix::net as unix;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::mpsc::{Receiver, UnboundedReceiver, UnboundedSender, channel, unbounded_channel};
use tokio::sync::watch;

use crate::activity::Connections;
use crate::connection::{self, Accepted, Shared};
use crate::footprint::to_close;
use crate::handler::Handler;
use crate::options::Options;

/// Number of connections that the operating system queues for a port, unless its own limit is lower. With the standard
/// library's 128, clients that connect at once wait a second for the repetition of their first packet.
const BACKLOG: i32 = 4_096;

/// The bound ports of a server, each with its [`Handler::Port`].
pub struct Listener<P> {
    ports: Vec<(std::net::TcpListener, P)>,
    sockets: Vec<(unix::UnixListener, P)>,
    open: Arc<OpenConnections>,
}

/// The connections of all threads.
#[derive(Default)]
pub struct OpenConnections {
    count: AtomicUsize,
    of_threads: Mutex<Vec<Arc<Connections>>>,
}

impl OpenConnections {
    /// Returns their number.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Closes the connections that hold the most memory, until the others hold about twice `bytes_max` at most.
    /// Returns the number of closed ones.
    pub fn shed(&self, bytes_max: usize) -> usize {
        let all = self.of_threads.lock().iter().flat_map(|connections| connections.candidates()).collect();
        let largest = to_close(all, bytes_max);
        largest.iter().for_each(|connection| connection.close.give());
        largest.len()
    }
}

impl<P> Default for Listener<P> {
    fn default() -> Listener<P> {
        Listener { ports: Vec::new(), sockets: Vec::new(), open: Arc::default() }
    }
}

impl<P: Copy + Send + Sync + 'static> Listener<P> {
    /// Adds a port, and returns its address, which has the actual number in place of 0.
    ///
    /// # Errors
    /// The operating system cannot bind the address.
    pub fn bind(&mut self, addr: SocketAddr, port: P) -> io::Result<SocketAddr> {
        let listener = std::net::TcpListener::bind(addr)?;
        rustix::net::listen(&listener, BACKLOG)?;
        listener.set_nonblocking(true)?;
        let addr = listener.local_addr()?;
        self.ports.push((listener, port));
        Ok(addr)
    }

    /// Adds a Unix socket, which must not block.
    pub fn add_socket(&mut self, socket: unix::UnixListener, port: P) {
        self.sockets.push((socket, port));
    }

    /// Returns the connections that the listener will accept.
    pub fn connections(&self) -> Arc<OpenConnections> {
        self.open.clone()
    }

    /// Starts the threads. Each calls `handler` once, within its runtime.
    ///
    /// # Errors
    /// The operating system cannot create a thread.
    pub fn start<H: Handler<Port = P>>(
        self,
        options: Options,
        handler: impl Fn() -> H + Clone + Send + 'static,
    ) -> io::Result<Threads> {
        let options = Arc::new(options);
        let open = self.connections();
        let (stop, stopped) = watch::channel(false);
        // Each thread holds a sender and never sends.
        let (running, ended) = channel(1);
        let mut threads = Vec::new();
        for number in 0..options.threads {
            let (sender, dealt) = unbounded_channel();
            threads.push(sender);
            let thread = Thread { options: options.clone(), dealt, open: open.clone(), stopped: stopped.clone() };
            let (handler, running) = (handler.clone(), running.clone());
            spawn(format!("codeq-edge-{number}"), async move {
                thread.serve(handler()).await;
                drop(running);
            })?;
        }
        let acceptor = Acceptor {
            threads,
            open,
            connections_max: options.connections_max,
            idle_max: options.header_timeout,
            times_full: 0,
            stopped,
        };
        spawn("codeq-accept".into(), async move {
            acceptor.accept(self).await;
            drop(running);
        })?;
        Ok(Threads { ended, stop })
    }
}

/// The threads of a listener.
pub struct Threads {
    /// Closed when the last thread has ended.
    ended: Receiver<()>,
    stop: watch::Sender<bool>,
}

impl Threads {
    /// Stops accepting connections. Waits up to `longest` until the open connections have completed their requests.
    pub async fn stop(mut self, longest: Duration) {
        self.stop.send_replace(true);
        // Connections that take longer are abandoned.
        let _ = tokio::time::timeout(longest, self.ended.recv()).await;
    }
}

/// Runs `work` in a thread with a runtime of its own.
fn spawn(name: String, work: impl Future<Output = ()> + Send + 'static) -> io::Result<()> {
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime can be made").block_on(work);
    };
    std::thread::Builder::new().name(name).spawn(run).map(drop)
}

/// An accepted connection on its way from one runtime to another.
enum Detached {
    Port(std::net::TcpStream),
    Socket(unix::UnixStream),
}

impl Detached {
    fn of(accepted: Accepted) -> io::Result<Detached> {
        match accepted {
            Accepted::Port(stream) => {
                // The connection also works without this option.
                let _ = stream.set_nodelay(true);
                stream.into_std().map(Detached::Port)
            }
            Accepted::Socket(stream) => stream.into_std().map(Detached::Socket),
        }
    }

    fn attach(self) -> io::Result<Accepted> {
        match self {
            Detached::Port(stream) => TcpStream::from_std(stream).map(Accepted::Port),
            Detached::Socket(stream) => UnixStream::from_std(stream).map(Accepted::Socket),
        }
    }
}

/// The thread that accepts connections.
struct Acceptor<P> {
    threads: Vec<UnboundedSender<(Detached, P)>>,
    open: Arc<OpenConnections>,
    connections_max: usize,
    /// Time for which a connection may be idle while the maximum is reached.
    idle_max: Duration,
    /// How often the maximum was reached.
    times_full: u64,
    stopped: watch::Receiver<bool>,
}

impl<P: Copy> Acceptor<P> {
    async fn accept(mut self, listener: Listener<P>) {
        const TAKEN: &str = "a runtime takes any listener";
        let ports = listener.ports.into_iter().map(|(tcp, port)| (TcpListener::from_std(tcp).expect(TAKEN), port));
        let ports: Vec<_> = ports.collect();
        let sockets =
            listener.sockets.into_iter().map(|(unix, port)| (UnixListener::from_std(unix).expect(TAKEN), port));
        let sockets: Vec<_> = sockets.collect();
        let mut next = 0;
        let mut failures = 0_u32;
        loop {
            let accepted = tokio::select! {
                accepted = std::future::poll_fn(|context| poll_ports(&ports, context)) => accepted,
                accepted = std::future::poll_fn(|context| poll_sockets(&sockets, context)) => accepted,
                _ = self.stopped.wait_for(|stopped| *stopped) => return,
            };
            match accepted {
                Ok((accepted, port)) => {
                    failures = 0;
                    let Ok(detached) = Detached::of(accepted) else { continue };
                    self.open.count.fetch_add(1, Ordering::Relaxed);
                    // An error means that the thread has stopped.
                    let _ = self.threads[next].send((detached, port));
                    next = (next + 1) % self.threads.len();
                    self.wait_for_room().await;
                }
                Err(error) => {
                    // The process has most likely run out of file descriptors. Closed connections free some.
                    failures = failures.saturating_add(1);
                    if failures.is_power_of_two() {
                        tracing::warn!(event = "http.accept_failed", %error, failures, "cannot accept connections");
                    }
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    /// Waits while the maximum number of connections is open. The operating system queues further ones meanwhile, and
    /// idle ones make room for them.
    async fn wait_for_room(&mut self) {
        let max = self.connections_max;
        if self.open.count() < max {
            return;
        }
        self.times_full += 1;
        let times = self.times_full;
        if times.is_power_of_two() {
            tracing::warn!(event = "http.connections_full", times, "{max} connections are open; further ones wait");
        }
        while self.open.count() >= max && !*self.stopped.borrow() {
            self.open.of_threads.lock().iter().for_each(|connections| connections.close_idle(self.idle_max));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

fn poll_ports<P: Copy>(ports: &[(TcpListener, P)], context: &mut Context<'_>) -> Poll<io::Result<(Accepted, P)>> {
    let accept = |(listener, port): &(TcpListener, P)| {
        listener.poll_accept(context).map_ok(|(stream, _)| (Accepted::Port(stream), *port))
    };
    ports.iter().map(accept).find(Poll::is_ready).unwrap_or(Poll::Pending)
}

fn poll_sockets<P: Copy>(sockets: &[(UnixListener, P)], context: &mut Context<'_>) -> Poll<io::Result<(Accepted, P)>> {
    let accept = |(listener, port): &(UnixListener, P)| {
        listener.poll_accept(context).map_ok(|(stream, _)| (Accepted::Socket(stream), *port))
    };
    sockets.iter().map(accept).find(Poll::is_ready).unwrap_or(Poll::Pending)
}

/// A thread that serves connections.
struct Thread<P> {
    options: Arc<Options>,
    dealt: UnboundedReceiver<(Detached, P)>,
    open: Arc<OpenConnections>,
    stopped: watch::Receiver<bool>,
}

impl<P: Copy + Send + Sync + 'static> Thread<P> {
    async fn serve(mut self, handler: impl Handler<Port = P>) {
        let connections = Arc::new(Connections::new());
        self.open.of_threads.lock().push(connections.clone());
        tokio::spawn(connections.clone().watch(self.options.clone()));
        let shared = Arc::new(Shared { handler, options: self.options, connections });
        loop {
            let (detached, port) = tokio::select! {
                Some(dealt) = self.dealt.recv() => dealt,
                _ = self.stopped.wait_for(|stopped| *stopped) => break,
            };
            let (shared, open) = (shared.clone(), self.open.clone());
            tokio::spawn(async move {
                if let Ok(accepted) = detached.attach() {
                    connection::serve(shared, accepted, port).await;
                }
                open.count.fetch_sub(1, Ordering::Relaxed);
            });
        }
        shared.connections.close_all().await;
    }
}
