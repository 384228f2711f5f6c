//! Mirrors of other clusters: the calls of `semel.mirror.v1` and `semel.waves.v1`.

use std::time::Duration;

use semel_proto::{
    mirror_v1::{self as pb, mirror_service_client::MirrorServiceClient},
    v1::{self},
    waves_v1::{self as waves, wave_service_client::WaveServiceClient},
};
use tonic::{Response, Status};

use crate::{Admin, Error, channel::Channel, error::Safety};

/// A broker may take about a minute over a call for which it reads the source.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(75);
/// The default of `quiet_ms`.
const QUIET_MS: u32 = 2000;

/// Errors of all: `RESOURCE_NOT_FOUND` for an unknown mirror.
#[doc(hidden)]
impl Admin {
    /// What the source uses that this cluster lacks or does differently. It may take longer than the operation timeout.
    pub async fn check_mirror_source(&self, spec: pb::MirrorSpec) -> Result<pb::CheckSourceResponse, Error> {
        let request = &pb::CheckSourceRequest { spec: Some(spec) };
        let call = |channel| async move { client(channel).check_source(request.clone()).await };
        self.call_slow("run the source check", Safety::Read, self.source_limits(), call).await
    }

    /// Checks the source, and starts copying unless there is a blocker. It may take longer than the operation timeout.
    pub async fn create_mirror(
        &self,
        name: &str,
        spec: pb::MirrorSpec,
    ) -> Result<pb::CreateMirrorResponse, Error> {
        let request = &pb::CreateMirrorRequest { name: name.to_owned(), spec: Some(spec) };
        let call = |channel| async move { client(channel).create_mirror(request.clone()).await };
        let limits = self.source_limits();
        self.call_slow(&format!("create mirror {name}"), Safety::Repeatable, limits, call).await
    }

    /// Changes a mirror's settings, pauses or resumes it, or starts copying back.
    pub async fn alter_mirror(&self, request: &pb::AlterMirrorRequest) -> Result<(), Error> {
        let call = |channel| async move { client(channel).alter_mirror(request.clone()).await };
        let limits = self.source_limits();
        self.call_slow(&format!("change mirror {}", request.name), Safety::Repeatable, limits, call)
            .await
            .map(drop)
    }

    /// One mirror, or all if `name` is empty.
    pub async fn describe_mirrors(
        &self,
        name: &str,
        with_partitions: bool,
    ) -> Result<Vec<pb::MirrorStatus>, Error> {
        let request = &pb::DescribeMirrorsRequest { name: name.to_owned(), with_partitions };
        let call = |channel| async move { client(channel).describe_mirrors(request.clone()).await };
        Ok(self.call_any("describe the mirrors", Safety::Read, call).await?.mirrors)
    }

    /// Makes one attempt, without retries. Repeat it until it returns evidence, or an error that is not retriable.
    pub async fn cut_over(&self, request: &pb::CutoverRequest) -> Result<pb::CutoverResponse, Error> {
        let doing =
            format!("{} mirror {}", if request.rollback { "roll back" } else { "cut over" }, request.name);
        let safety = if request.dry_run { Safety::Read } else { Safety::Repeatable };
        let attempt = SOURCE_TIMEOUT + Duration::from_millis(request.quiet_ms.unwrap_or(QUIET_MS).into());
        let call = |channel| async move { client(channel).cutover(request.clone()).await };
        self.call_slow(&doing, safety, Limits { attempt, retry_for: Duration::ZERO }, call).await
    }

    /// Removes a mirror. `delete_topics` is required if its topics are read-only copies, and refused if they are promoted.
    pub async fn delete_mirror(&self, name: &str, delete_topics: bool) -> Result<(), Error> {
        let request = &pb::DeleteMirrorRequest { name: name.to_owned(), delete_topics };
        let call = |channel| async move { client(channel).delete_mirror(request.clone()).await };
        self.call_any(&format!("delete mirror {name}"), Safety::Once, call).await.map(drop)
    }

    /// What [`delete_mirror`](Self::delete_mirror) would mean for groups and other mirrors.
    pub async fn check_mirror_deletion(&self, name: &str, delete_topics: bool) -> Result<Vec<String>, Error> {
        let deletion = Some(pb::DeleteMirrorRequest { name: name.to_owned(), delete_topics });
        let request = &waves::CheckDeletionRequest { deletion };
        let call = |channel| async move { wave_client(channel).check_deletion(request.clone()).await };
        Ok(self
            .call_slow(&format!("delete mirror {name}"), Safety::Read, self.source_limits(), call)
            .await?
            .effects)
    }

    /// What has moved from a source, and the applications that tie its topics together. It may take longer than the operation timeout.
    pub async fn plan_move(
        &self,
        request: &waves::PlanMoveRequest,
    ) -> Result<waves::PlanMoveResponse, Error> {
        let call = |channel| async move { wave_client(channel).plan_move(request.clone()).await };
        self.call_slow("read the source", Safety::Read, self.source_limits(), call).await
    }

    fn source_limits(&self) -> Limits {
        Limits { attempt: SOURCE_TIMEOUT, retry_for: self.cluster.config().operation_timeout }
    }

    /// As [`Admin::call_any`], but the configured timeouts do not cut an attempt short.
    async fn call_slow<T, Call: Future<Output = Result<Response<T>, Status>>>(
        &self,
        doing: &str,
        safety: Safety,
        limits: Limits,
        call: impl Fn(Channel) -> Call,
    ) -> Result<T, Error> {
        let cluster = &self.cluster;
        let (started, mut attempts, mut is_uncertain) = (tokio::time::Instant::now(), 0, false);
        loop {
            attempts += 1;
            let address = cluster.any();
            let attempt = async {
                let channel = cluster.channel(&address)?;
                cluster.settle_within(limits.attempt, &address, call(channel)).await
            };
            let failed = match attempt.await {
                Ok(response) => return Ok(response),
                Err(failed) => failed,
            };
            is_uncertain |= safety != Safety::Read && failed.uncertain();
            if started.elapsed() >= limits.retry_for || !cluster.may_go_on(&failed, safety, attempts) {
                return Err(failed.into_error(doing, attempts, is_uncertain));
            }
            tokio::time::sleep(cluster.backoff(attempts)).await;
        }
    }
}

/// Whether a mirror refused the request. The error's code alone means too few replicas, or any policy.
#[must_use]
pub fn is_mirror_refusal(error: &v1::Error) -> bool {
    error.message.contains("read-only mirror")
}

#[derive(Clone, Copy)]
struct Limits {
    attempt: Duration,
    /// A failure after this time is not retried.
    retry_for: Duration,
}

fn client(channel: Channel) -> MirrorServiceClient<Channel> {
    let bound = channel.cluster.config().message_bytes_max;
    MirrorServiceClient::new(channel).max_decoding_message_size(bound)
}

fn wave_client(channel: Channel) -> WaveServiceClient<Channel> {
    let bound = channel.cluster.config().message_bytes_max;
    WaveServiceClient::new(channel).max_decoding_message_size(bound)
}
