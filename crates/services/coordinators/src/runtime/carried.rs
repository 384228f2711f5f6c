//! Requests of Kafka's protocol as brokers carry them to a coordinator: in the client's version, without a header.
//!
//! What the protocol refuses is in the response; only a shard that is not here, or not now, is a gRPC status, and the
//! broker looks for its owner again.

use std::future::Future;

use futures::future::BoxFuture;
use semel_kafka_wire::{ApiKey, ApiRequest, decode_body, encode_body, versions};
use semel_model::{BrokerEpoch, BrokerId, Millis, PartitionIndex};
use semel_proto::{
    internal::v1::{ClientConnection, CoordinatorCallRequest, CoordinatorCallResponse},
    v1::{Error, ErrorCode},
};
use semel_rsm::shard::{
    Unavailable,
    sent::{Connection, Sent},
};
use semel_runtime::budget::Principal;
use tonic::Status;

use crate::runtime::{error::status_of, principal};

/// What comes with a request.
#[derive(Clone, Debug)]
pub struct Asked {
    /// The partition of the internal topic. -1: all that are held here.
    pub shard: PartitionIndex,
    /// The request's version; one that Kafka has.
    pub version: i16,
    /// The user that the client has logged in as; empty if a broker asks for itself.
    pub principal: String,
    /// What the client calls itself.
    pub client_id: String,
    /// Its address, as DescribeGroups shows it.
    pub client_host: String,
    /// Where it stands in its connection; `None` if a broker asks for itself.
    pub sent: Option<Sent>,
    /// Of a Heartbeat by which a broker watches a generation: how long it holds its members' answers.
    pub hold: Option<Millis>,
}

/// The API of a carried request; `None` for a number that is no API's.
#[must_use]
pub fn api_of(call: &CoordinatorCallRequest) -> Option<ApiKey> {
    i16::try_from(call.api_key).ok().and_then(ApiKey::from_code)
}

/// Decodes a request, has it answered by `answer`, which gets `front`, and encodes the response.
///
/// Errors: INVALID_REQUEST for a version or a body that Kafka's protocol does not have; the shard's if it is not available.
pub fn answer<'a, T: Sync, R, F>(
    front: &'a T,
    call: CoordinatorCallRequest,
    answer: impl FnOnce(&'a T, Asked, R) -> F + Send + 'a,
) -> BoxFuture<'a, Result<CoordinatorCallResponse, Status>>
where
    R: ApiRequest + Send + 'a,
    F: Future<Output = Result<R::Response, Unavailable>> + Send + 'a,
{
    let sender = if call.principal.is_empty() {
        Principal::Node
    } else {
        Principal::User(call.principal.as_str().into())
    };
    // Boxed one by one: else each request moves and allocates as much as the largest kind needs.
    Box::pin(principal::scope(sender, decode_and_answer(front, call, answer)))
}

async fn decode_and_answer<'a, T, R, F>(
    front: &'a T,
    call: CoordinatorCallRequest,
    answer: impl FnOnce(&'a T, Asked, R) -> F,
) -> Result<CoordinatorCallResponse, Status>
where
    R: ApiRequest,
    F: Future<Output = Result<R::Response, Unavailable>>,
{
    let CoordinatorCallRequest {
        shard,
        api_key: _,
        api_version,
        body,
        client_id,
        client_host,
        connection,
        hold_ms,
        principal,
        listener,
        leaderships: _,
    } = call;
    tracing::debug!(api = R::NAME, principal, client_host, listener, client_id, "forwarded request");
    let version = i16::try_from(api_version)
        .ok()
        .filter(|version| versions(R::KEY).is_some_and(|served| served.contains(version)))
        .ok_or_else(|| invalid(format!("{} has no version {api_version}", R::NAME)))?;
    let request = decode_body(body, version).map_err(|cause| invalid(cause.to_string()))?;
    let sent = connection.and_then(sent_of);
    let hold = (hold_ms > 0).then_some(Millis(hold_ms.into()));
    let asked =
        Asked { shard: PartitionIndex(shard), version, principal, client_id, client_host, sent, hold };
    let response = answer(front, asked, request).await.map_err(status_of)?;
    let body = encode_body(&response, version)
        .map_err(|cause| Error::new(ErrorCode::UnknownServerError, cause.to_string()).into_status())?;
    Ok(CoordinatorCallResponse { body })
}

/// For an API that is another kind of coordinator's, or nobody's.
#[must_use]
pub fn not_served(call: &CoordinatorCallRequest) -> Status {
    invalid(format!("this coordinator does not serve API {}", call.api_key))
}

fn sent_of(connection: ClientConnection) -> Option<Sent> {
    let ClientConnection { broker_id, broker_epoch, number, request } = connection;
    let connection =
        Connection { broker: BrokerId(broker_id), broker_epoch: BrokerEpoch(broker_epoch), number };
    // 0: the broker did not count.
    (request > 0).then_some(Sent { connection, request })
}

fn invalid(why: String) -> Status {
    Error::new(ErrorCode::InvalidRequest, why).into_status()
}
