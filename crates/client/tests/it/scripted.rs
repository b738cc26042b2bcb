//! A server that answers as a test prescribes, and records the requests.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// A received request.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    /// The request line and the headers.
    pub(crate) head: String,
    pub(crate) body: Value,
}

/// Receives a request and the number of earlier ones. Returns the status and the body of the answer.
type Script = fn(&Seen, usize) -> (u16, Value);

/// Speaks only HTTP/1.
pub(crate) struct Scripted {
    pub(crate) url: String,
    seen: Arc<Mutex<Vec<Seen>>>,
}

impl Scripted {
    pub(crate) async fn start(script: Script) -> Scripted {
        let (listener, url) = listen().await;
        let seen = Arc::new(Mutex::new(Vec::new()));
        let record = seen.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(BufReader::new(stream), script, record.clone()));
            }
        });
        Scripted { url, seen }
    }

    /// The requests that begin with `start`.
    pub(crate) fn seen(&self, start: &str) -> Vec<Seen> {
        self.seen
            .lock()
            .expect("no script panics")
            .iter()
            .filter(|seen| seen.head.starts_with(start))
            .cloned()
            .collect()
    }
}

pub(crate) async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    (listener, url)
}

/// A definite error of a codeq server.
pub(crate) fn problem(status: u16, code: &str) -> (u16, Value) {
    (status, json!({"status": status, "code": code, "definite": true}))
}

async fn serve(mut stream: BufReader<TcpStream>, script: Script, record: Arc<Mutex<Vec<Seen>>>) -> std::io::Result<()> {
    loop {
        let mut head = String::new();
        while stream.read_line(&mut head).await? > 2 {}
        if !head.contains("HTTP/1.1") {
            return Ok(());
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
        let mut body = vec![0; length.unwrap_or_default()];
        stream.read_exact(&mut body).await?;
        let seen = Seen { head, body: serde_json::from_slice(&body).unwrap_or_default() };
        let (status, body) = {
            let mut record = record.lock().expect("no script panics");
            let answer = script(&seen, record.len());
            record.push(seen);
            answer
        };
        let body = body.to_string();
        let answer = format!("HTTP/1.1 {status} Scripted\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(answer.as_bytes()).await?;
    }
}
