//! A proxy in front of each node's peer port, which can cut the connections between nodes.
//!
//! Nodes announce the addresses of the proxies. The node that opens a connection sends its own name first, so the proxy
//! knows both ends and can treat each direction separately. A connection that A opened to B carries requests from A to
//! B and responses from B to A. A connection that B opened to A carries traffic in both directions as well.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use anyhow::Result;

use crate::cluster::names::{NAMES, NODES};

/// How the proxy treats bytes from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkMode {
    /// Forwards them.
    Open,
    /// Delays them by this duration or up to twice as long.
    Delayed(Duration),
    /// Holds them until the setting changes, as if packets were lost.
    Held,
    /// Closes existing and new connections.
    Closed,
}

/// The proxies of all nodes.
pub(crate) struct Links(Arc<LinkModes>);

struct LinkModes {
    /// Indexed by the sending node, then by the receiving node.
    modes: Mutex<[[LinkMode; NODES]; NODES]>,
    changed: Condvar,
    /// Both sockets of each open connection, by the node that opened it, the other node, and its source address.
    sockets: Mutex<BTreeMap<(usize, usize, SocketAddr), [TcpStream; 2]>>,
}

/// Maximum number of bytes per read.
const PART_BYTES: usize = 64 << 10;

/// How often a waiting thread checks whether its direction is still open.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum number of bytes before the name of the connecting node.
const INTRODUCTION_BYTES_MAX: usize = 4 << 10;

impl Links {
    /// Starts a proxy for each pair of an address to listen on and an address to connect to.
    ///
    /// # Errors
    /// Fails if a proxy cannot listen on its address.
    pub(crate) fn start(nodes: &[(SocketAddr, SocketAddr)]) -> Result<Links> {
        let modes = Mutex::new([[LinkMode::Open; NODES]; NODES]);
        let modes = Arc::new(LinkModes { modes, changed: Condvar::new(), sockets: Mutex::default() });
        for (to, (reach, raft)) in nodes.iter().enumerate() {
            let listener = TcpListener::bind(reach)?;
            let raft = *raft;
            let modes = modes.clone();
            std::thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let modes = modes.clone();
                    // Ignore errors: an error only ends this connection.
                    std::thread::spawn(move || drop(modes.carry(stream, raft, to)));
                }
            });
        }
        Ok(Links(modes))
    }

    /// Sets how bytes from one node to another are treated.
    pub(crate) fn set(&self, from: usize, to: usize, mode: LinkMode) {
        self.0.modes.lock().expect(FREE)[from][to] = mode;
        self.0.changed.notify_all();
    }

    /// Breaks the connections that one node has opened to another. Returns false if there is none.
    pub(crate) fn reset(&self, from: usize, to: usize) -> bool {
        let mut all = self.0.sockets.lock().expect(FREE);
        let sockets: Vec<TcpStream> =
            all.extract_if(.., |key, _| (key.0, key.1) == (from, to)).flat_map(|(_, sockets)| sockets).collect();
        // Ignore errors: the sockets may already be closed.
        for socket in &sockets {
            drop(socket.shutdown(Shutdown::Both));
        }
        !sockets.is_empty()
    }

    /// Sets both directions between a node and all others.
    pub(crate) fn set_around(&self, place: usize, mode: LinkMode) {
        for other in (0..NODES).filter(|other| *other != place) {
            self.set(place, other, mode);
            self.set(other, place, mode);
        }
    }

    /// Sets all directions between all nodes.
    pub(crate) fn set_all(&self, mode: LinkMode) {
        (0..NODES).for_each(|place| self.set_around(place, mode));
    }
}

const FREE: &str = "nothing panics while it holds this lock";

impl LinkModes {
    /// Waits while the direction is held, and returns its setting.
    fn passable(&self, from: usize, to: usize) -> io::Result<LinkMode> {
        let modes = self.modes.lock().expect(FREE);
        let modes = self.changed.wait_while(modes, |modes| modes[from][to] == LinkMode::Held).expect(FREE);
        match modes[from][to] {
            LinkMode::Closed => Err(io::ErrorKind::ConnectionAborted.into()),
            mode => Ok(mode),
        }
    }

