//! Signs of life: one stream to the leading controller, whose end the controller notices at once.

use std::{future::Future, ops::ControlFlow, time::Duration};

use semel_model::{ControllerEpoch, MetadataIndex};
use semel_proto::v1::{Error, ErrorCode};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use super::{ANSWER_WITHIN, Client, ControllerClient, client::client};

/// A kind of node: what its signs of life say, and what it learns from the answers.
pub trait Life: Send {
    /// A sign of life.
    type Beat: Send + 'static;
    /// The controller's answer; one for each.
    type Answer: Send;

    /// Opens the stream.
    fn open(
        client: Client,
        beats: ReceiverStream<Self::Beat>,
    ) -> impl Future<Output = Result<Response<Streaming<Self::Answer>>, Status>> + Send;

    /// The sign of life of this moment.
    fn beat(&mut self) -> Self::Beat;

    /// Waits until there is something to say before the next regular beat, or nothing any more: then it breaks off.
    /// Dropping the future must lose nothing.
    fn news(&mut self) -> impl Future<Output = ControlFlow<()>> + Send;

    /// Under which epoch the controller leads, and how far the metadata is committed.
    fn stamp(answer: &Self::Answer) -> (ControllerEpoch, MetadataIndex);

    /// An answer of the leading controller.
    fn heard(&mut self, answer: Self::Answer);
}

/// Gives signs of life over one stream, every `interval` and whenever there is news, until it breaks.
///
/// Errors: why it broke; the controller's own error, STALE_CONTROLLER_EPOCH, or NETWORK_EXCEPTION.
/// `Ok` only after [`Life::news`] broke off.
pub async fn live<L: Life>(
    controllers: &ControllerClient,
    interval: Duration,
    life: &mut L,
) -> Result<(), Error> {
    let address = controllers.next_address().await;
    let client = client(controllers.channel(&address)?);
    controllers.check_history(&address).await?;
    let (sender, receiver) = mpsc::channel(4);
    let failed = |status: Status| {
        controllers.learn(&address, &status);
        Error::from_status(&status)
    };
    let silent = || {
        controllers.forget(&address);
        Error::new(ErrorCode::NetworkException, format!("controller {address} does not answer heartbeats"))
    };
    sender
        .try_send(life.beat())
        .map_err(|_| Error::new(ErrorCode::NetworkException, "the heartbeat queue is full"))?;
    let opened = tokio::time::timeout(ANSWER_WITHIN, L::open(client, ReceiverStream::new(receiver))).await;
    let mut answers = opened.map_err(|_| silent())?.map_err(failed)?.into_inner();
    let mut unanswered = 1_usize;
    let mut answer_due = Instant::now() + ANSWER_WITHIN;
    let mut regular = tokio::time::interval(interval);
    regular.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    regular.tick().await;
    // A beat says everything, so one that finds the queue full is sent later, with what is true then.
    let mut due = false;
    let mut replaced = std::pin::pin!(controllers.until_another_answers(&address));
    loop {
        tokio::select! {
            answer = answers.message() => {
                let answer = answer.map_err(failed)?.ok_or_else(|| {
                    Error::new(ErrorCode::NetworkException, "the controller closed the stream")
                })?;
                let (epoch, committed) = L::stamp(&answer);
                controllers.heard(&address, epoch)?;
                controllers.committed(committed);
                life.heard(answer);
                unanswered = unanswered.saturating_sub(1);
                answer_due = Instant::now() + ANSWER_WITHIN;
            }
            () = &mut replaced => return Err(silent()),
            // One that doesn't read doesn't answer either.
            () = tokio::time::sleep_until(answer_due), if unanswered > 0 => return Err(silent()),
            room = sender.reserve(), if due => {
                let Ok(room) = room else { return Err(silent()) };
                room.send(life.beat());
                due = false;
                if unanswered == 0 {
                    answer_due = Instant::now() + ANSWER_WITHIN;
                }
                unanswered += 1;
            }
            news = life.news(), if !due => match news {
                ControlFlow::Continue(()) => due = true,
                ControlFlow::Break(()) => return Ok(()),
            },
            _ = regular.tick() => due = true,
        }
    }
}
