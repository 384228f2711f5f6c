//! Connections to coordinators, and how a request goes through them.
//!
//! Requests that wait there for others (JoinGroup) are calls of their own, which end when their client goes. All others of one
//! principal to one coordinator share a stream: that costs a fraction, and they arrive in the order in which they were sent. A principal
//! that fills its stream, or breaks it with an oversized message, holds up nobody else.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{ClusterImage, CoordinatorKind};
use semel_model::causes::one_line;
use semel_node::transport::grpc::{CallError, Calls, Channel, ChannelPool, was_not_sent};
use semel_proto::{
    internal::v1::{
        CoordinatorCallRequest, CoordinatorCallResponse,
        group_coordinator_service_client::GroupCoordinatorServiceClient,
        transaction_coordinator_service_client::TransactionCoordinatorServiceClient,
    },
    v1,
};
use semel_rsm::shard::route::Ended;
use tokio::time::Instant;
use tonic::Status;

use super::{ANSWER_WITHIN, MESSAGE_BYTES_MAX};

/// Connections to one coordinator for requests that wait there for others: a connection carries a bounded number of
/// requests at a time, and a heartbeat must not wait behind a thousand joins.
const WAITING_LANES: u64 = 16;

/// A stream that was not used for so long is closed when another is opened. None of its requests is waited for any more.
const STREAM_IDLE_MAX: Duration = ANSWER_WITHIN.saturating_mul(4);

/// The connection for watches of generations, which last as long as those do.
pub(super) const WATCH_LANE: u8 = u8::MAX;

/// How a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// Through the stream of all that are answered soon.
    Shared,
    /// By itself, for as long as it takes, through one of a few connections.
    Alone { lane: u8 },
}

impl Way {
    /// For a request that waits for others: those of one client share a connection.
    pub(super) fn alone(connection: u64) -> Self {
        Self::Alone { lane: 1 + u8::try_from(connection % WAITING_LANES).unwrap_or(0) }
    }
}

/// Why an attempt brought no answer.
#[derive(Clone, Debug)]
pub(super) struct Trouble {
    /// What it means for the next attempt; `None`: the coordinator refused the request itself.
    pub(super) ended: Option<Ended>,
    pub(super) error: Box<v1::Error>,
}

impl Trouble {
    pub(super) fn may_have_effect(&self) -> bool {
        self.ended == Some(Ended::Unknown)
    }
}

impl From<CallError> for Trouble {
    fn from(error: CallError) -> Self {
        match error {
            CallError::NotSent => Self {
                ended: Some(Ended::NotSent),
                error: v1::Error::new(v1::ErrorCode::NetworkException, error.to_string()).into(),
            },
            CallError::Broken(error) => Self { ended: Some(Ended::Unknown), error: error.into() },
            CallError::Refused(error) => Self { ended: ended(&error), error: error.into() },
        }
    }
}

impl From<Status> for Trouble {
    fn from(status: Status) -> Self {
        let error = v1::Error::from_status(&status);
        let ended = if was_not_sent(&status) {
            Some(Ended::NotSent)
        } else if status.details().is_empty() {
            // A status that no coordinator made: the connection's or the deadline's.
            Some(Ended::Unknown)
        } else {
            ended(&error)
        };
        Self { ended, error: error.into() }
    }
}

fn ended(error: &v1::Error) -> Option<Ended> {
    i16::try_from(error.code).ok().and_then(ErrorCode::from_code).and_then(Ended::of)
}

type Stream = Calls<CoordinatorCallRequest, CoordinatorCallResponse>;
/// A coordinator's address and kind, and a principal.
type StreamKey = (Arc<str>, CoordinatorKind, String);

/// Of live coordinators only, by address.
#[derive(Default)]
pub(super) struct Links {
    /// The lane 0 is for everything but requests that wait.
    channels: ChannelPool<u8>,
    /// With the time of their last use.
    streams: Mutex<BTreeMap<StreamKey, (Stream, Instant)>>,
}

