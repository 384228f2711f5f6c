//! `LogService`: produce, fetch, offsets.

use std::{pin::Pin, sync::Arc};

use semel_broker_ops::{CLIENT_THREADS, Failure, Isolation, Operations, Position, RequestContext, Searches};
use semel_kafka_wire::ErrorCode;
use semel_model::{Offset, ProducerEpoch, Timestamp};
use semel_node::transport::grpc::{Grants, stream_of};
use semel_proto::v1::{self, log_service_server::LogService};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::{Stream, StreamExt as _, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};

use crate::{
    admin::WITHIN,
    context::{context, split},
    fetch::{Reading, isolation},
    fetch_many::Fetches,
    gate::{Gate, OperationsGate},
    produce::{Grant, produce, produce_stream},
    service::service,
};

type MessageStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Answers for one broker.
#[derive(Clone)]
pub(crate) struct LogApi {
    pub(crate) gate: OperationsGate,
}

service!(
impl LogService for LogApi {
    type ProduceStreamStream = MessageStream<v1::ProduceStreamResponse>;
    type FetchStream = MessageStream<v1::FetchResponse>;
    type FetchManyStream = MessageStream<v1::FetchManyResponse>;

    async fn produce(
        &self,
        request: Request<v1::ProduceRequest>,
    ) -> Result<Response<v1::ProduceResponse>, Status> {
        let grant = request.extensions().get::<Arc<Grants<Grant>>>().and_then(|grants| grants.take());
        // See `semel_client::Appender::keeping_duplicates`.
        let keeps_duplicates = request.metadata().contains_key("semel-keep-duplicates");
        let (context, request) = split(request);
        Ok(Response::new(produce(&self.gate, &context, request, grant, keeps_duplicates).await?))
    }

    async fn produce_stream(
        &self,
        request: Request<Streaming<v1::ProduceStreamRequest>>,
    ) -> Result<Response<<Self as LogService>::ProduceStreamStream>, Status> {
        let grants = request.extensions().get().cloned();
        let (context, requests) = split(request);
        Ok(Response::new(Box::pin(produce_stream(&self.gate, context, requests, grants))))
    }

    async fn fetch(&self, request: Request<v1::FetchRequest>) -> Result<Response<<Self as LogService>::FetchStream>, Status> {
        let (memory, (context, request)) = (request.extensions().get().cloned(), split(request));
        let reading = Reading::new(&self.gate, memory, &context, request)?;
        let log_id = reading.log_id.parse().ok();
        // One message ahead of HTTP/2's own window, while the next is made.
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(CLIENT_THREADS.run((&context).into(), reading.run(sender)));
        let messages = ReceiverStream::new(receiver).map(|(message, _memory)| message);
        let mut response = stream_of(messages);
        // At the end of a partition there is no message to tell it.
        if let Some(log_id) = log_id {
            response.metadata_mut().insert(semel_proto::LOG_ID_HEADER, log_id);
        }
        Ok(response)
    }

    async fn fetch_many(
        &self,
        request: Request<Streaming<v1::FetchManyRequest>>,
    ) -> Result<Response<<Self as LogService>::FetchManyStream>, Status> {
        let (memory, (context, requests)) = (request.extensions().get().cloned(), split(request));
        let responses = Fetches::new(self.gate.clone(), memory, context).spawn(Box::pin(requests));
        Ok(stream_of(responses.map(|(message, _memory)| message)))
    }

    async fn list_offsets(
        &self,
        request: Request<v1::ListOffsetsRequest>,
    ) -> Result<Response<v1::ListOffsetsResponse>, Status> {
        let (gate, (context, request)) = (self.gate.clone(), split(request));
        let needs_records =
            request.queries.iter().any(|query| position(query).is_ok_and(Position::needs_records));
        // Each query says why there is no broker.
        let quotas = gate.get().ok().map(|ops| ops.quotas.clone());
        if let Some(quotas) = &quotas {
            quotas.throttle(&context, semel_broker_ops::QuotaKind::RequestTime).await;
        }
        let principal = (&context).into();
        let list = move |searches: &mut Searches| {
            let _timed = quotas.as_ref().map(|quotas| quotas.time(&context));
            let isolation = isolation(request.isolation());
            request
                .queries
                .iter()
                .map(|query| list_offset(&gate, &context, query, isolation, searches))
                .collect()
        };
        let answers = match self.gate.get() {
            Ok(ops) if needs_records => ops
                .records
                .search_tiers(principal, None, list)
                .await
                .map_err(|error| Status::internal(error.to_string()))?,
            _ => CLIENT_THREADS.run(principal, async { list(&mut Searches::default()) }).await,
        };
        Ok(Response::new(v1::ListOffsetsResponse { answers }))
    }

    async fn init_producer(
        &self,
        request: Request<v1::InitProducerRequest>,
    ) -> Result<Response<v1::InitProducerResponse>, Status> {
        let id = self.gate.get()?.records.init_producer_id(&context(&request)).await?;
        Ok(Response::new(v1::InitProducerResponse {
            producer_id: id.get(),
            producer_epoch: i32::from(ProducerEpoch::FIRST.get()),
        }))
    }

    async fn delete_records(
        &self,
        request: Request<v1::DeleteRecordsRequest>,
    ) -> Result<Response<v1::DeleteRecordsResponse>, Status> {
        let (context, request) = split(request);
        let (partition, before) = ((&*request.topic, request.partition), Offset(request.before_offset));
        let delete = async { self.gate.write(|ops| ops.records.delete_records(&context, partition, before)) };
        let (deletion, _) = CLIENT_THREADS.run((&context).into(), delete).await?;
        let log_start_offset = deletion.durable(Instant::now() + WITHIN).await?;
        Ok(Response::new(v1::DeleteRecordsResponse { log_start_offset: log_start_offset.get() }))
    }
}
);

fn position(query: &v1::list_offsets_request::Query) -> Result<Position, Failure> {
    use v1::list_offsets_request::{Position as Asked, query::At};
    match query.at {
        Some(At::TimestampMs(millis)) => Ok(Position::At(Timestamp(millis))),
        Some(At::Position(position)) => match Asked::try_from(position).unwrap_or_default() {
            Asked::Earliest => Ok(Position::Earliest),
            Asked::Latest => Ok(Position::Latest),
            Asked::MaxTimestamp => Ok(Position::MaxTimestamp),
            Asked::Unspecified => Err(Failure::new(ErrorCode::InvalidRequest, "specify a position")),
        },
        None => Err(Failure::new(ErrorCode::InvalidRequest, "specify a time or a position")),
    }
}

fn list_offset(
    gate: &Gate<Operations>,
    context: &RequestContext,
    query: &v1::list_offsets_request::Query,
    isolation: Isolation,
    searches: &mut Searches,
) -> v1::list_offsets_response::Answer {
    let found = position(query).and_then(|position| {
        let partition = (&*query.topic, query.partition);
        searches.find(partition, position, || {
            gate.get()?.records.list_offset(context, partition, position, isolation, None)
        })
    });
    let mut answer = v1::list_offsets_response::Answer {
        topic: query.topic.clone(),
        partition: query.partition,
        offset: -1,
        timestamp_ms: -1,
        leader_epoch: -1,
        error: None,
    };
    match found {
        Ok(Some(found)) => {
            answer.offset = found.offset.get();
            answer.timestamp_ms = found.timestamp.get();
            answer.leader_epoch = found.leader_epoch.get();
        }
        Ok(None) => {}
        Err(failure) => answer.error = Some(failure.to_grpc()),
    }
    answer
}
