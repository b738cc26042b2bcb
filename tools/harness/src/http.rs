//! A blocking HTTP/1.1 client for one connection, for servers that may be killed during a response.
//!
//! The client distinguishes a request that was never sent from a request whose outcome is unknown.

use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::Context;

/// An open connection.
pub struct Client {
    stream: BufReader<TcpStream>,
}

/// A response.
#[derive(Debug)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// Header names are in lower case.
    headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

/// The request was sent at least partly, but no complete response was received. The server may have processed it.
#[derive(Debug)]
pub struct Unknown(io::Error);

/// Time limit for a connection. Only a server that does not accept connections exceeds it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Time limit for a response. After that the outcome is unknown.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum size of a response, in bytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;

impl Client {
    /// Opens a connection.
    ///
    /// # Errors
    /// Fails if no server accepts the connection.
    pub fn connect(addr: SocketAddr) -> io::Result<Client> {
        let stream = TcpStream::connect_timeout(&addr, CONNECT_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        Ok(Client { stream: BufReader::new(stream) })
    }

    /// Sends a request and reads the response. After an error, the connection cannot be used again.
    ///
    /// # Errors
    /// Fails if there is no complete response.
    pub fn send(&mut self, method: &str, path: &str, body: &str) -> Result<Answer, Unknown> {
        self.send_with(method, path, &[], body)
    }

    /// Sends a request with additional headers.
    ///
    /// # Errors
    /// Fails if there is no complete response.
    pub fn send_with(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<Answer, Unknown> {
        let more: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
             {more}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.stream.get_mut().write_all(request.as_bytes()).map_err(Unknown)?;
        self.read_answer(method != "HEAD").map_err(Unknown)
    }

    /// Sends only the head of a request whose body would have `bytes`, and reads the response.
    ///
    /// # Errors
    /// Fails if there is no complete response.
    pub fn announce(&mut self, method: &str, path: &str, bytes: usize) -> Result<Answer, Unknown> {
        let head = format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {bytes}\r\n\r\n");
        self.stream.get_mut().write_all(head.as_bytes()).map_err(Unknown)?;
        self.read_answer(true).map_err(Unknown)
    }

    /// Sends a GET request.
    ///
    /// # Errors
    /// Fails if there is no complete response.
    pub fn get(&mut self, path: &str) -> Result<Answer, Unknown> {
        self.send("GET", path, "")
    }

    /// Sends a POST request.
    ///
    /// # Errors
    /// Fails if there is no complete response.
    pub fn post(&mut self, path: &str, body: &str) -> Result<Answer, Unknown> {
        self.send("POST", path, body)
    }

    fn read_answer(&mut self, has_body: bool) -> io::Result<Answer> {
        let head = self.read_line()?;
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or_else(|| strange(&head))?;
        let mut length = 0;
        let mut headers = Vec::new();
        loop {
            let line = self.read_line()?;
            if line.is_empty() {
                break;
            }
            let (name, value) = line.split_once(':').ok_or_else(|| strange(&line))?;
            if name.eq_ignore_ascii_case("content-length") {
                length = value.trim().parse().map_err(|_| strange(&line))?;
            }
            if name.eq_ignore_ascii_case("transfer-encoding") || length > ANSWER_BYTES_MAX {
                return Err(strange(&line));
            }
            headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        let mut body = vec![0; if has_body { length } else { 0 }];
        self.stream.read_exact(&mut body)?;
        Ok(Answer { status, headers, body })
    }

    fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.stream.read_line(&mut line)? == 0 || !line.ends_with("\r\n") {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        line.truncate(line.len() - 2);
        Ok(line)
    }
}

/// Sends one request on a new connection, with an optional bearer token.
///
/// # Errors
/// Fails if no server accepts the connection, or if there is no complete response.
pub fn ask(addr: SocketAddr, method: &str, path: &str, token: Option<&str>, body: &str) -> anyhow::Result<Answer> {
    let mut client = Client::connect(addr).with_context(|| format!("cannot connect to {addr}"))?;
    let bearer = token.map(|token| format!("Bearer {token}"));
    let headers: Vec<(&str, &str)> = bearer.iter().map(|bearer| ("Authorization", bearer.as_str())).collect();
    Ok(client.send_with(method, path, &headers, body)?)
}

fn strange(line: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("unexpected line in the response: {line:?}"))
}

impl Answer {
    /// Returns a header. `name` is in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Returns the body as text. Replaces invalid UTF-8.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as JSON.
    ///
    /// # Errors
    /// Fails if the body is not valid JSON.
    pub fn json(&self) -> anyhow::Result<serde_json::Value> {
        serde_json::from_slice(&self.body).map_err(|error| anyhow::anyhow!("{self} is not JSON: {error}"))
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let body = String::from_utf8_lossy(&self.body);
        write!(f, "{} {}", self.status, body.chars().take(400).collect::<String>())
    }
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no complete response: {}", self.0)
    }
}

impl std::error::Error for Unknown {}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a response is either complete or unknown. A connection that ends early never yields a truncated body.
    fn check(sent: &'static str, expected: Option<(u16, &str)>) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let addr = listener.local_addr().expect("it has an address");
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("somebody connects");
            // The request ends with an empty line, for it has no body.
            let mut request = BufReader::new(stream.try_clone().expect("a socket"));
            let mut line = String::new();
            while line != "\r\n" {
                line.clear();
                request.read_line(&mut line).expect("the request is whole");
            }
            stream.write_all(sent.as_bytes()).expect("the client reads");
        });
        let answer = Client::connect(addr).expect("it listens").get("/");
        server.join().expect("the server ends");
        let answer = answer.ok().map(|answer| (answer.status, String::from_utf8(answer.body).expect("text")));
        assert_eq!(answer, expected.map(|(status, body)| (status, body.to_owned())), "{sent:?}");
    }

    #[test]
    fn answers_are_whole_or_unknown() {
        check("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nab", Some((200, "ab")));
        check("HTTP/1.1 204 No Content\r\n\r\n", Some((204, "")));
        check("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nab", None);
        check("HTTP/1.1 200 OK\r\ncontent-len", None);
        check("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n", None);
        check("", None);
        check("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n", None);
    }
}
