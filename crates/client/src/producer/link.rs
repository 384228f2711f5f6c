//! One `ProduceStream` to one broker.

use std::sync::Arc;

use futures::{Stream, StreamExt as _};
use semel_client_core::producer::{Acknowledged, LinkId, Trouble};
use semel_model::{Offset, Timestamp};
use semel_proto::v1::{
    self, ErrorCode, log_service_client::LogServiceClient, produce_stream_response::Outcome,
};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::{Inner, undelivered::trouble};
use crate::{
    channel::Channel,
    error::{Failed, Fate},
};

/// Carries requests to `address` and answers to the core until either side ends.
pub(super) async fn run(
    inner: Arc<Inner>,
    link: LinkId,
    address: Arc<str>,
    client: LogServiceClient<Channel>,
    requests: mpsc::Receiver<v1::ProduceStreamRequest>,
) {
    let (sent, answered) = (watch::Sender::new(0), watch::Sender::new(0));
    let silence = until_given_up(&inner, &address, sent.subscribe(), answered.subscribe());
    let requests = ReceiverStream::new(requests).inspect(move |_| sent.send_modify(|count| *count += 1));
    let failed = tokio::select! {
        biased;
        failed = carry(&inner, link, &address, client, requests, &answered) => failed,
        Err(failed) = silence => failed,
    };
    tracing::debug!(address = &*address, error = %failed.error, "produce stream ended");
    inner.state().core.lost(inner.now(), link, trouble(failed));
    inner.wake.notify_one();
}

/// Ends with an error if the broker is given up while it owes a response. An idle stream costs no probes.
async fn until_given_up(
    inner: &Inner,
    address: &str,
    mut sent: watch::Receiver<u64>,
    mut answered: watch::Receiver<u64>,
) -> Result<(), Failed> {
    loop {
        let done = *answered.borrow();
        let Ok(owed) = sent.wait_for(|sent| *sent > done).await.map(|sent| *sent) else { return Ok(()) };
        let all = async { drop(answered.wait_for(|answered| *answered >= owed).await) };
        inner.cluster.unless_given_up(address, all).await?;
    }
}

async fn carry(
    inner: &Inner,
    link: LinkId,
    address: &Arc<str>,
    mut client: LogServiceClient<Channel>,
    requests: impl Stream<Item = v1::ProduceStreamRequest> + Send + 'static,
    answered: &watch::Sender<u64>,
) -> Failed {
    let ended = |text: &str| Failed {
        address: address.to_string(),
        error: Box::new(v1::Error::new(ErrorCode::NetworkException, text)),
        fate: Fate::Unknown,
    };
    let mut answers = match client.produce_stream(requests).await {
        Err(status) => {
            let failed = broken(address, &status);
            // A stream that is refused has appended nothing.
            return if failed.is_denial() { Failed { fate: Fate::NotSent, ..failed } } else { failed };
        }
        Ok(response) => response.into_inner(),
    };
    loop {
        let v1::ProduceStreamResponse { number, outcome } = match answers.message().await {
            Ok(Some(answer)) => answer,
            Ok(None) => return ended("the broker ended the stream"),
            Err(status) => return broken(address, &status),
        };
        answered.send_modify(|count| *count += 1);
        let mut state = inner.state();
        match outcome {
            Some(Outcome::Response(response)) => {
                if !response.duplicates.is_empty()
                    && let Some((verdicts, records)) = state.core.awaiting(link, number)
                {
                    verdicts.note_duplicates(records, &response.duplicates);
                }
                let acknowledged = Acknowledged {
                    offset: Some(Offset(response.base_offset)),
                    append_time: (response.append_time_ms >= 0).then_some(Timestamp(response.append_time_ms)),
                };
                state.core.answered(inner.now(), link, number, Ok(acknowledged));
            }
            Some(Outcome::Error(error)) => {
                let culprits: Vec<u32> = error.record_indexes.iter().map(|at| at.cast_unsigned()).collect();
                state.core.refused(inner.now(), link, number, refused(address, error), &culprits);
            }
            None => return ended("the broker's response has no result"),
        }
        inner.wake.notify_one();
    }
}

fn broken(address: &str, status: &Status) -> Failed {
    if status.code() == Code::OutOfRange && status.details().is_empty() {
        // The broker does not even read a message that is longer than its bound.
        return Failed::answered(address, v1::Error::new(ErrorCode::MessageTooLarge, status.message()));
    }
    Failed::status(address, status)
}

fn refused(address: &Arc<str>, error: v1::Error) -> Trouble {
    trouble(Failed::answered(address, error))
}
