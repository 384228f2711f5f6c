//! The cluster's metadata as it changes.

use std::time::Duration;

use futures::future::BoxFuture;
use semel_metadata::{ClusterImage, Message, Session, SessionError, version::OutdatedCluster};
use semel_model::{Backoff, MetadataIndex};
use semel_proto::{
    internal::v1::{WatchMetadataRequest, WatchMetadataResponse},
    metadata::watch_message,
    v1::{Error, ErrorCode},
};
use tonic::{Response, Streaming};
use tracing::{debug, warn};

use super::{ANSWER_WITHIN, Client, ControllerClient, RECONNECT_PAUSE, client::client};

/// How long the metadata stream may be silent before somebody is asked whether there is news; and, if there is, how
/// long it may still take. It grows while nothing arrives: a large image on a slow link takes longer.
const SILENCE: Backoff = Backoff { first: Duration::from_secs(2), max: Duration::from_secs(64) };

/// Follows the metadata from whichever controller has it, each change once and in order.
pub struct MetadataWatcher {
    controllers: ControllerClient,
    session: Session,
    stream: Option<Stream>,
    /// Streams that were abandoned as silent since the last message.
    silent_streams: u32,
    /// Counts the controllers that were tried while no leader answered.
    turn: usize,
}

/// A stream, from the index the session is at to the stream's end, or until it is no longer to be trusted.
struct Stream {
    address: String,
    messages: Streaming<WatchMetadataResponse>,
}

impl MetadataWatcher {
    /// Of a node that knows nothing yet.
    #[must_use]
    pub fn new(controllers: ControllerClient) -> Self {
        Self { controllers, session: Session::new(), stream: None, silent_streams: 0, turn: 0 }
    }

    /// The next image; waits for it as long as it takes, and looks for another controller where one fails.
    ///
    /// Each change is in one image first. Dropping the future loses nothing. Ends the process if the cluster is outdated.
    pub async fn next(&mut self) -> ClusterImage {
        loop {
            match self.receive().await {
                Ok(()) => match self.session.image().check_not_outdated() {
                    Ok(()) => return self.session.image().clone(),
                    Err(outdated) => semel_runtime::critical::exit("metadata", &outdated.to_string()),
                },
                Err(error) if is_refusal(&error) => {
                    warn!(%error, "a controller refused to authenticate this process as a node")
                }
                Err(error) => debug!(%error, "metadata stream ended"),
            }
            self.stream = None;
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Waits for one message and applies it.
    fn receive(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if self.stream.is_none() {
                let address = self.next_address().await;
                self.stream = Some(tokio::select! {
                    opened = self.open(address.clone()) => opened?,
                    () = self.controllers.until_another_answers(&address) => return Err(ended("another controller is the leader")),
                });
            }
            let Some(Stream { address, messages }) = &mut self.stream else {
                return Err(ended("the stream is not open"));
            };
            let silence = SILENCE.delay(self.silent_streams + 1);
            let message = tokio::select! {
                message = messages.message() => message,
                // Any controller serves this, but one that was cut off from the others sends nothing, and does not know
                // that it should: we are where the leader is, if we reach it, and otherwise try the others in turn.
                () = self.controllers.until_another_answers(address) => return Err(ended("another controller is the leader")),
                () = without_leader(&self.controllers, silence.max(ANSWER_WITHIN)) => {
                    self.silent_streams += 1;
                    return Err(ended(&format!("{address} sends nothing, and no leader answers")));
                }
                committed = committed_past(&self.controllers, self.session.subscribe_from(), silence) => {
                    self.silent_streams += 1;
                    self.controllers.forget(address);
                    return Err(ended(&format!("{address} sends nothing although index {committed} is committed")));
                }
            };
            let message = match message {
                Ok(Some(message)) => watch_message(message).map_err(|error| error.to_string()),
                Err(status) if is_undecodable(&status) => Err(status.message().to_owned()),
                Ok(None) => return Err(ended("the controller closed it")),
                Err(status) => {
                    self.controllers.learn(address, &status);
                    return Err(Error::from_status(&status));
                }
            };
            let message = message.map_err(|error| {
                let why = format!(
                    "cannot decode the metadata after index {} ({error}): a later release wrote it; upgrade this node",
                    self.session.subscribe_from()
                );
                if self.controllers.set_unreadable(Some(why.clone())) {
                    tracing::error!(controller = address, "{why}");
                }
                Error::new(ErrorCode::InvalidRequest, why)
            })?;
            self.controllers.set_unreadable(None);
            self.silent_streams = 0;
            match self.session.receive(message) {
                Ok(changes) => {
                    self.controllers.saw(self.session.image(), &changes);
                    self.controllers.observe(self.session.controller_epoch());
                    let controllers = self.session.image().controllers();
                    self.controllers.learned_controllers(controllers.map(|known| &*known.grpc_address));
                    Ok(())
                }
                // The controller we asked lags behind or was deposed: another one, or the same a little later, has it.
                Err(
                    error @ (SessionError::StaleControllerEpoch { .. }
                    | SessionError::Gap { .. }
                    | SessionError::BehindUs { .. }),
                ) => {
                    self.controllers.forget(address);
                    Err(ended(&error.to_string()))
                }
                Err(error @ SessionError::InconsistentClusterId { .. }) => {
                    warn!(%error, controller = address, "metadata refused");
                    self.controllers.forget(address);
                    Err(Error::new(ErrorCode::InconsistentClusterId, error.to_string()))
                }
            }
        })
    }