impl Links {
    /// Sends a request once. `image` says who lives.
    pub(super) async fn ask(
        &self,
        image: &ClusterImage,
        address: &Arc<str>,
        kind: CoordinatorKind,
        way: Way,
        request: &CoordinatorCallRequest,
    ) -> Result<Bytes, Trouble> {
        let CoordinatorCallResponse { body } = match way {
            Way::Shared => {
                let stream = self.stream(image, address, kind, &request.principal)?;
                let answer = tokio::time::timeout(ANSWER_WITHIN, stream.call(request)).await;
                answer.map_err(|_| {
                    let what = format!("{address} took over {ANSWER_WITHIN:?}");
                    CallError::Broken(v1::Error::new(v1::ErrorCode::RequestTimedOut, what))
                })??
            }
            Way::Alone { lane } => {
                let channel = self.channel(image, address, lane)?;
                // Boxed, or every request would carry its size.
                Box::pin(alone(channel, kind, request.clone())).await?.into_inner()
            }
        };
        Ok(body)
    }

    fn stream(
        &self,
        image: &ClusterImage,
        address: &Arc<str>,
        kind: CoordinatorKind,
        principal: &str,
    ) -> Result<Stream, Status> {
        let mut streams = self.streams.lock();
        let (key, now) = ((address.clone(), kind, principal.to_owned()), Instant::now());
        if let Some((stream, used)) = streams.get_mut(&key).filter(|(stream, _)| !stream.is_over()) {
            *used = now;
            return Ok(stream.clone());
        }
        streams.retain(|(known, ..), (_, used)| now - *used < STREAM_IDLE_MAX && lives(image, known));
        let (channel, bytes) = (self.channel(image, address, 0)?, MESSAGE_BYTES_MAX);
        let stream = match kind {
            CoordinatorKind::Transaction => {
                let client = TransactionCoordinatorServiceClient::new(channel);
                let mut client = client.max_decoding_message_size(bytes).max_encoding_message_size(bytes);
                Stream::new(move |calls| async move { client.calls(calls).await })
            }
            CoordinatorKind::Group => {
                let client = GroupCoordinatorServiceClient::new(channel);
                let mut client = client.max_decoding_message_size(bytes).max_encoding_message_size(bytes);
                Stream::new(move |calls| async move { client.calls(calls).await })
            }
        };
        streams.insert(key, (stream.clone(), now));
        Ok(stream)
    }

    /// The connection for `lane`, made when first used.
    pub(super) fn channel(
        &self,
        image: &ClusterImage,
        address: &Arc<str>,
        lane: u8,
    ) -> Result<Channel, Status> {
        if !self.channels.contains(address, &lane) {
            self.channels.retain(|known| lives(image, known));
        }
        self.channels.get_for(address, lane).map_err(|error| Status::unavailable(one_line(&error)))
    }

    #[cfg(test)]
    pub(super) fn connected(&self) -> Vec<String> {
        let mut addresses = Vec::new();
        self.channels.retain(|address| {
            addresses.push(address.to_owned());
            true
        });
        addresses
    }
}

async fn alone(
    channel: Channel,
    kind: CoordinatorKind,
    request: CoordinatorCallRequest,
) -> Result<tonic::Response<CoordinatorCallResponse>, Status> {
    let bytes = MESSAGE_BYTES_MAX;
    match kind {
        CoordinatorKind::Transaction => {
            let client = TransactionCoordinatorServiceClient::new(channel);
            let client = client.max_decoding_message_size(bytes).max_encoding_message_size(bytes);
            { client }.call(request).await
        }
        CoordinatorKind::Group => {
            let client = GroupCoordinatorServiceClient::new(channel);
            let client = client.max_decoding_message_size(bytes).max_encoding_message_size(bytes);
            { client }.call(request).await
        }
    }
}

fn lives(image: &ClusterImage, address: &str) -> bool {
    let mut live = CoordinatorKind::ALL.into_iter().flat_map(|kind| image.coordinators(kind));
    live.any(|coordinator| *coordinator.grpc_address == *address)
}
