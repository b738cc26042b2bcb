//! A proxy between client and server that breaks connections or delays answers after the server has processed the
//! request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

/// An answer with this text waits for [`Between::pass_held`].
pub(crate) const HELD: &str = "hold this answer";

/// Forwards requests and withholds a given number of answers by closing the connection.
pub(crate) struct Between {
    pub(crate) url: String,
    cuts: Arc<AtomicUsize>,
    held: Arc<Held>,
}

#[derive(Default)]
struct Held {
    arrived: Notify,
    passed: Notify,
}

impl Between {
    pub(crate) async fn start(server: &str) -> Between {
        let server: SocketAddr = server.strip_prefix("http://").expect("a URL").parse().expect("an address");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let cuts = Arc::new(AtomicUsize::new(0));
        let held = Arc::new(Held::default());
        let (told, waiting) = (cuts.clone(), held.clone());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = TcpStream::connect(server).await.expect("the server listens");
                tokio::spawn(hand_on(client, server, told.clone(), waiting.clone()));
            }
        });
        Between { url, cuts, held }
    }

    /// Withholds the next answers.
    pub(crate) fn cut(&self, answers: usize) {
        self.cuts.store(answers, Ordering::SeqCst);
    }

    /// Waits until an answer with [`HELD`] has left the server, and lets it pass when the caller next awaits.
    pub(crate) async fn pass_held(&self) {
        self.held.arrived.notified().await;
        self.held.passed.notify_one();
    }

    /// The number of answers still to withhold.
    pub(crate) fn left(&self) -> usize {
        self.cuts.load(Ordering::SeqCst)
    }
}

async fn hand_on(client: TcpStream, server: TcpStream, cuts: Arc<AtomicUsize>, held: Arc<Held>) {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    let there = async { copy(&mut from_client, &mut to_server).await };
    let back = async {
        let mut bytes = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from_server.read(&mut bytes).await {
            if bytes[..length].windows(HELD.len()).any(|text| text == HELD.as_bytes()) {
                held.arrived.notify_one();
                held.passed.notified().await;
            }
            let is_cut = cuts.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok();
            if is_cut || to_client.write_all(&bytes[..length]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        _ = there => {}
        () = back => {}
    }
}
