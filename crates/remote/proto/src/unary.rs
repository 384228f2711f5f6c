//! Unary calls whose message types tonic does not see. `build.rs` routes the generated stubs through here.
//!
//! tonic's framing, compression and trailers are generic over the messages, so they would be compiled for each method, in every
//! crate that calls or serves it. This way only the messages' own encoding is. Streams keep their types.

use bytes::{Buf as _, Bytes};
use prost::Message;
use tonic::{
    Request, Response, Status,
    client::{Grpc, GrpcService},
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::{Body, BoxFuture, StdError, http::uri::PathAndQuery},
    server::UnaryService,
};

/// Sends a request and decodes its response.
pub(crate) async fn call<T, R: Message + Default>(
    grpc: &mut Grpc<T>,
    request: Request<impl Message + 'static>,
    path: PathAndQuery,
    codec: ErasedCodec,
) -> Result<Response<R>, Status>
where
    T: GrpcService<tonic::body::Body>,
    T::ResponseBody: Body + Send + 'static,
    <T::ResponseBody as Body>::Error: Into<StdError>,
{
    let (metadata, bytes, extensions) = grpc.unary(request.map(erase), path, codec).await?.into_parts();
    Ok(Response::from_parts(metadata, decode(bytes)?, extensions))
}

/// A server's method that takes an encoded request.
pub(crate) struct ErasedMethod(Box<dyn FnMut(Request<Bytes>) -> ErasedResponse + Send>);

type ErasedResponse = BoxFuture<Response<ErasedMessage>, Status>;

impl ErasedMethod {
    pub(crate) fn new<Q: Message + Default, R: Message + 'static>(
        mut method: impl UnaryService<Q, Response = R, Future = BoxFuture<Response<R>, Status>> + Send + 'static,
    ) -> Self {
        Self(Box::new(move |request| {
            let (metadata, extensions, bytes) = request.into_parts();
            match decode(bytes) {
                Ok(message) => {
                    let response = method.call(Request::from_parts(metadata, extensions, message));
                    Box::pin(async move { Ok(response.await?.map(erase)) })
                }
                Err(status) => Box::pin(std::future::ready(Err(status))),
            }
        }))
    }
}

impl UnaryService<Bytes> for ErasedMethod {
    type Response = ErasedMessage;
    type Future = ErasedResponse;

    fn call(&mut self, request: Request<Bytes>) -> ErasedResponse {
        (self.0)(request)
    }
}

/// A message that encodes itself straight into the frame.
pub(crate) struct ErasedMessage(Box<EncodeInto>);

type EncodeInto = dyn Fn(&mut EncodeBuf<'_>) -> Result<(), prost::EncodeError> + Send + Sync;

fn erase(message: impl Message + 'static) -> ErasedMessage {
    ErasedMessage(Box::new(move |buffer| message.encode(buffer)))
}

fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    match M::decode(bytes) {
        Ok(message) => Ok(message),
        // The code that gRPC prescribes.
        Err(error) => Err(Status::internal(error.to_string())),
    }
}

/// Encodes any message, and leaves a received one encoded, as a slice of its frame.
pub(crate) struct ErasedCodec;

impl Codec for ErasedCodec {
    type Encode = ErasedMessage;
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

impl Encoder for ErasedCodec {
    type Item = ErasedMessage;
    type Error = Status;

    fn encode(&mut self, message: ErasedMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        (message.0)(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for ErasedCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::ProduceRequest;

    /// Another version of tonic's generator may write what `build.rs` does not recognise.
    #[test]
    fn every_unary_stub_is_erased() {
        let stubs = include_str!(concat!(env!("OUT_DIR"), "/semel.v1.rs"));
        let methods = stubs.matches("tonic::server::UnaryService<").count();
        assert!(methods > 0);
        assert_eq!(stubs.matches("unary::call(").count(), methods);
        assert_eq!(stubs.matches("ErasedMethod::new(").count(), methods);
    }

    #[test]
    fn a_malformed_message_is_an_internal_error() {
        let status = decode::<ProduceRequest>(Bytes::from_static(&[0x0a, 0x7f])).unwrap_err();
        assert_eq!(status.code(), tonic::Code::Internal);
    }
}