    async fn next_address(&mut self) -> String {
        if let Some(leader) = self.controllers.answering().borrow().clone() {
            return leader;
        }
        self.turn += 1;
        self.controllers.first_not_silent(self.turn - 1).await
    }

    async fn open(&self, address: String) -> Result<Stream, Error> {
        let mut client = client(self.controllers.channel(&address)?);
        self.controllers.check_history(&address).await?;
        let request = WatchMetadataRequest { after_index: self.session.subscribe_from().get() };
        match tokio::time::timeout(ANSWER_WITHIN, client.watch_metadata(request)).await {
            Ok(Ok(response)) => Ok(Stream { address, messages: response.into_inner() }),
            Ok(Err(status)) => {
                self.controllers.learn(&address, &status);
                Err(Error::from_status(&status))
            }
            Err(_) => {
                self.controllers.forget(&address);
                Err(ended(&format!("{address} did not begin a stream within {ANSWER_WITHIN:?}")))
            }
        }
    }
}

impl ControllerClient {
    /// Waits until a controller answers, for a node that must not register in an outdated cluster. Any other obstacle is left for the
    /// registration to name.
    pub async fn check_not_outdated(&self) -> Result<(), OutdatedCluster> {
        let first_message = |mut client: Client| async move {
            let mut messages =
                client.watch_metadata(WatchMetadataRequest { after_index: 0 }).await?.into_inner();
            messages.message().await.map(Response::new)
        };
        loop {
            match self.ask(SILENCE.max, first_message).await {
                Ok(message) => match message.map(watch_message) {
                    Some(Ok(Message::Image(image))) => return image.check_not_outdated(),
                    Some(Err(_)) => return Ok(()),
                    Some(Ok(Message::Delta(_))) | None => {}
                },
                Err(error) if is_refusal(&error) => return Ok(()),
                Err(error) => debug!(%error, "no controller has sent the metadata yet"),
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
    }
}

fn ended(why: &str) -> Error {
    Error::new(ErrorCode::NetworkException, why)
}

/// Ends when no leader has answered this node for `span`.
async fn without_leader(controllers: &ControllerClient, span: Duration) {
    let mut answering = controllers.answering();
    loop {
        // The sender lives in the client.
        let _ = answering.wait_for(Option::is_none).await.is_ok();
        if tokio::time::timeout(span, answering.wait_for(Option::is_some)).await.is_err() {
            return;
        }
    }
}

/// Ends when something after `applied` is known to be committed and has had time to arrive; says what. To be dropped
/// when it arrives.
async fn committed_past(
    controllers: &ControllerClient,
    applied: MetadataIndex,
    silence: Duration,
) -> MetadataIndex {
    let mut committed = controllers.follow_committed();
    // The sender lives in the client: this can't end early.
    let past = committed.wait_for(|committed| *committed > applied).await.map_or(applied, |index| *index);
    tokio::time::sleep(silence).await;
    past
}

/// Whether a message came that is no protobuf of its type. tonic tells that only by prost's words.
fn is_undecodable(status: &tonic::Status) -> bool {
    status.code() == tonic::Code::Internal
        && status.message().starts_with("failed to decode Protobuf message")
}

/// It will not pass by itself, and the controller's log is the only other place that tells of it.
fn is_refusal(error: &Error) -> bool {
    matches!(error.error_code(), ErrorCode::SaslAuthenticationFailed | ErrorCode::ClusterAuthorizationFailed)
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_message_that_does_not_decode_is_told_from_a_broken_stream() {
        let error = WatchMetadataResponse::decode(&[0x0a, 0x05][..]).unwrap_err();
        assert!(is_undecodable(&tonic::Status::internal(error.to_string())));
        assert!(!is_undecodable(&tonic::Status::internal("h2 protocol error")));
    }
}
