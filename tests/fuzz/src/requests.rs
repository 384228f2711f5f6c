//! What peers send besides Kafka's messages: HTTP requests, headers, certificates and challenges.

#[allow(dead_code)]
#[path = "../../../crates/broker/broker-messaging/src/rest/batch.rs"]
mod batch;
#[path = "../../../crates/broker/broker-messaging/src/rest/json_input.rs"]
pub(crate) mod json_input;
#[allow(dead_code, unreachable_pub)]
#[path = "../../../crates/chassis/node/src/transport/grpc/admission/messages.rs"]
pub(crate) mod messages;
#[allow(dead_code, unreachable_pub)]
#[path = "../../../crates/chassis/node/src/transport/http/origin.rs"]
mod origin;
#[allow(dead_code)]
#[path = "../../../crates/broker/broker-messaging/src/rest/parameters.rs"]
pub(crate) mod parameters;
#[allow(dead_code)]
#[path = "../../../crates/broker/broker-messaging/src/rest/route.rs"]
mod route;
#[allow(dead_code, unreachable_pub)]
#[path = "../../../crates/chassis/node/src/transport/grpc/timeout.rs"]
mod timeout;
#[allow(dead_code, unreachable_pub)]
#[path = "../../../crates/cores/client-core/src/consumer/trace.rs"]
mod trace;

