//! Produce and ProduceStream.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use semel_broker_ops::{
    Acks, Announced, CLIENT_THREADS, Claim, Demands, Duplicate, Failure, Operations, PendingAppend, Protocol,
    QuotaKind, Refused, RequestContext, TopicRef,
};
use semel_kafka_wire::ErrorCode;
use semel_model::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use semel_node::transport::grpc::Grants;
use semel_proto::v1::{self, produce_stream_response::Outcome};
use semel_record::{BatchBuilder, Codec, Compression, RecordHeader};
use semel_runtime::budget::Permit;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::gate::{Gate, InFlight, OperationsGate};

/// The acknowledgement's time limit where the caller gave none.
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Requests of one produce stream that wait for their acknowledgement; then the stream isn't read.
const STREAM_IN_FLIGHT: usize = 64;

/// What a request was let in with.
pub(crate) struct Grant {
    pub(crate) announced: Option<Announced>,
    pub(crate) memory: Permit,
}

/// A batch that was accepted, and may still wait for its acknowledgement.
struct Pending {
    append: PendingAppend,
    /// The batch's share of memory, until it is in the log.
    memory: Option<Permit>,
    timeout: Duration,
    topic: String,
    partition: i32,
    transactional_id: String,
    _in_flight: InFlight,
}

pub(crate) async fn produce(
    gate: &OperationsGate,
    context: &RequestContext,
    request: v1::ProduceRequest,
    grant: Option<Grant>,
    keeps_duplicates: bool,
) -> Result<v1::ProduceResponse, Failure> {
    append_in_turn(gate, context, request, grant, keeps_duplicates).await?.done(gate, context).await
}

pub(crate) fn produce_stream(
    gate: &OperationsGate,
    context: RequestContext,
    requests: Streaming<v1::ProduceStreamRequest>,
    grants: Option<Arc<Grants<Grant>>>,
) -> impl Stream<Item = Result<v1::ProduceStreamResponse, Status>> + use<> {
    let caller = Arc::new((gate.clone(), context.clone()));
    // Each item is appended when it is read, and waits for its acknowledgement beside the ones before it.
    let state = (gate.clone(), context, requests, grants);
    let appends = futures::stream::unfold(state, |(gate, context, mut requests, grants)| async move {
        let item = match requests.next().await? {
            Ok(v1::ProduceStreamRequest { number, request }) => {
                let grant = grants.as_ref().and_then(|grants| grants.take());
                let pending = match request {
                    Some(request) => append_in_turn(&gate, &context, request, grant, false).await,
                    None => {
                        Err(Failure::new(ErrorCode::InvalidRequest, "a produce stream item has no request"))
                    }
                };
                Ok((number, pending))
            }
            Err(status) => Err(status),
        };
        Some((item, (gate, context, requests, grants)))
    });
    // What was appended is still answered when the broker stops.
    let answers =
        gate.until_closed(appends).map(move |item| (item, caller.clone())).map(|(item, caller)| async move {
            let (number, pending) = item?;
            let outcome = match async { pending?.done(&caller.0, &caller.1).await }.await {
                Ok(response) => Outcome::Response(response),
                Err(failure) => Outcome::Error(failure.to_grpc()),
            };
            Ok(v1::ProduceStreamResponse { number, outcome: Some(outcome) })
        });
    // Keeps the order of the answers, and stops reading at the bound.
    answers.buffered(STREAM_IN_FLIGHT)
}

/// Appends in place, unless the user has to wait for a thread.
async fn append_in_turn(
    gate: &OperationsGate,
    context: &RequestContext,
    request: v1::ProduceRequest,
    grant: Option<Grant>,
    keeps_duplicates: bool,
) -> Result<Pending, Failure> {
    if request.require_idempotency_keys {
        gate.get()?.records.prepare_for_keys(context, &request.topic, request.partition).await?;
    }
    if let Some(_permit) = CLIENT_THREADS.try_acquire(|| context.into()) {
        return append(gate, context, request, grant, keeps_duplicates);
    }
    let (gate, context) = (gate.clone(), context.clone());
    CLIENT_THREADS
        .offload((&context).into(), move || append(&gate, &context, request, grant, keeps_duplicates))
        .await?
}

