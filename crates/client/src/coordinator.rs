//! Finding the coordinator of a transactional id or a group, and calling it.

use std::{
    future::Future,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use semel_proto::v1::{
    self, CoordinatorType, ErrorCode, cluster_service_client::ClusterServiceClient,
    group_service_client::GroupServiceClient, transaction_service_client::TransactionServiceClient,
};
use tonic::{Response, Status};

use crate::{
    Cluster, Error,
    channel::Channel,
    error::{Failed, Safety},
};

/// The coordinator of one key, looked up again whenever it proves to be somewhere else. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Coordinator {
    cluster: Cluster,
    kind: CoordinatorType,
    key: Arc<str>,
    found: Arc<Mutex<Option<(String, Channel)>>>,
}

impl Coordinator {
    pub(crate) fn new(cluster: &Cluster, kind: CoordinatorType, key: &str) -> Self {
        Self { cluster: cluster.clone(), kind, key: key.into(), found: Arc::default() }
    }

    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Calls it until it answers, is refused for good, or the attempts run out.
    pub(crate) async fn call<T, F, Fut>(&self, doing: &str, safety: Safety, call: F) -> Result<T, Error>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let call = &call;
        let attempt = || async move {
            let (address, channel) = self.locate().await.map_err(Failed::before_asking)?;
            let result = self.cluster.settle(&address, call(channel)).await;
            if result.is_err() {
                // A wrong guess costs one look-up; a right one that failed may have moved meanwhile.
                self.lose();
            }
            result
        };
        self.cluster.retry(doing, safety, attempt).await
    }

    /// One attempt, of at most `wait`, for callers that decide by themselves whether to make another.
    pub(crate) async fn once<T, F, Fut>(&self, wait: Duration, call: F) -> Result<T, Failed>
    where
        F: FnOnce(Channel) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let (address, channel) = self.locate().await?;
        let result = self.cluster.settle_within(wait, &address, call(channel)).await;
        // What a group's member is told about itself says that the right one was asked.
        if result.as_ref().is_err_and(|failed| failed.may_retry(Safety::Repeatable)) {
            self.lose();
        }
        result
    }

    /// It is looked up again, and at another broker: one that is cut off from the others would name the same for ever.
    fn lose(&self) {
        if self.found().take().is_some() {
            self.cluster.look_elsewhere(&self.cluster.any());
        }
    }

    async fn locate(&self) -> Result<(String, Channel), Failed> {
        if let Some(found) = self.found().clone() {
            return Ok(found);
        }
        let address = self
            .cluster
            .find_coordinators(self.kind, &self.key)
            .await?
            .into_iter()
            .next()
            .ok_or_else(|| nobody(&self.cluster.any(), &self.key))?;
        let found = (address.clone(), self.cluster.channel(&address)?);
        *self.found() = Some(found.clone());
        Ok(found)
    }

    fn found(&self) -> std::sync::MutexGuard<'_, Option<(String, Channel)>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn nobody(address: &str, key: &str) -> Failed {
    let text = format!("the broker did not return a coordinator for {key:?}");
    Failed::answered(address, v1::Error::new(ErrorCode::CoordinatorNotAvailable, text))
}

impl Cluster {
    /// Asks a broker where the coordinator of `key` is; with an empty key, where all of that type are.
    pub(crate) async fn find_coordinators(
        &self,
        kind: CoordinatorType,
        key: &str,
    ) -> Result<Vec<String>, Failed> {
        self.suspects(|all| all.kinds.insert(kind));
        self.coordinators_at(&self.any(), kind, key).await
    }

    /// The same at one broker.
    pub(crate) async fn coordinators_at(
        &self,
        address: &str,
        kind: CoordinatorType,
        key: &str,
    ) -> Result<Vec<String>, Failed> {
        let mut client = ClusterServiceClient::new(self.channel(address)?);
        let request = v1::FindCoordinatorRequest { r#type: kind.into(), key: key.to_owned() };
        Ok(self.settle(address, client.find_coordinator(request)).await?.grpc_addresses)
    }

    /// Asks every live coordinator of a type: for what spans all shards.
    pub(crate) async fn every_coordinator<T, F, Fut>(
        &self,
        doing: &str,
        kind: CoordinatorType,
        call: F,
    ) -> Result<Vec<T>, Error>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let call = &call;
        self.retry(doing, Safety::Read, || async move {
            let mut answers = Vec::new();
            for address in self.find_coordinators(kind, "").await? {
                let channel = self.channel(&address)?;
                answers.push(self.settle(&address, call(channel)).await?);
            }
            Ok(answers)
        })
        .await
    }
}

/// The largest answer of a coordinator: a list of a million groups or transactions. tonic's own limit is 4 MiB.
pub(crate) const ANSWER_BYTES_MAX: usize = 256 << 20;

pub(crate) fn transactions(channel: Channel) -> TransactionServiceClient<Channel> {
    TransactionServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

pub(crate) fn groups(channel: Channel) -> GroupServiceClient<Channel> {
    GroupServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}
