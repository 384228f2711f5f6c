//! One export attempt. Both protocols use Semel's HTTP client, so they share its TLS and proxy support.

use std::io::{self, Write as _};

use bytes::{Buf as _, BufMut as _, Bytes};
use flate2::{Compression, write::GzEncoder};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    Request, Response,
    header::{self, HeaderValue},
    http::uri::PathAndQuery,
};
use semel_http_client::{Client, ClientOptions, Error, read_body};
use tonic::{
    Status,
    client::Grpc,
    codec::{Codec, CompressionEncoding::Gzip, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use super::{
    destination::{Destination, Protocol},
    failure::{self, Failure, FailureKind, PROTOBUF},
};

const RESPONSE_BYTES_MAX: usize = 64 << 10;
const USER_AGENT: &str = concat!("semel/", env!("CARGO_PKG_VERSION"), " OTel-OTLP-Exporter-Rust");

pub(super) async fn client(destination: &Destination) -> Result<Client, Failure> {
    let files = destination.tls.clone();
    let mut options = ClientOptions::new(move || files.load().map_err(io::Error::other));
    options.socket.clone_from(&destination.endpoint.socket);
    options.is_http2 = destination.protocol == Protocol::Grpc;
    options.accepts_gzip = destination.is_gzip && !options.is_http2;
    let client = Client::new(&destination.endpoint.uri, options).await;
    client.map_err(|error| Failure::new(FailureKind::Tls, error.to_string()))
}

/// Sends an encoded export request. The caller sets the timeout.
pub(super) async fn export(
    client: &Client,
    destination: &Destination,
    message: Bytes,
) -> Result<(), Failure> {
    match destination.protocol {
        Protocol::Grpc => failure::check_partial_success(&export_grpc(client, destination, message).await?),
        Protocol::HttpProtobuf => {
            let request = Request::post("/").header(header::CONTENT_TYPE, PROTOBUF);
            let request = if destination.is_gzip {
                request.header(header::CONTENT_ENCODING, "gzip").body(gzip(&message))
            } else {
                request.body(message)
            };
            failure::check_http(&send(client, destination, request.map_err(Failure::transient)?).await?)
        }
    }
}

async fn export_grpc(client: &Client, destination: &Destination, message: Bytes) -> Result<Bytes, Status> {
    let mut grpc = Grpc::new(tower::service_fn(|request: Request<tonic::body::Body>| async move {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(Failure::transient)?.to_bytes();
        let mut response = send(client, destination, Request::from_parts(head, body)).await?;
        failure::check_grpc(&mut response)?;
        Ok::<_, Failure>(response.map(Full::new))
    }))
    .max_decoding_message_size(RESPONSE_BYTES_MAX);
    if destination.is_gzip {
        grpc = grpc.send_compressed(Gzip).accept_compressed(Gzip);
    }
    let method = PathAndQuery::from_static(destination.signal.grpc_method());
    let mut response = grpc.server_streaming(tonic::Request::new(message), method, EncodedMessages).await?;
    // The collector has accepted the export, even if its response is missing or unreadable.
    Ok(response.get_mut().message().await.ok().flatten().unwrap_or_default())
}

/// Returns the response with its trailers added to its headers. An oversized body is discarded.
async fn send(
    client: &Client,
    destination: &Destination,
    mut request: Request<Bytes>,
) -> Result<Response<Bytes>, Failure> {
    let Destination { endpoint, path, headers, .. } = destination;
    *request.uri_mut() = format!("{}{path}", endpoint.origin()).parse().map_err(Failure::transient)?;
    request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
    request.headers_mut().extend(headers.clone());
    let response = client.send(request).await.map_err(|error| Failure::of_request(&error, endpoint))?;
    let (mut head, body) = response.into_parts();
    let body = match read_body(body, RESPONSE_BYTES_MAX).await {
        Err(Error::TooLarge) => Default::default(),
        body => body.map_err(Failure::transient)?,
    };
    head.headers.extend(body.trailers().cloned().unwrap_or_default());
    Ok(Response::from_parts(head, body.to_bytes()))
}

fn gzip(message: &[u8]) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder
        .write_all(message)
        .and_then(|()| encoder.finish())
        .expect("writing to memory does not fail")
        .into()
}

/// Passes messages through unchanged. Decoding a client's metrics could take many times their size in memory.
struct EncodedMessages;

impl Codec for EncodedMessages {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for EncodedMessages {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for EncodedMessages {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