/// Appends at once; the order of calls is the order in the log.
fn append(
    gate: &Gate<Operations>,
    context: &RequestContext,
    mut request: v1::ProduceRequest,
    grant: Option<Grant>,
    keeps_duplicates: bool,
) -> Result<Pending, Failure> {
    let acks = match request.acks() {
        v1::Acks::Unspecified | v1::Acks::All => Acks::All,
        v1::Acks::Leader => Acks::Leader,
    };
    let timeout = u64::try_from(request.timeout_ms)
        .ok()
        .filter(|millis| *millis > 0)
        .map_or(PRODUCE_TIMEOUT, Duration::from_millis);
    let transaction = (!request.transactional_id.is_empty())
        .then(|| Claim { transactional_id: request.transactional_id.clone(), protocol: Protocol::Add });
    if let Some(offset) = request.expected_offset.filter(|offset| *offset < 0) {
        let failure =
            Failure::new(ErrorCode::InvalidRequest, format!("expected_offset {offset} is negative"));
        let (kind, topic) = (Refused::Write(Some(&request.transactional_id)), TopicRef::Name(&request.topic));
        gate.get()?.records.note_refused(context, kind, (topic, request.partition), failure.to_grpc());
        return Err(failure);
    }
    let demands = Demands {
        expected_offset: request.expected_offset.map(Offset),
        requires_keys: request.require_idempotency_keys,
    };
    let (announced, memory) = grant.map(|grant| (grant.announced, grant.memory)).unzip();
    let topic = std::mem::take(&mut request.topic);
    let (partition, transactional_id) = (request.partition, request.transactional_id.clone());
    let (append, _in_flight) = gate.write(|ops| {
        let _timed = ops.quotas.time(context);
        ops.records
            .produce(context, acks, transaction)
            .demanding(demands)
            .keeping_duplicates(keeps_duplicates)
            .append(TopicRef::Name(&topic), request.partition, |now| {
                let batch = build_batch(request, now)?;
                drop(announced);
                ops.quotas.charge(context, QuotaKind::Produce, batch.len() as u64);
                Ok(batch)
            })
    })?;
    Ok(Pending {
        memory: memory.filter(|_| append.awaits_coordinator()),
        append,
        timeout,
        topic,
        partition,
        transactional_id,
        _in_flight,
    })
}

impl Pending {
    async fn done(
        self,
        gate: &Gate<Operations>,
        context: &RequestContext,
    ) -> Result<v1::ProduceResponse, Failure> {
        let note = |failure: &Failure| {
            if let Ok(ops) = gate.get() {
                let (kind, topic) =
                    (Refused::Write(Some(&self.transactional_id)), TopicRef::Name(&self.topic));
                ops.records.note_refused(context, kind, (topic, self.partition), failure.to_grpc());
            }
        };
        let appended = self.append.appended().await.inspect_err(note)?;
        drop(self.memory);
        let receipt = appended.acknowledged(Instant::now() + self.timeout).await.inspect_err(note)?;
        Ok(v1::ProduceResponse {
            base_offset: receipt.base_offset.get(),
            append_time_ms: receipt.append_time.get(),
            log_start_offset: receipt.log_start_offset.get(),
            duplicates: receipt.duplicates.iter().map(duplicate).collect(),
        })
    }
}

const fn duplicate(duplicate: &Duplicate) -> v1::Duplicate {
    v1::Duplicate { index: duplicate.index, first_offset: duplicate.first_offset.get() }
}

/// The batch to append: as it came, or made of the records.
fn build_batch(request: v1::ProduceRequest, now: Timestamp) -> Result<Bytes, Failure> {
    use v1::produce_request::Payload;
    let codec = match request.compression() {
        v1::Compression::Unspecified | v1::Compression::None => Codec::None,
        v1::Compression::Gzip => Codec::Gzip,
        v1::Compression::Snappy => Codec::Snappy,
        v1::Compression::Lz4 => Codec::Lz4,
        v1::Compression::Zstd => Codec::Zstd,
    };
    let records = match request.payload {
        Some(Payload::Batch(batch)) => return Ok(batch),
        Some(Payload::Records(v1::Records { records })) if !records.is_empty() => records,
        Some(Payload::Records(_)) | None => {
            return Err(Failure::new(
                ErrorCode::InvalidRequest,
                "a produce request needs records or a batch",
            ));
        }
    };
    let mut builder = BatchBuilder::new().compression(Compression::of(codec));
    if !request.transactional_id.is_empty() {
        builder = builder.transactional();
    }
    if let Some(idempotence) = request.idempotence {
        let epoch = i16::try_from(idempotence.producer_epoch).map_err(|_| {
            Failure::new(
                ErrorCode::InvalidRequest,
                format!("producer epoch {} does not fit in 16 bits", idempotence.producer_epoch),
            )
        })?;
        builder = builder.producer(
            ProducerId(idempotence.producer_id),
            ProducerEpoch(epoch),
            Sequence(idempotence.base_sequence),
        );
    }
    for record in records {
        let headers: Vec<RecordHeader> = record
            .headers
            .into_iter()
            .map(|header| RecordHeader { key: header.key.into(), value: header.value })
            .collect();
        let timestamp = record.timestamp_ms.map_or(now, Timestamp);
        builder.push(timestamp, record.key.as_deref(), record.value.as_deref(), &headers);
    }
    Ok(builder.build()?.bytes)
}
