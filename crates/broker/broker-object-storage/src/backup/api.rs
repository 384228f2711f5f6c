//! The gRPC service through which a leader takes part in cuts.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use semel_bucket::backup::decode_copies;
use semel_model::{MetadataIndex, PartitionIndex, TopicPartition, causes::one_line};
use semel_node::transport::grpc::Server;
use semel_proto::{
    internal::v1::{
        self as pb,
        backup_peer_service_server::{BackupPeerService, BackupPeerServiceServer},
    },
    metadata::topic_id,
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use crate::backup::{Backups, held::HeldLogs, upload::Upload};

/// Several KiB for each of the most partitions that a broker can lead.
pub(crate) const MESSAGE_BYTES_MAX: usize = 256 << 20;
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

type Reply<T> = Result<Response<T>, Status>;

/// Refuses calls until it is opened.
#[derive(Clone, Debug, Default)]
pub struct BackupApi {
    backups: Arc<OnceLock<Weak<Backups>>>,
    closed: CancellationToken,
}

impl BackupApi {
    /// Adds its service.
    #[must_use]
    pub fn add_to(&self, server: Server) -> Server {
        server.add_service(
            BackupPeerServiceServer::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX),
        )
    }

    /// Only the first call counts.
    pub fn open(&self, backups: &Arc<Backups>) {
        self.backups.get_or_init(|| Arc::downgrade(backups));
    }

    /// Refuses calls from now on, and ends an upload.
    pub fn close(&self) {
        self.closed.cancel();
    }

    fn backups(&self) -> Result<Arc<Backups>, Status> {
        self.backups
            .get()
            .and_then(Weak::upgrade)
            .filter(|_| !self.closed.is_cancelled())
            .ok_or_else(not_serving)
    }

    /// Runs `step` off the network's threads, once the metadata is applied up to `index`.
    async fn with_logs<T: Send + 'static>(
        &self,
        index: u64,
        step: impl FnOnce(&Backups, &mut HeldLogs) -> Result<T, String> + Send + 'static,
    ) -> Result<T, Status> {
        let backups = self.backups()?;
        backups.membership.metadata.wait_for(MetadataIndex(index), METADATA_TIMEOUT).await;
        let mut held = backups.held.clone().lock_owned().await;
        let done = tokio::task::spawn_blocking(move || step(&backups, &mut held)).await;
        done.map_err(|error| Status::internal(error.to_string()))?.map_err(Status::failed_precondition)
    }
}

fn not_serving() -> Status {
    Status::unavailable("it is starting or stopping")
}

#[tonic::async_trait]
impl BackupPeerService for BackupApi {
    async fn prepare_cut(&self, request: Request<pb::PrepareCutRequest>) -> Reply<pb::PrepareCutResponse> {
        let request = request.into_inner();
        let prepared = self.with_logs(request.metadata_index, move |backups, held| {
            let copies = decode_copies(&request.copies).ok_or("the request is malformed")?;
            if !copies.is_empty() {
                backups.storage.claimed()?;
            }
            held.repack_below = request.repack_below;
            Ok(pb::PrepareCutResponse {
                log_start_offsets: held.prepare(backups, request.attempt, copies)?,
                previous_broker_id: held.taker.replace(request.broker_id),
            })
        });
        prepared.await.map(Response::new)
    }

    async fn note_cut_ends(
        &self,
        request: Request<pb::NoteCutEndsRequest>,
    ) -> Reply<pb::NoteCutEndsResponse> {
        let request = request.into_inner();
        let ends = self.with_logs(request.metadata_index, move |backups, held| {
            let note = |one: &pb::CutPartition| {
                let topic = topic_id(&one.topic_id).map_err(|error| one_line(&error))?;
                held.note_end(
                    backups,
                    request.attempt,
                    TopicPartition { topic, partition: PartitionIndex(one.partition) },
                )
            };
            request.partitions.iter().map(note).collect()
        });
        Ok(Response::new(pb::NoteCutEndsResponse { ends: ends.await? }))
    }

    async fn upload_cut(&self, request: Request<pb::UploadCutRequest>) -> Reply<pb::UploadCutResponse> {
        let pb::UploadCutRequest { attempt, number, time_limit_ms } = request.into_inner();
        let (logs, repack_below) =
            self.with_logs(0, move |_, held| Ok((held.take(attempt)?, held.repack_below))).await?;
        let end = self.closed.child_token();
        let upload = self.backups()?.spawn("backup upload", &end, async move |backups| {
            let upload = Upload::new(backups, number, repack_below, Duration::from_millis(time_limit_ms))?;
            Ok::<_, String>(upload.run(logs).await)
        });
        let _guard = end.drop_guard();
        upload
            .await
            .ok()
            .flatten()
            .ok_or_else(not_serving)?
            .map(Response::new)
            .map_err(Status::failed_precondition)
    }

    async fn abandon_cut(&self, request: Request<pb::AbandonCutRequest>) -> Reply<pb::AbandonCutResponse> {
        let attempt = request.into_inner().attempt;
        let abandoned = self.with_logs(0, move |_, held| {
            // This broker may never have heard of it.
            drop(held.take(attempt));
            Ok(pb::AbandonCutResponse {})
        });
        abandoned.await.map(Response::new)
    }
}
