//! Connections to brokers and to other coordinators.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use semel_metadata::{ClusterImage, CoordinatorKind, Shard};
use semel_model::{BrokerId, PartitionIndex};
use semel_node::transport::grpc::{Calls, Channel, ChannelPool};
use semel_proto::{
    internal::v1::{
        CoordinatorCallRequest, CoordinatorCallResponse, ShardAppendRequest, ShardAppendResponse,
        WriteMarkersRequest, WriteMarkersResponse,
        group_coordinator_service_client::GroupCoordinatorServiceClient,
        login_service_client::LoginServiceClient, shard_log_service_client::ShardLogServiceClient,
        transaction_coordinator_service_client::TransactionCoordinatorServiceClient,
    },
    v1::{Error, ErrorCode, log_service_client::LogServiceClient},
};

/// The most that one answer may hold: record batches come whole.
const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// Connections by address, made when first used and shared by all shards. Cheap to clone; all clones are one.
#[derive(Clone, Debug, Default)]
pub struct Nodes(Arc<Connections>);

#[derive(Debug, Default)]
struct Connections {
    channels: ChannelPool,
    appends: Streams<Appends>,
    broker_markers: Streams<Markers>,
    group_markers: Streams<Markers>,
    transactions: Streams<Calls<CoordinatorCallRequest, CoordinatorCallResponse>>,
}

/// One stream to each address: a call through it costs a fraction of one by itself.
type Streams<S> = Mutex<BTreeMap<Arc<str>, S>>;
/// Appends of all shards to the partitions that one broker leads.
pub(crate) type Appends = Calls<ShardAppendRequest, ShardAppendResponse>;
/// Markers for all partitions that one node writes.
pub type Markers = Calls<WriteMarkersRequest, WriteMarkersResponse>;

impl Nodes {
    /// Without connections.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A connection to `address` (`host:port`); made when first used.
    ///
    /// Errors: INVALID_REQUEST if that is no address.
    fn channel(&self, address: &str) -> Result<Channel, Error> {
        self.0.channels.get(address).map_err(|cause| Error::new(ErrorCode::InvalidRequest, cause.to_string()))
    }

    /// The stream for appends at a broker.
    ///
    /// Errors: BROKER_NOT_AVAILABLE if the broker is not registered or fenced.
    pub(crate) fn appends(&self, image: &ClusterImage, broker: BrokerId) -> Result<Appends, Error> {
        self.stream(&self.0.appends, address_of(image, broker)?, |channel| {
            let mut client = ShardLogServiceClient::new(channel).max_encoding_message_size(MESSAGE_BYTES_MAX);
            Calls::new(move |calls| async move { client.appends(calls).await })
        })
    }

    /// The stream for markers in the partitions that a broker leads.
    ///
    /// Errors: BROKER_NOT_AVAILABLE if the broker is not registered or fenced.
    pub fn broker_markers(&self, image: &ClusterImage, broker: BrokerId) -> Result<Markers, Error> {
        self.stream(&self.0.broker_markers, address_of(image, broker)?, |channel| {
            let mut client = ShardLogServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
            Calls::new(move |calls| async move { client.markers(calls).await })
        })
    }

    /// The same at the group coordinator that holds a shard of the offsets topic: it is the only writer there.
    ///
    /// Errors: COORDINATOR_NOT_AVAILABLE if nobody holds it just now.
    pub fn group_markers(&self, image: &ClusterImage, shard: PartitionIndex) -> Result<Markers, Error> {
        self.stream(&self.0.group_markers, owner_of(image, CoordinatorKind::Group, shard)?, |channel| {
            let mut client =
                GroupCoordinatorServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
            Calls::new(move |calls| async move { client.markers(calls).await })
        })
    }

    /// The stream to the transaction coordinator that holds a shard of the transactions' topic.
    ///
    /// Errors: COORDINATOR_NOT_AVAILABLE if nobody holds it just now.
    pub fn transaction_coordinator(
        &self,
        image: &ClusterImage,
        shard: PartitionIndex,
    ) -> Result<Calls<CoordinatorCallRequest, CoordinatorCallResponse>, Error> {
        self.stream(&self.0.transactions, owner_of(image, CoordinatorKind::Transaction, shard)?, |channel| {
            let mut client = TransactionCoordinatorServiceClient::new(channel);
            Calls::new(move |calls| async move { client.calls(calls).await })
        })
    }

    /// A broker's [`LogServiceClient`].
    ///
    /// Errors: BROKER_NOT_AVAILABLE if the broker is not registered or fenced.
    pub fn log(&self, image: &ClusterImage, broker: BrokerId) -> Result<LogServiceClient<Channel>, Error> {
        let channel = self.channel(address_of(image, broker)?)?;
        Ok(LogServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// A broker's [`LoginServiceClient`].
    ///
    /// Errors: BROKER_NOT_AVAILABLE if the broker is not registered or fenced.
    pub(crate) fn logins(
        &self,
        image: &ClusterImage,
        broker: BrokerId,
    ) -> Result<LoginServiceClient<Channel>, Error> {
        self.channel(address_of(image, broker)?).map(LoginServiceClient::new)
    }

    /// Forgets connections to nodes that the cluster no longer has, or has fenced: there are never more than it has nodes.
    pub fn retain(&self, image: &ClusterImage) {
        let Connections { channels, appends, broker_markers, group_markers, transactions } = &*self.0;
        let coordinators = CoordinatorKind::ALL.into_iter().flat_map(|kind| image.coordinators(kind));
        let known: BTreeSet<&str> =
            (image.brokers().filter(|broker| broker.is_alive()).map(|broker| &*broker.grpc_address))
                .chain(coordinators.map(|coordinator| &*coordinator.grpc_address))
                .collect();
        channels.retain(|address| known.contains(address));
        appends.lock().retain(|address, _| known.contains(&**address));
        broker_markers.lock().retain(|address, _| known.contains(&**address));
        group_markers.lock().retain(|address, _| known.contains(&**address));
        transactions.lock().retain(|address, _| known.contains(&**address));
    }

    /// The one that there is; another one after it broke.
    fn stream<Q, A>(
        &self,
        streams: &Streams<Calls<Q, A>>,
        address: &Arc<str>,
        open: impl FnOnce(Channel) -> Calls<Q, A>,
    ) -> Result<Calls<Q, A>, Error> {
        let mut streams = streams.lock();
        if let Some(stream) = streams.get(address).filter(|stream| !stream.is_over()) {
            return Ok(stream.clone());
        }
        let stream = open(self.channel(address)?);
        streams.insert(address.clone(), stream.clone());
        Ok(stream)
    }
}

fn owner_of(image: &ClusterImage, kind: CoordinatorKind, index: PartitionIndex) -> Result<&Arc<str>, Error> {
    let owner = image.lease(Shard { kind, index }).and_then(|lease| image.coordinator(lease.owner?));
    owner.map(|owner| &owner.grpc_address).ok_or_else(|| {
        let what = format!("no coordinator owns shard {index} of {} at present", kind.topic());
        Error::new(ErrorCode::CoordinatorNotAvailable, what)
    })
}

fn address_of(image: &ClusterImage, broker: BrokerId) -> Result<&Arc<str>, Error> {
    let known = image.broker(broker).filter(|broker| broker.is_alive());
    known.map(|broker| &broker.grpc_address).ok_or_else(|| {
        Error::new(ErrorCode::BrokerNotAvailable, format!("broker {broker} is currently unavailable"))
    })
}
