//! Gathers the facts of a health check: all nodes are asked at once, each with a deadline.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error as _,
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use semel_metadata::{ClusterImage, CoordinatorKind};
use semel_proto::{
    internal::v1::{
        self as internal, ProbeBrokerResponse, broker_probe_service_client::BrokerProbeServiceClient,
        controller_service_client::ControllerServiceClient,
        process_probe_service_client::ProcessProbeServiceClient,
    },
    v1::{self, ErrorCode, transaction_service_client::TransactionServiceClient},
};
use semel_service::grpc::{Channel, ChannelConfig, channel, probe_process};
use tonic::{Response, Status};

use super::{
    LISTED_MAX,
    causes::{Facts, Probed},
    disk, sample,
};
use crate::{failure::chain, node::Node, partition::Partition};

/// How long a node may take to respond.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Which nodes are probed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// All of them.
    Cluster,
    /// All but the other brokers, which monitor themselves.
    Monitor,
}

/// Channels of its own: a probe does not queue behind other calls, nor change whom they take for the leader.
#[derive(Default)]
pub(crate) struct Prober {
    channels: parking_lot::Mutex<BTreeMap<String, Channel>>,
}

impl Prober {
    /// Ends within [`TIMEOUT`].
    pub(crate) async fn gather(&self, node: &Node, scope: Scope) -> Facts {
        let image = node.metadata.image();
        let mut controllers: BTreeSet<String> = node.controller.addresses().iter().cloned().collect();
        controllers.extend(image.controllers().map(|one| one.grpc_address.to_string()));
        let peers: Vec<_> =
            image.brokers().filter(|one| scope == Scope::Cluster && one.id != node.id).collect();
        let coordinators = CoordinatorKind::ALL.into_iter().flat_map(|kind| image.coordinators(kind));
        let mut processes = controllers.clone();
        processes.extend(coordinators.map(|one| one.grpc_address.to_string()));
        processes.extend(peers.iter().map(|one| one.grpc_address.to_string()));
        self.channels.lock().retain(|address, _| processes.contains(address));

        let quorum = join_all(controllers.into_iter().map(|address| async move {
            let call = |channel| async {
                ControllerServiceClient::new(channel)
                    .describe_quorum(internal::DescribeQuorumRequest {})
                    .await
            };
            let probed = self.call(&address, call).await;
            (address, probed)
        }));
        let processes = join_all(processes.into_iter().map(|address| async move {
            let call = |channel| async {
                ProcessProbeServiceClient::new(channel).probe_process(internal::ProbeProcessRequest {}).await
            };
            let probed = self.call(&address, call).await;
            (address, probed)
        }));
        let brokers = join_all(peers.into_iter().map(|peer| async move {
            let call = |channel| async {
                BrokerProbeServiceClient::new(channel).probe_broker(internal::ProbeBrokerRequest {}).await
            };
            (peer.id, self.call(&peer.grpc_address, call).await)
        }));
        let transactional_ids = async {
            match scope {
                Scope::Cluster => self.transactional_ids(&image).await,
                Scope::Monitor => BTreeMap::new(),
            }
        };
        let (quorum, processes, brokers, transactional_ids, own, own_process) = tokio::join!(
            quorum,
            processes,
            brokers,
            transactional_ids,
            report(node),
            within(probe_process())
        );
        let own_process = image.broker(node.id).map(|me| (me.grpc_address.to_string(), own_process));
        Facts {
            me: node.id,
            now: node.clock.now(),
            // Again: a node that did not respond may have been fenced meanwhile.
            image: node.metadata.image(),
            quorum: quorum.into_iter().collect(),
            processes: processes.into_iter().chain(own_process).collect(),
            brokers: brokers.into_iter().chain([(node.id, Ok(own))]).collect(),
            transactional_ids,
        }
    }

    /// Of open transactions, by producer id; without those of a coordinator that does not respond.
    async fn transactional_ids(&self, image: &ClusterImage) -> BTreeMap<i64, String> {
        let lists = join_all(image.coordinators(CoordinatorKind::Transaction).map(|one| {
            self.call(&one.grpc_address, |channel| async {
                use v1::TransactionState::{Ongoing, PrepareAbort, PrepareCommit};
                let states = [Ongoing, PrepareCommit, PrepareAbort].map(i32::from).to_vec();
                let request = v1::ListTransactionsRequest { states, open_for_ms: 0 };
                TransactionServiceClient::new(channel).list_transactions(request).await
            })
        }));
        let open = lists.await.into_iter().flatten().flat_map(|list| list.transactions);
        open.filter_map(|one| Some((one.producer?.producer_id, one.transactional_id))).collect()
    }

    async fn call<T, Call>(&self, address: &str, call: impl FnOnce(Channel) -> Call) -> Probed<T>
    where
        Call: Future<Output = Result<Response<T>, Status>>,
    {
        let channel = self.channel(address)?;
        within(call(channel)).await.map(Response::into_inner)
    }

    fn channel(&self, address: &str) -> Probed<Channel> {
        let mut channels = self.channels.lock();
        if let Some(known) = channels.get(address) {
            return Ok(known.clone());
        }
        let new = channel(address, &ChannelConfig::default())
            .map_err(|error| v1::Error::new(ErrorCode::InvalidRequest, error.to_string()))?;
        channels.insert(address.to_owned(), new.clone());
        Ok(new)
    }
}

async fn within<T>(call: impl Future<Output = Result<T, Status>>) -> Probed<T> {
    match tokio::time::timeout(TIMEOUT, call).await {
        Ok(result) => result.map_err(|status| {
            let mut error = v1::Error::from_status(&status);
            // The status of a connection that failed says only that; why is at the end of its chain.
            let causes = std::iter::successors(status.source(), |cause| (*cause).source());
            if let Some(root) = causes.last() {
                error.message = root.to_string();
            }
            error
        }),
        Err(_) => Err(v1::Error::new(ErrorCode::RequestTimedOut, format!("no response within {TIMEOUT:?}"))),
    }
}

/// What only this broker knows. Takes no partition's lock on the caller's thread.
pub(crate) async fn report(node: &Node) -> ProbeBrokerResponse {
    let (image, partitions) = (node.metadata.image(), node.partitions.all());
    let led = |id| image.partition(id).filter(|state| state.leader == Some(node.id));
    let reports = join_all(node.partitions.directories().iter().map(|directory| {
        let here = partitions.iter().filter(|one| Arc::ptr_eq(&one.directory(), directory));
        disk::report(directory, here.cloned().collect(), |id| led(id).is_some())
    }));
    let (mut directories, transactions): (Vec<_>, Vec<_>) = reports.await.into_iter().unzip();
    directories.extend(node.unusable.iter().map(|unusable| internal::probe_broker_response::Directory {
        path: unusable.path.display().to_string(),
        failure: chain(&unusable.error),
        ..Default::default()
    }));
    let mut transactions = transactions.concat();
    transactions.sort_by_key(|one| std::cmp::Reverse(one.age_ms));
    transactions.truncate(LISTED_MAX);
    let is_under_min_isr = |one: &&Arc<Partition>| {
        led(one.id).is_some_and(|state| state.isr.len() < one.min_insync_replicas().min(state.replicas.len()))
    };
    let refusal = node.registration.refusal().borrow().clone();
    ProbeBrokerResponse {
        directories,
        under_min_isr: Some(sample(partitions.iter().filter(is_under_min_isr), |one| one.name())),
        transactions,
        metadata_error: refusal.or_else(|| node.controller.unreadable()).unwrap_or_default(),
    }
}
