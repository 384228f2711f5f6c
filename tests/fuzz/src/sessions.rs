//! What starts or resumes an exchange: headers, cookies, cursors, logins, compressed calls and saved progress.

#[allow(dead_code)]
#[path = "../../../crates/services/coordinators/src/runtime/checkpoint_header.rs"]
mod checkpoint_header;
#[allow(dead_code)]
#[path = "../../../crates/tools/console/src/cookies.rs"]
mod cookies;
#[allow(dead_code)]
#[path = "../../../crates/tools/console/src/records/cursor.rs"]
mod cursor;
#[path = "../../../crates/broker/broker-messaging/src/rest/event_id.rs"]
mod event_id;
#[allow(dead_code)]
#[path = "../../../crates/chassis/node/src/transport/grpc/admission/gzip.rs"]
mod gzip;
#[allow(dead_code)]
#[path = "../../../crates/broker/broker-messaging/src/rest/headers.rs"]
mod headers;
#[allow(dead_code, unreachable_pub)]
#[path = "../../../crates/tools/troubleshoot/src/dlq/progress.rs"]
mod progress;

use std::io::Write as _;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures::{FutureExt as _, stream};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::Request;
use semel_model::{Offset, PartitionIndex};
use tonic::{Status, body::Body};

use self::{
    checkpoint_header::CheckpointHeader,
    cursor::{Cursor, Position},
    progress::Progress,
};
use crate::{
    Check, GroupPosition,
    input::{text, texts},
    postgres,
    requests::{
        headers as header_map,
        messages::{Grants, admit_messages},
    },
    stand_ins::grpc::{SMALL_BYTES, invalid},
};

pub(crate) const CHECKS: &[Check] = &[
    idempotency_key,
    accept,
    last_event_id,
    console_cursor,
    cookie,
    gzip_body,
    gzip_round_trip,
    postgres::login_exchange,
    progress_note,
    checkpoint,
];

fn idempotency_key(data: &[u8]) -> Option<()> {
    let key = headers::idempotency_key(text(data)?).ok()?;
    let quoted = format!("\"{}\"", key.replace('\\', r"\\").replace('"', "\\\""));
    assert_eq!(headers::idempotency_key(&quoted).ok(), Some(key));
    Some(())
}

fn accept(data: &[u8]) -> Option<()> {
    let accepts = |list: &[u8]| Some(headers::accepts_events(&header_map(&[("accept", list)])?));
    let is_accepted = accepts(data)?;
    assert_eq!(accepts(&[b"*/*, text/event-stream;q=0,", data].concat()), Some(is_accepted));
    is_accepted.then_some(())
}

fn last_event_id(data: &[u8]) -> Option<()> {
    let none = crate::rest::parameters::Parameters::parse("", &[]).ok()?;
    let resume =
        |id: &[u8]| event_id::EventId::of_request(&header_map(&[("last-event-id", id)])?, &none).ok()?;
    let id = resume(data)?;
    assert!(id.next_offsets.iter().all(|offset| *offset >= 0));
    assert_eq!(resume(id.to_string().as_bytes()), Some(id));
    Some(())
}

fn console_cursor(data: &[u8]) -> Option<()> {
    let source = text(data)?;
    if let Ok(position) = source.parse() {
        assert!(!matches!(position, Position::Offset(..0) | Position::Last(..0)));
        return Some(());
    }
    let cursor: Cursor = source.parse().ok()?;
    assert_eq!(cursor.to_string().parse().ok(), Some(cursor));
    Some(())
}

/// No other cookie hides the console's.
fn cookie(data: &[u8]) -> Option<()> {
    let find = |line: &[u8]| Some(cookies::find(&header_map(&[("cookie", line)])?, "id").map(str::to_owned));
    let found = find(data)?;
    assert_eq!(find(&[data, b"; id=last"].concat())?.as_deref(), found.as_deref().or(Some("last")));
    assert!(!found?.contains(';'));
    Some(())
}

/// A frame size and a body. The result does not depend on where the frames end.
fn gzip_body(data: &[u8]) -> Option<()> {
    let (frame_bytes, body) = data.split_first()?;
    let whole = decompress(body, body.len());
    assert_eq!(decompress(body, (*frame_bytes).into()), whole);
    whole.map(drop)
}

/// A count, and bytes that a message repeats that often.
fn gzip_round_trip(data: &[u8]) -> Option<()> {
    let (count, bytes) = data.split_first().filter(|(_, bytes)| bytes.len() <= 512)?;
    let framed = |flag: u8, bytes: &[u8]| [&[flag][..], &(bytes.len() as u32).to_be_bytes(), bytes].concat();
    let (message, mut encoder) =
        (bytes.repeat((*count).into()), GzEncoder::new(Vec::new(), Compression::fast()));
    encoder.write_all(&message).ok()?;
    let body = [framed(1, &encoder.finish().ok()?), framed(0, bytes)].concat();
    assert_eq!(decompress(&body, 100), Some([framed(0, &message), framed(0, bytes)].concat().into()));
    Some(())
}

/// A group's committed offset, and its note.
fn progress_note(data: &[u8]) -> Option<()> {
    const START: Offset = Offset(3);
    let [offset, note] = texts(data)?;
    // The client drops negative offsets.
    let offset = Offset(offset.parse().ok().filter(|offset| *offset >= 0)?);
    let known = GroupPosition { offset, metadata: note.to_owned() };
    let progress = Progress::new("id", Some(&known), START);
    assert!(progress.position() >= START);
    assert!(!progress.has(progress.position().get()));
    let saved = progress.commit("dead", PartitionIndex(0)).ok()?;
    let again = Progress::new("id", Some(&saved), START);
    assert_eq!(again.position(), progress.position());
    assert!(
        (0..200)
            .map(|ahead| saved.offset.get().saturating_add(ahead))
            .all(|at| again.has(at) == progress.has(at))
    );
    Some(())
}

fn checkpoint(data: &[u8]) -> Option<()> {
    assert!(data.starts_with(&CheckpointHeader::decode(data)?.encode()));
    Some(())
}

fn decompress(body: &[u8], frame_bytes: usize) -> Option<Bytes> {
    let frame = |chunk| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(chunk)));
    let frames: Vec<_> = body.chunks(frame_bytes.max(1)).map(frame).collect();
    let mut request = Request::new(Body::new(StreamBody::new(stream::iter(frames))));
    *request.headers_mut() = header_map(&[("grpc-encoding", b"gzip")])?;
    gzip::decompress(&mut request).ok()?;
    Some(request.into_body().collect().now_or_never()?.ok()?.to_bytes())
}
