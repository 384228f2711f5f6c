//! A shard's log at the partition's leader, wherever that is just now.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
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
use semel_rsm::shard::{
    Append, AppendError, Appended,
    location::{Origin, confirms_checkpoint, end_of_skipped, leader},
    reading::Read,
};
use tokio::sync::{mpsc, watch};

use crate::runtime::{
    checkpoints::{Checkpoint, Checkpoints},
    nodes::Nodes,
    probe::ShardStatus,
};

/// No older checkpoint is used, whatever the topic's retention is.
const AGE_MAX: Millis = Millis::from_secs(3600);
/// Before a stream that ended is opened again.
const PAUSE: Duration = Duration::from_millis(20);
/// Before a leader that has reported damage is asked again.
const DAMAGE_PAUSE: Duration = Duration::from_secs(1);
/// How long a checkpoint may take to be read and confirmed; then the log is read from its start.
const RECALL_TIMEOUT: Duration = Duration::from_secs(10);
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
    pub(crate) status: Arc<ShardStatus>,
}

impl ShardLog {
    /// Appends at the leader.
    ///
    /// Errors: the leader's own; any other means that nobody knows whether it was appended.
    pub(crate) fn append(self, append: Append) -> BoxFuture<'static, Result<Appended, AppendError>> {
        Box::pin(async move {
            let Append { pause, lease, place, batches } = append;
            self.pause(pause).await;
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
        })
    }

    /// After `pause`, reads from the last checkpoint or the start on, without end; looks for another leader where one fails.
    pub(crate) fn read(
        self,
        pause: Duration,
        trusts_checkpoint: bool,
        to: mpsc::Sender<Read>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.pause(pause).await;
            let origin = self.origin();
            let recalled =
                tokio::time::timeout(RECALL_TIMEOUT, self.recall(origin.filter(|_| trusts_checkpoint)));
            let (mut position, checkpoint) = self
                .while_leader_stays(recalled)
                .await
                .and_then(Result::ok)
                .flatten()
                .map_or((Offset::ZERO, Vec::new()), |one| (one.position, one.batches));
            if to.send(Read::From { position, checkpoint, origin }).await.is_err() {
                return;
            }
            loop {
                let mut pause = PAUSE;
                match self.while_leader_stays(self.read_on(&mut position, &to)).await.unwrap_or(Ok(())) {
                    Ok(()) => {}
                    Err(error) if error.error_code() == ErrorCode::OffsetOutOfRange => {
                        tracing::info!(%error, shard = %self.shard.index, "reading the log from its start");
                        match self
                            .while_leader_stays(self.log_start())
                            .await
                            .unwrap_or_else(|| Err(self.no_leader()))
                        {
                            Ok(start) => {
                                position = start;
                                let from =
                                    Read::From { position, checkpoint: Vec::new(), origin: self.origin() };
                                if to.send(from).await.is_err() {
                                    return;
                                }
                            }
                            Err(error) => {
                                tracing::debug!(%error, shard = %self.shard.index, "cannot find the log's start")
                            }
                        }
                    }
                    Err(error) => {
                        tracing::debug!(%error, shard = %self.shard.index, "reading ended");
                        self.status.load_failed(format!("cannot read its log at offset {position}: {error}"));
                        if error.error_code() == ErrorCode::CorruptMessage {
                            match end_of_skipped(&self.image.borrow(), self.shard, position) {
                                Some(end) => {
                                    tracing::error!(topic = self.shard.kind.topic(), shard = %self.shard.index, from = %position, to = %end, "skipping damaged offsets, whose changes are lost");
                                    position = end;
                                }
                                None => pause = DAMAGE_PAUSE,
                            }
                        }
                    }
                }
                if to.is_closed() {
                    return;
                }
                self.pause(pause).await;
            }
        })
    }

    /// Waits so long, or until the partition has another leader.
    async fn pause(&self, pause: Duration) {
        if !pause.is_zero() {
            let leader = self.leader();
            let _ = tokio::time::timeout(pause, self.not_led_by(leader)).await;
        }
    }

    /// The last checkpoint of that log, if the log confirms it.
    async fn recall(&self, origin: Option<Origin>) -> Option<Checkpoint> {
        let (checkpoints, origin) = (self.checkpoints.clone()?, origin?);
        let (shard, now, age_max) = (self.shard.index, self.clock.now(), self.age_max());
        let found = tokio::task::spawn_blocking(move || checkpoints.read(shard, origin, now, age_max));
        let found = found.await.ok()??;
        let last = self.batch_at(found.position.plus(-1)).await;
        if !last.is_some_and(|batches| confirms_checkpoint(&batches, found.position, found.written)) {
            tracing::info!(%shard, position = %found.position, "the log does not match the checkpoint, reading it from its start");
            return None;
        }
        Some(found)
    }

    /// The batch that holds `offset`, or the next one; empty at the log's end.
    async fn batch_at(&self, offset: Offset) -> Option<Bytes> {
        let broker = self.leader()?;
        let mut client = self.nodes.log(&self.image.borrow(), broker).ok()?;
        let request = FetchRequest { max_bytes: 1, ..self.fetch_request(offset, true) };
        Some(client.fetch(request).await.ok()?.into_inner().message().await.ok()??.batches)
    }

    fn fetch_request(&self, offset: Offset, stop_at_end: bool) -> FetchRequest {
        FetchRequest {
            topic: self.shard.kind.topic().to_owned(),
            partition: self.shard.index.get(),
            offset: offset.get(),
            // Whether a transaction's records count is the machine's to say.
            isolation: Isolation::ReadUncommitted.into(),
            encoding: Encoding::Batches.into(),
            end_offset: None,
            max_bytes: READ_BYTES,
            stop_at_end,
            log_id: String::new(),
        }
    }

    /// Reads at one leader: first to the end of the moment, then as the log grows.
    async fn read_on(&self, position: &mut Offset, to: &mpsc::Sender<Read>) -> Result<(), Error> {
        let broker = self.leader().ok_or_else(|| self.no_leader())?;
        let mut client = {
            let image = self.image.borrow();
            self.nodes.log(&image, broker)?
        };
        for stop_at_end in [true, false] {
            let request = self.fetch_request(*position, stop_at_end);
            let mut stream =
                client.fetch(request).await.map_err(|status| Error::from_status(&status))?.into_inner();
            while let Some(message) = stream.message().await.map_err(|status| Error::from_status(&status))? {
                let high_watermark = Offset(message.high_watermark);
                if to.send(Read::Batches { batches: message.batches, high_watermark }).await.is_err() {
                    return Ok(());
                }
                // Only now, as the wait for room may be abandoned.
                *position = Offset(message.next_offset);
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
        let answer = answer.ok_or_else(|| {
            Error::new(ErrorCode::UnknownServerError, "the partition is missing from the response")
        })?;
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

    /// `None` if the leader changes first: the old one may never respond.
    async fn while_leader_stays<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let leader = self.leader();
        tokio::select! {
            result = call => Some(result),
            () = self.not_led_by(leader) => None,
        }
    }

    /// Waits until somebody else leads, or nobody.
    async fn not_led_by(&self, known: Option<BrokerId>) {
        let shard = self.shard;
        // The sender lives as long as the host: without it nobody waits for this either.
        let _ = self.image.clone().wait_for(|image| leader(image, shard) != known).await;
    }

    fn no_leader(&self) -> Error {
        Error::new(ErrorCode::LeaderNotAvailable, AppendError::no_leader(self.shard).message)
    }
}

fn append_error(error: Error) -> AppendError {
    let code = i16::try_from(error.code).ok().and_then(KafkaCode::from_code);
    AppendError::new(code.unwrap_or(KafkaCode::UnknownServerError), error.message)
}
