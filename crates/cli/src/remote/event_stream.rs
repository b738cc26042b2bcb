//! Streams events from a server. After a failure, reconnects to the same or another server and continues after the last
//! received event.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use client::AnyRequest;

use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{Response, report_failure, report_refusal};
use crate::runtime::block_on;

/// Time without data after which a stream is considered dead. Servers send keep-alive lines more often.
const SILENCE_MAX: Duration = Duration::from_secs(45);

/// Minimum time between the beginnings of two connections.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// Maximum size of an incomplete event.
const EVENT_BYTES_MAX: usize = 16 << 20;

/// The end of a connection.
enum StreamEnd {
    /// The server rejected the request.
    Refused(Response),
    /// The connection failed or the server stopped.
    Disconnected,
}

/// A received event.
pub(crate) struct Event<'a> {
    pub(crate) id: &'a str,
    pub(crate) kind: &'a str,
    pub(crate) data: &'a str,
}

/// Assembles events from received pieces.
#[derive(Default)]
struct EventParser {
    pending: Vec<u8>,
    last_id: String,
}

impl EventParser {
    /// Adds a piece and calls `on_event` for each complete event.
    fn take(&mut self, piece: &[u8], on_event: &mut dyn FnMut(Event<'_>)) -> Result<()> {
        self.pending.extend_from_slice(piece);
        while let Some(end) = self.pending.windows(2).position(|two| two == b"\n\n") {
            let block: Vec<u8> = self.pending.drain(..end + 2).collect();
            let block = String::from_utf8_lossy(&block);
            let field = |name: &str| block.lines().find_map(|line| line.strip_prefix(name));
            if let Some(id) = field("id: ") {
                self.last_id = id.into();
            }
            if let Some(data) = field("data: ") {
                on_event(Event { id: &self.last_id, kind: field("event: ").unwrap_or_default(), data });
            }
        }
        if self.pending.len() > EVENT_BYTES_MAX {
            bail!("the server sends an event of more than {EVENT_BYTES_MAX} bytes");
        }
        Ok(())
    }
}

impl EndpointArgs {
    /// Calls `on_event` for each event of `page` until a signal or the end of the reader of standard output ends the
    /// process. Returns only if the first request fails.
    pub(crate) fn follow(&self, page: &str, mut on_event: impl FnMut(Event<'_>)) -> ExitCode {
        output::end_with_reader();
        let mut events = EventParser::default();
        let mut is_first = true;
        loop {
            let begun = Instant::now();
            match self.follow_once(page, &mut events, &mut on_event) {
                Ok(StreamEnd::Refused(response)) if is_first => return report_refusal(&response),
                Err(error) if is_first => return report_failure(&error),
                // Reconnect after later failures.
                Ok(_) | Err(_) => is_first = false,
            }
            std::thread::sleep(RECONNECT_DELAY.saturating_sub(begun.elapsed()));
        }
    }

    fn follow_once(
        &self,
        page: &str,
        events: &mut EventParser,
        on_event: &mut dyn FnMut(Event<'_>),
    ) -> Result<StreamEnd> {
        let client = self.operator()?;
        let mut request = AnyRequest::get(page).header("accept", "text/event-stream");
        if !events.last_id.is_empty() {
            request = request.header("last-event-id", &events.last_id);
        }
        events.pending.clear();
        block_on(async {
            let mut pieces = client.stream(request).await?;
            if pieces.status != 200 {
                return Ok(StreamEnd::Refused(pieces.whole().await?.into()));
            }
            while let Ok(Some(piece)) = pieces.next(SILENCE_MAX).await {
                events.take(&piece, on_event)?;
            }
            Ok(StreamEnd::Disconnected)
        })?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: events are complete for any division into pieces, the last ID is stored, and keep-alive lines are ignored.
    #[test]
    fn events_are_read_however_they_are_cut() {
        let text = ":\n\nid: 7,b:9\nevent: raft.role\ndata: {\"a\":\"→\"}\n\nid: 8\nevent: x\ndata: {}\n\n";
        for size in 1..text.len() {
            let (mut events, mut data) = (EventParser::default(), Vec::new());
            for piece in text.as_bytes().chunks(size) {
                events.take(piece, &mut |event| data.push(event.data.to_owned())).unwrap();
            }
            assert_eq!((data, events.last_id.as_str()), (vec!["{\"a\":\"→\"}".to_owned(), "{}".to_owned()], "8"));
        }
    }
}
