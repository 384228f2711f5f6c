//! Requests of brokers to the controller. A test overrides the fields that it is about.

use semel_control::ops::{heartbeat::Heartbeat, register_broker::RegisterBroker};
use semel_metadata::{IncarnationId, testing::registration};
use semel_model::{BrokerEpoch, BrokerId, MetadataIndex};

/// The registration of a broker that knows no cluster id and no previous epoch.
pub(crate) fn register(id: i32, incarnation: u8, host: &str, port: u16, grpc: &str) -> RegisterBroker {
    let mut broker = registration(BrokerId(id), host, port, grpc);
    broker.incarnation = IncarnationId([incarnation; 16]);
    RegisterBroker {
        broker,
        cluster_id: None,
        previous_epoch: BrokerEpoch::NONE,
        default_durability: None,
        earlier_life_is_gone: false,
    }
}

/// The heartbeat of a broker that wants to serve.
pub(crate) fn heartbeat(id: i32, epoch: BrokerEpoch, metadata_index: MetadataIndex) -> Heartbeat {
    Heartbeat { broker: BrokerId(id), epoch, metadata_index, want_fence: false, want_shutdown: false }
}
