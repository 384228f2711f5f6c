//! Lets a produce request in when its client is within its quota, and then when its principal has room for all of it.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use futures::FutureExt as _;
use semel_broker_ops::{Operations, QuotaKind, RequestContext};
use semel_node::transport::grpc::{MESSAGE_BYTES_MAX, admit_messages};
use semel_proto::v1::log_service_server::LogServiceServer;
use semel_runtime::budget::Lanes;
use tonic::{
    body::Body,
    codegen::{Service, http},
    server::NamedService,
};

use crate::{
    context::of_head,
    gate::{Gate, OperationsGate},
    log::LogApi,
    produce::Grant,
};

/// The calls whose messages are counted. The server counts the others.
const COUNTED: [&str; 2] = ["/semel.v1.LogService/Produce", "/semel.v1.LogService/ProduceStream"];

/// What a message holds besides its batch.
pub const ENVELOPE_BYTES: usize = 1 << 20;

type Log = LogServiceServer<LogApi>;

/// The log's service, whose produce calls are let in message by message.
#[derive(Clone)]
pub(crate) struct Admission {
    pub(crate) inner: Log,
    pub(crate) gate: OperationsGate,
    pub(crate) room: Lanes,
    /// Its limit.
    pub(crate) room_bytes: usize,
    /// Of every call, unless a topic needs more.
    pub(crate) message_bytes_max: usize,
}

impl Admission {
    /// A message of tiny records takes fifty times its size once decoded, so large ones are taken only where a topic asks for them.
    fn produce_bytes_max(&self) -> usize {
        let batch = self.gate.get().map_or(0, |ops| ops.records.batch_bytes_max());
        match batch.saturating_add(ENVELOPE_BYTES) {
            ..=MESSAGE_BYTES_MAX => self.message_bytes_max,
            needed => needed.min(self.room_bytes).max(self.message_bytes_max),
        }
    }
}

impl NamedService for Admission {
    const NAME: &'static str = <Log as NamedService>::NAME;
}

impl Service<http::Request<Body>> for Admission {
    type Response = <Log as Service<http::Request<Body>>>::Response;
    type Error = <Log as Service<http::Request<Body>>>::Error;
    type Future = <Log as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Service::<http::Request<Body>>::poll_ready(&mut self.inner, cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if !COUNTED.contains(&request.uri().path()) {
            return self.inner.call(request);
        }
        let bytes_max = self.produce_bytes_max();
        let caller = Arc::new((self.gate.clone(), self.room.clone(), of_head(&mut request)));
        let grants = admit_messages(&mut request, bytes_max, move |length| {
            let caller = caller.clone();
            async move {
                let (gate, room, context) = &*caller;
                grant(gate, room, context, length).await
            }
            .boxed()
        });
        request.extensions_mut().insert(grants);
        self.inner.clone().max_decoding_message_size(bytes_max).call(request)
    }
}

/// Waits until a produce request of `length` bytes may be let in.
pub(crate) async fn grant(
    gate: &Gate<Operations>,
    room: &Lanes,
    context: &RequestContext,
    length: usize,
) -> Grant {
    // The append says why there is no broker.
    let quotas = gate.get().ok().map(|ops| ops.quotas.clone());
    if let Some(quotas) = &quotas {
        quotas.throttle(context, QuotaKind::Produce).await;
    }
    let announced = quotas.and_then(|quotas| quotas.announce(context, length as u64));
    Grant { announced, memory: room.acquire(context.into(), length).await }
}
