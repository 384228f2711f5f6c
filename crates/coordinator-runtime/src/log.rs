//! A shard's log at the partition's leader, wherever that is just now.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use semel_env::Clock;
use semel_kafka_wire::ErrorCode as KafkaCode;
use semel_metadata::{ClusterImage, Shard};
use semel_model::{BrokerId, Millis, Offset};
use semel_proto::{
    internal::v1::{CoordinatorKind, ShardAppendRequest, ShardAppendResponse},
    v1::{
        Error, ErrorCode, FetchRequest, Isolation, ListOffsetsRequest, fetch_request::Encoding,
        list_offsets_request,
    },
};
use semel_shard::{
    Append, AppendError, Appended,
    location::{Origin, leader},
    reading::Read,
};
use tokio::sync::{mpsc, watch};

use crate::{checkpoints::Checkpoints, nodes::Nodes};

/// No older checkpoint is used, whatever the topic's retention is.
const AGE_MAX: Millis = Millis::from_secs(3600);
/// Before a stream that ended is opened again.
const PAUSE: Duration = Duration::from_millis(20);
/// Bytes of log in one message.
const READ_BYTES: i32 = 4 << 20;

/// One shard's log. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ShardLog {
    pub(crate) shard: Shard,
    pub(crate) nodes: Nodes,
    pub(crate) image: watch::Receiver<ClusterImage>,
    pub(crate) checkpoints: Option<Checkpoints>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl ShardLog {
    /// Appends at the leader.
    ///
    /// Errors: the leader's own; any other means that nobody knows whether it was appended.
    pub(crate) async fn append(mut self, append: Append) -> Result<Appended, AppendError> {
        let Append { pause, lease, place, batches } = append;
        if !pause.is_zero() {
            let leader = self.leader();
            let _ = tokio::time::timeout(pause, self.not_led_by(leader)).await;
        }
        let leader = self.leader();
        let broker = leader.ok_or_else(|| AppendError::no_leader(self.shard))?;
        let appends = {
            let image = self.image.borrow();
            self.nodes.appends(&image, broker).map_err(append_error)?
        };
        let request = ShardAppendRequest {
            kind: CoordinatorKind::from(self.shard.kind).into(),
            shard: self.shard.index.get(),
            producer_id: lease.producer_id.get(),
            producer_epoch: i32::from(lease.producer_epoch.get()),
            expected_offset: place.map(Offset::get),
            batches,
        };
        tokio::select! {
            answer = tokio::time::timeout(AppendError::TIMEOUT, appends.call(&request)) => match answer {
                Ok(Ok(ShardAppendResponse { end_offset, begun_at })) => {
                    Ok(Appended { end: Offset(end_offset), begun_at: Offset(begun_at.unwrap_or(end_offset)) })
                }
                Ok(Err(error)) => Err(append_error(error.into())),
                Err(_) => Err(AppendError::timed_out(broker)),
            },
            () = self.not_led_by(leader) => Err(AppendError::leader_changed()),
        }
    }

    /// Reads from the last checkpoint on, without end; looks for another leader where one fails.
    pub(crate) async fn read(mut self, to: mpsc::Sender<Read>) {
        let origin = self.origin();
        let (mut position, checkpoint) = self.recall(origin).await;
        if to.send(Read::From { position, checkpoint, origin }).await.is_err() {
            return;
        }
        loop {
            match self.read_on(&mut position, &to).await {
                Ok(()) => {}
                Err(error) if error.error_code() == ErrorCode::OffsetOutOfRange => {
                    tracing::info!(%error, shard = %self.shard.index, "reading the log from its start");
                    match self.log_start().await {
                        Ok(start) => {
                            position = start;
                            let from = Read::From { position, checkpoint: Vec::new(), origin: self.origin() };
                            if to.send(from).await.is_err() {
                                return;
                            }
                        }
                        Err(error) => {
                            tracing::debug!(%error, shard = %self.shard.index, "cannot find the log's start")
                        }
                    }
                }
                Err(error) => tracing::debug!(%error, shard = %self.shard.index, "reading ended"),
            }
            if to.is_closed() {
                return;
            }
            let leader = self.leader();
            let _ = tokio::time::timeout(PAUSE, self.not_led_by(leader)).await;
        }
    }

    async fn recall(&self, origin: Option<Origin>) -> (Offset, Vec<Bytes>) {
        if let (Some(checkpoints), Some(origin)) = (self.checkpoints.clone(), origin) {
            let (shard, now, age_max) = (self.shard.index, self.clock.now(), self.age_max());
            let found =
                tokio::task::spawn_blocking(move || checkpoints.read(shard, origin, now, age_max)).await;
            if let Ok(Some(found)) = found {
                return (found.position, found.batches);
            }
        }
        (Offset::ZERO, Vec::new())
    }

    /// Reads at one leader: first to the end of the moment, then as the log grows.
    async fn read_on(&mut self, position: &mut Offset, to: &mpsc::Sender<Read>) -> Result<(), Error> {
        let leader = self.leader();
        let broker = leader.ok_or_else(|| self.no_leader())?;
        let mut client = {
            let image = self.image.borrow();
            self.nodes.log(&image, broker)?
        };
        for stop_at_end in [true, false] {
            let request = FetchRequest {
                topic: self.shard.kind.topic().to_owned(),
                partition: self.shard.index.get(),
                offset: position.get(),
                // Whether a transaction's records count is the machine's to say.
                isolation: Isolation::ReadUncommitted.into(),
                encoding: Encoding::Batches.into(),
                end_offset: None,
                max_bytes: READ_BYTES,
                stop_at_end,
            };
            let mut stream =
                client.fetch(request).await.map_err(|status| Error::from_status(&status))?.into_inner();
            loop {
                let message = tokio::select! {
                    message = stream.message() => message.map_err(|status| Error::from_status(&status))?,
                    () = self.not_led_by(leader) => return Ok(()),
                };
                let Some(message) = message else { break };
                *position = Offset(message.next_offset);
                let high_watermark = Offset(message.high_watermark);
                if to.send(Read::Batches { batches: message.batches, high_watermark }).await.is_err() {
                    return Ok(());
                }
            }
            if stop_at_end && to.send(Read::End(*position)).await.is_err() {
                return Ok(());
            }
        }
        Ok(())
    }

    async fn log_start(&self) -> Result<Offset, Error> {
        use list_offsets_request::{Position, Query, query::At};
        let broker = self.leader().ok_or_else(|| self.no_leader())?;
        let mut client = {
            let image = self.image.borrow();
            self.nodes.log(&image, broker)?
        };
        let query = Query {
            topic: self.shard.kind.topic().to_owned(),
            partition: self.shard.index.get(),
            at: Some(At::Position(Position::Earliest.into())),
        };
        let request =
            ListOffsetsRequest { queries: vec![query], isolation: Isolation::ReadUncommitted.into() };
        let answer = client.list_offsets(request).await.map_err(|status| Error::from_status(&status))?;
        let answer = answer.into_inner().answers.into_iter().next();
        let answer =
            answer.ok_or_else(|| Error::new(ErrorCode::UnknownServerError, "no answer for the partition"))?;
        match answer.error {
            Some(error) => Err(error),
            None => Ok(Offset(answer.offset)),
        }
    }

    /// Which log it is just now.
    pub(crate) fn origin(&self) -> Option<Origin> {
        Origin::of(&self.image.borrow(), self.shard)
    }

    /// How old a checkpoint may be: the log forgets which keys were deleted when `delete.retention.ms` is over.
    fn age_max(&self) -> Millis {
        let image = self.image.borrow();
        let retention = image
            .topic_configs(self.shard.kind.topic())
            .get(semel_metadata::config::topic::DELETE_RETENTION_MS.name());
        let retention = retention.and_then(|text| text.trim().parse().ok()).unwrap_or(i64::MAX);
        Millis((retention / 2).min(AGE_MAX.0))
    }

    fn leader(&self) -> Option<BrokerId> {
        leader(&self.image.borrow(), self.shard)
    }

    /// Waits until somebody else leads, or nobody.
    async fn not_led_by(&mut self, known: Option<BrokerId>) {
        let shard = self.shard;
        // The sender lives as long as the host: without it nobody waits for this either.
        let _ = self.image.wait_for(|image| leader(image, shard) != known).await;
    }

    fn no_leader(&self) -> Error {
        Error::new(ErrorCode::LeaderNotAvailable, AppendError::no_leader(self.shard).message)
    }
}

fn append_error(error: Error) -> AppendError {
    let code = i16::try_from(error.code).ok().and_then(KafkaCode::from_code);
    AppendError::new(code.unwrap_or(KafkaCode::UnknownServerError), error.message)
}
