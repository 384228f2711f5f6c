//! What a coordinator tells a health check: the shards that it owns and does not serve, and why.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use parking_lot::Mutex;
use semel_model::{CoordinatorEpoch, PartitionIndex};
use semel_proto::internal::v1::{
    ProbeShardsRequest, ProbeShardsResponse, group_probe_service_server::GroupProbeService,
    transaction_probe_service_server::TransactionProbeService,
};
use semel_rsm::shard::{Phase, Role};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::runtime::host::Host;

/// How long a probe waits for shards that do not serve yet: an ordinary move is over by then.
const GRACE: Duration = Duration::from_secs(1);
/// How often it looks at them meanwhile.
const POLL: Duration = Duration::from_millis(25);
/// A shard whose append or turn has not ended for this long does not serve.
const APPEND_STALLED: Duration = Duration::from_secs(3);

/// What holds one shard up. Its loop and the reader of its log write it, so a probe waits for neither.
#[derive(Debug, Default)]
pub(crate) struct ShardStatus(Mutex<Observed>);

#[derive(Debug, Default)]
struct Observed {
    /// On the monotonic clock: since when its loop works on one event.
    busy_since: Option<Duration>,
    /// On the monotonic clock: since when an append is under way, its retries included.
    appending_since: Option<Duration>,
    /// Of that append's last attempt.
    append_error: Option<String>,
    /// The last one since the shard served.
    load_error: Option<String>,
}

impl ShardStatus {
    pub(crate) fn set_busy_since(&self, since: Option<Duration>) {
        self.0.lock().busy_since = since;
    }

    pub(crate) fn append_sent(&self, now: Duration) {
        self.0.lock().appending_since.get_or_insert(now);
    }

    pub(crate) fn append_failed(&self, error: &impl Display) {
        self.0.lock().append_error = Some(error.to_string());
    }

    /// The append has succeeded, or is not sent again.
    pub(crate) fn append_ended(&self) {
        let mut observed = self.0.lock();
        (observed.appending_since, observed.append_error) = (None, None);
    }

    /// Returns whether this error differs from the last one.
    pub(crate) fn load_failed(&self, error: String) -> bool {
        let mut observed = self.0.lock();
        let is_new = observed.load_error.as_ref() != Some(&error);
        observed.load_error = Some(error);
        is_new
    }

    pub(crate) fn loaded(&self) {
        self.0.lock().load_error = None;
    }

    /// Why a shard in `phase` does not serve, if it doesn't.
    pub(crate) fn obstacle(&self, phase: Phase, now: Duration) -> Option<String> {
        let observed = self.0.lock();
        let append = observed.append_error.as_deref();
        if phase == Phase::Active {
            let busy = observed.busy_since.map(|since| now.saturating_sub(since));
            if let Some(busy) = busy.filter(|busy| *busy >= APPEND_STALLED) {
                return Some(format!("it has worked on one request for {} s", busy.as_secs()));
            }
            let waited = now.saturating_sub(observed.appending_since?);
            let why = append.unwrap_or("the partition's leader has not acknowledged it");
            return (waited >= APPEND_STALLED)
                .then(|| format!("an append to its log has waited for {} s: {why}", waited.as_secs()));
        }
        Some(match (append, &observed.load_error) {
            (Some(error), _) => format!("it cannot append to its log: {error}"),
            (None, Some(error)) => format!("it cannot be loaded: {error}"),
            (None, None) if phase == Phase::Loading => "it is being loaded".to_owned(),
            (None, None) => "its lease is not in effect".to_owned(),
        })
    }
}

/// The probe service of either kind.
pub(crate) struct ShardProbe<R: Role>(pub(crate) Host<R>);

impl<R: Role> ShardProbe<R> {
    async fn probe(&self, request: Request<ProbeShardsRequest>) -> Response<ProbeShardsResponse> {
        let (mut leases, deadline) = (request.into_inner().leases, Instant::now() + GRACE);
        loop {
            let obstacles = leases.iter().filter_map(|(shard, lease_epoch)| {
                Some((*shard, self.0.obstacle(PartitionIndex(*shard), CoordinatorEpoch(*lease_epoch))?))
            });
            let unserved: BTreeMap<i32, String> = obstacles.collect();
            if unserved.is_empty() || Instant::now() >= deadline {
                return Response::new(ProbeShardsResponse { unserved });
            }
            leases.retain(|shard, _| unserved.contains_key(shard));
            tokio::time::sleep(POLL).await;
        }
    }
}

#[tonic::async_trait]
impl<R: Role> GroupProbeService for ShardProbe<R> {
    async fn probe_shards(
        &self,
        request: Request<ProbeShardsRequest>,
    ) -> Result<Response<ProbeShardsResponse>, Status> {
        Ok(self.probe(request).await)
    }
}

#[tonic::async_trait]
impl<R: Role> TransactionProbeService for ShardProbe<R> {
    async fn probe_shards(
        &self,
        request: Request<ProbeShardsRequest>,
    ) -> Result<Response<ProbeShardsResponse>, Status> {
        Ok(self.probe(request).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_active_shard_does_not_serve_once_an_append_has_waited_through_its_retries() {
        let (status, at) = (ShardStatus::default(), Duration::from_secs);
        status.append_sent(at(10));
        status.append_failed(&"no leader");
        status.append_sent(at(12));
        assert_eq!(status.obstacle(Phase::Active, at(12)), None);
        let obstacle = status.obstacle(Phase::Active, at(13));
        assert_eq!(obstacle.unwrap(), "an append to its log has waited for 3 s: no leader");
        status.append_ended();
        assert_eq!(status.obstacle(Phase::Active, at(99)), None);
    }
}
