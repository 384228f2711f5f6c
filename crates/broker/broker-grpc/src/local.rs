//! Produce and FetchMany for callers within the broker, with the same ACLs, quotas and memory limits as over a connection.

use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::BoxStream};
use semel_broker_ops::{Failure, RequestContext};
use semel_node::transport::grpc::ResponseShare;
use semel_proto::v1::{self, fetch_many_response::Outcome};
use semel_runtime::budget::Lanes;
use tonic::Status;

use crate::{admission::grant, fetch_many::Fetches, gate::OperationsGate, produce::produce};

/// This broker's LogService without the network. Cheap to clone.
#[derive(Clone)]
pub struct LocalLog {
    pub(crate) gate: OperationsGate,
    pub(crate) produce_memory: Lanes,
}

impl LocalLog {
    /// Produce, for a request of `length` bytes. Polling it may wait for the disk. If it is dropped, the outcome is unknown.
    pub fn produce(
        &self,
        context: RequestContext,
        request: v1::ProduceRequest,
        length: usize,
    ) -> BoxFuture<'static, Result<v1::ProduceResponse, Failure>> {
        let Self { gate, produce_memory } = self.clone();
        async move {
            let grant = grant(&gate, &produce_memory, &context, length).await;
            produce(&gate, &context, request, Some(grant), false).await
        }
        .boxed()
    }

    /// FetchMany. Dropping the responses ends it.
    pub fn fetch_many(
        &self,
        context: RequestContext,
        memory: Option<ResponseShare>,
        requests: BoxStream<'static, Result<v1::FetchManyRequest, Status>>,
    ) -> BoxStream<'static, Result<v1::FetchManyResponse, Status>> {
        let responses = Fetches::new(self.gate.clone(), memory, context).spawn(requests);
        Box::pin(responses.map(|(mut message, _memory)| {
            if let Ok(v1::FetchManyResponse { outcome: Some(Outcome::Response(response)), .. }) = &mut message
                && let Some(v1::Records { records }) = &mut response.records
            {
                detach(records);
            }
            message
        }))
    }
}

/// Copies records out of their batches. A caller counts only the records that it keeps, and a decompressed batch can be far larger.
fn detach(records: &mut [v1::Record]) {
    fn fields(record: &mut v1::Record) -> impl Iterator<Item = &mut Bytes> {
        let headers = record.headers.iter_mut().filter_map(|header| header.value.as_mut());
        record.key.iter_mut().chain(&mut record.value).chain(headers)
    }
    let bytes = records.iter_mut().flat_map(fields).map(|field| field.len()).sum();
    // Such a record has a buffer of its own.
    if bytes > semel_record::memory::UNRESERVED_BYTES {
        return;
    }
    let mut copy = BytesMut::with_capacity(bytes);
    for field in records.iter_mut().flat_map(fields) {
        copy.extend_from_slice(field);
        *field = copy.split().freeze();
    }
}