    fn carry(self: Arc<Self>, mut near: TcpStream, raft: SocketAddr, to: usize) -> io::Result<()> {
        let (from, introduction) = introduction(&mut near)?;
        self.passable(from, to)?;
        let mut far = TcpStream::connect(raft)?;
        for stream in [&near, &far] {
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(POLL_INTERVAL))?;
            stream.set_write_timeout(Some(POLL_INTERVAL))?;
        }
        let key = (from, to, near.peer_addr()?);
        self.sockets.lock().expect(FREE).insert(key, [near.try_clone()?, far.try_clone()?]);
        let (mut back_from, mut back_to) = (far.try_clone()?, near.try_clone()?);
        let modes = self.clone();
        std::thread::spawn(move || modes.pump(&mut back_from, &mut back_to, Vec::new(), [to, from]));
        self.pump(&mut near, &mut far, introduction, [from, to]);
        self.sockets.lock().expect(FREE).remove(&key);
        Ok(())
    }

    /// Forwards bytes in one direction until one side closes, then closes the other side.
    fn pump(&self, source: &mut TcpStream, sink: &mut TcpStream, first: Vec<u8>, mode: [usize; 2]) {
        let how = match self.pump_all(source, sink, first, mode) {
            Ok(()) => Shutdown::Write,
            Err(_) => Shutdown::Both,
        };
        // Ignore errors: the sockets may already be closed.
        let _ = sink.shutdown(how);
        if how == Shutdown::Both {
            let _ = source.shutdown(how);
        }
    }

    fn pump_all(
        &self,
        source: &mut TcpStream,
        sink: &mut TcpStream,
        first: Vec<u8>,
        [from, to]: [usize; 2],
    ) -> io::Result<()> {
        let mut part = first;
        loop {
            let mut rest = part.as_slice();
            while !rest.is_empty() {
                self.passable(from, to)?;
                match sink.write(rest) {
                    Ok(written) => rest = &rest[written..],
                    Err(error) if is_time(&error) => {}
                    Err(error) => return Err(error),
                }
            }
            part.resize(PART_BYTES, 0);
            let read = loop {
                self.passable(from, to)?;
                match source.read(&mut part) {
                    Ok(read) => break read,
                    Err(error) if is_time(&error) => {}
                    Err(error) => return Err(error),
                }
            };
            part.truncate(read);
            // The end of the stream is delayed like its bytes.
            if let LinkMode::Delayed(delay) = self.passable(from, to)? {
                std::thread::sleep(delay);
            }
            if read == 0 {
                return Ok(());
            }
        }
    }
}

/// Reads until the connecting node has sent its name. Returns the node and the bytes read.
fn introduction(stream: &mut TcpStream) -> io::Result<(usize, Vec<u8>)> {
    let mut said = Vec::new();
    let mut part = [0; 512];
    while said.len() < INTRODUCTION_BYTES_MAX {
        let read = stream.read(&mut part)?;
        if read == 0 {
            break;
        }
        said.extend_from_slice(&part[..read]);
        if let Some(from) = first_name(&said) {
            return Ok((from, said));
        }
    }
    Err(io::ErrorKind::InvalidData.into())
}

/// Returns the node whose name occurs first.
fn first_name(said: &[u8]) -> Option<usize> {
    let places = NAMES.iter().enumerate().filter_map(|(place, name)| {
        let found = said.windows(name.len()).position(|window| window == name.as_bytes())?;
        Some((found, place))
    });
    places.min().map(|(_, place)| place)
}

fn is_time(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut | io::ErrorKind::Interrupted)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the first name identifies the connecting node, even if other names follow.
    #[test]
    fn the_first_name_is_the_diallers() {
        assert_eq!(first_name(b"codeqpeer..node-two..node-one,node-two,node-three"), Some(1));
        assert_eq!(first_name(b"node-thre"), None);
        assert_eq!(first_name(b""), None);
    }

    /// Goal: bytes pass an open direction, wait while it is held and arrive once it is open again; closing it ends the
    /// connection. An echo server stands in for the node.
    #[test]
    fn bytes_pass_wait_and_end() {
        let echo = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let raft = echo.local_addr().expect("it has an address");
        std::thread::spawn(move || {
            for mut stream in echo.incoming().flatten() {
                let mut back = stream.try_clone().expect("a socket");
                std::thread::spawn(move || io::copy(&mut stream, &mut back));
            }
        });
        // A port that was free a moment ago.
        let reach: SocketAddr = {
            let free = TcpListener::bind("127.0.0.1:0").expect("a port is free");
            free.local_addr().expect("it has an address")
        };
        let links = Links::start(&[(reach, raft)]).expect("it listens");
        let mut stream = TcpStream::connect(reach).expect("it listens");
        stream.set_read_timeout(Some(Duration::from_millis(200))).expect("it can be set");
        let mut say = |text: &str, count: usize| {
            stream.write_all(text.as_bytes()).expect("it is taken");
            let mut bytes = vec![0; count];
            stream.read_exact(&mut bytes).map(|()| bytes)
        };
        assert_eq!(say("node-two", 8).expect("it passes"), b"node-two");
        links.set(1, 0, LinkMode::Held);
        assert!(is_time(&say("x", 1).expect_err("it waits")));
        links.set(1, 0, LinkMode::Open);
        assert_eq!(say("y", 2).expect("both pass"), b"xy");
        links.set(0, 1, LinkMode::Closed);
        assert!(!is_time(&say("z", 1).expect_err("it ends")));
    }
}