use bytes::Bytes;
use futures::{FutureExt as _, future::ready, stream};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{HeaderMap, header::HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use semel_client_core::consumer::{Assignor as _, Strategy, Subscriber};
use semel_model::Timestamp;
use semel_proto::v1::PublishRecord;
use semel_record::{BatchBuilder, DecodeLimits, RecordHeader, escaping, idempotency::KEY_BYTES_MAX};
use semel_sasl::{Mechanism, scram_client::ScramClient};
use tonic::{Status, body::Body};

use self::{origin::OriginPolicy, parameters::Parameters, route::Operation, trace::TraceContext};
use crate::{
    Check,
    input::{fields, texts},
    stand_ins::Record,
};

pub(crate) const CHECKS: &[Check] = &[
    request_line,
    json_batch,
    origin_headers,
    grpc_timeout,
    traceparent,
    record_header,
    certificate,
    scram_challenge,
    grpc_body,
    sticky_assignment,
];

/// A method, a path and a query.
fn request_line(data: &[u8]) -> Option<()> {
    let [method, path, query] = texts(data)?;
    let known = Operation::of(method, path).ok()?.0.parameters();
    let read = Parameters::parse(query, known).ok()?;
    for name in known {
        let pairs: Vec<_> = read
            .all(name)
            .map(|value| format!("{name}={}", percent_encode(value, NON_ALPHANUMERIC)))
            .collect();
        let again = Parameters::parse(&pairs.join("&"), known).expect("an encoded query is valid");
        assert!(again.all(name).eq(read.all(name)));
    }
    assert!(read.partition().ok()?.is_none_or(|partition| partition >= 0));
    Some(())
}

fn json_batch(data: &[u8]) -> Option<()> {
    let records = batch::parse(data, &PublishRecord::default(), false).ok()?;
    let mut bytes = size_of_val(&records[..]);
    for record in &records {
        assert!(record.headers.iter().all(|header| !escaping::ACTING.contains(&header.key.as_str())));
        bytes += size_of_val(&record.headers[..])
            + record.key.iter().chain(&record.value).map(Bytes::len).sum::<usize>();
    }
    assert!(
        bytes <= batch::decoded_bytes_max(data.len()),
        "a batch took more memory than is reserved for it"
    );
    Some(())
}

/// The headers `Host` and `Origin`.
fn origin_headers(data: &[u8]) -> Option<()> {
    let [host, origin] = fields(data);
    OriginPolicy::default().check(&headers(&[("host", host), ("origin", origin)])?).ok()?;
    let own = [b"://", host].concat().to_ascii_lowercase();
    assert!(origin.to_ascii_lowercase().ends_with(&own), "another origin was allowed");
    Some(())
}

fn grpc_timeout(data: &[u8]) -> Option<()> {
    timeout::call_timeout(&headers(&[("grpc-timeout", data)])?).map(drop)
}

fn traceparent(data: &[u8]) -> Option<()> {
    let written = TraceContext::parse(data)?.to_string();
    assert!(data[2..].starts_with(&written.as_bytes()[2..]));
    Some(())
}

/// The name and the value of a record's header that a broker may act on.
fn record_header(data: &[u8]) -> Option<()> {
    let [key, value] = fields(data).map(Bytes::copy_from_slice);
    let original = [RecordHeader { key, value: Some(value) }];
    let mut escaped = original.clone();
    escaping::escape(&mut escaped);
    assert!(escaping::ACTING.iter().all(|name| escaped[0].key != name.as_bytes()));
    escaping::unescape(&mut escaped);
    assert_eq!(escaped, original);

    let mut builder = BatchBuilder::new();
    builder.push(Timestamp(0), None, None, &original);
    let payload = builder.build().ok()?.payload(&DecodeLimits { decompressed_bytes_max: 1 << 20 }).ok()?;
    let record = payload.views().next()?.ok()?;
    assert!(record.idempotency_key().ok()?.is_none_or(|key| key.len() <= KEY_BYTES_MAX));
    assert!(record.expected_offset().ok()?.is_none_or(|offset| offset.get() >= 0));
    Some(())
}

/// A certificate in DER. Reading its subject reads its validity too.
fn certificate(data: &[u8]) -> Option<()> {
    assert!(!semel_tls::certificate_subject(data)?.contains('\0'));
    Some(())
}

fn scram_challenge(data: &[u8]) -> Option<()> {
    let (response, _) =
        ScramClient::new(Mechanism::Sha256, "user", "mine").final_messages(b"pencil", data, 1..=2).ok()?;
    assert!(response.contains(",r=mine"), "a challenge without the client's nonce was answered");
    Some(())
}

/// The size of the HTTP/2 frames (u8), and a call's body. The messages that are admitted do not depend on that size.
fn grpc_body(data: &[u8]) -> Option<()> {
    let (frame_bytes, bytes) = data.split_first()?;
    let admit = |frame_bytes: usize| {
        let frame = |chunk| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(chunk)));
        let frames: Vec<_> = bytes.chunks(frame_bytes.max(1)).map(frame).collect();
        let mut request = hyper::Request::new(Body::new(StreamBody::new(stream::iter(frames))));
        let grants = messages::admit_messages(&mut request, 100, |length| ready(length).boxed());
        let passed = request.into_body().collect().now_or_never()?.ok()?.to_bytes();
        assert!(bytes.starts_with(&passed));
        Some((passed, std::iter::from_fn(|| grants.take()).collect::<Vec<_>>()))
    };
    let whole = admit(bytes.len());
    assert_eq!(admit((*frame_bytes).into()), whole);
    whole.map(drop)
}

/// The user data in which two members of a group claim their earlier partitions.
fn sticky_assignment(data: &[u8]) -> Option<()> {
    let [first, second] = fields(data).map(|claim| Subscriber {
        topics: ["t".into()].into(),
        user_data: Bytes::copy_from_slice(claim),
        ..Subscriber::default()
    });
    let assigned = Strategy::Sticky
        .assign(&[("a".into(), first), ("b".into(), second)].into(), &[("t".into(), 4)].into());
    let mut all: Vec<_> = assigned.values().flatten().map(|one| one.partition.get()).collect();
    all.sort_unstable();
    assert_eq!(all, [0, 1, 2, 3]);
    Some(())
}

pub(crate) fn headers(pairs: &[(&'static str, &[u8])]) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        headers.insert(*name, HeaderValue::from_bytes(value).ok()?);
    }
    Some(headers)
}
