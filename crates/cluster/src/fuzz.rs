//! Parsers of the frames between nodes as functions of bytes, for the fuzz tests (`tools/fuzz`). Not part of the public
//! interface.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use base::codec::Reader;
use bytes::Bytes;
use replica::transfer::Receipt;

use crate::admin::action::{self, Actor};
use crate::checkpoints::on_demand;
use crate::events::codec as events;
use crate::health::report::Report;
use crate::membership::admission::AdmissionRequest;
use crate::peer::requests;
use crate::peer::wire::{FrameReader, Frames, Hello, Kind};

/// Sample frames of most kinds, each as its kind and its body.
pub fn frame_samples() -> Vec<Vec<u8>> {
    let event = include_str!("../testdata/event-v1.hex").trim();
    let digits = data_encoding::HEXLOWER.decode(event.as_bytes()).expect("the file has hexadecimal digits");
    let with = |kind: Kind, body: &[u8]| [&[kind as u8], body].concat();
    vec![
        with(Kind::Hello, b"codeqpeer\x05\x00"),
        with(Kind::Report, &[0; 40]),
        with(Kind::Request, &[1, 2, 0, 0, 0, 0, 0, 0, 0, 0]),
        with(Kind::Received, &[0, 0, 1, 5]),
        with(Kind::Ask, &[1]),
        with(Kind::Response, &digits),
    ]
}

/// Parses the bytes as the contents of a frame with a valid checksum, and then as a raw frame.
pub fn read_frames(bytes: &[u8]) {
    let mut frames = Frames::default();
    frames.put(Kind::Ping, |body| {
        body.pop();
        body.extend_from_slice(if bytes.is_empty() { &[0] } else { bytes });
    });
    for arrived in [frames.bytes(), bytes] {
        let mut reader = FrameReader::new(arrived);
        // A slice is never pending.
        while let Poll::Ready(Ok((kind, body))) = pin!(reader.next()).poll(&mut Context::from_waker(Waker::noop())) {
            read_body(kind, &body);
        }
    }
}

fn read_body(kind: Kind, body: &Bytes) {
    match kind {
        Kind::Hello => drop(Hello::decode(body)),
        Kind::Report => drop(Report::decode(body)),
        Kind::Received => drop(Receipt::decode(body)),
        Kind::Ask => drop(AdmissionRequest::decode(body)),
        Kind::Request => {
            let Ok((_, _, body)) = requests::read(body) else { return };
            drop(action::read(&body));
            drop(Actor::decode(&mut Reader::new(&body)));
            drop(on_demand::read(&body));
        }
        Kind::Response => {
            drop(action::decode_outcome(body));
            drop(events::decode(body));
        }
        _ => {}
    }
}
