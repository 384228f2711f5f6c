//! The services, as a server gets them.

use std::sync::Arc;

use semel_broker_ops::Operations;
use semel_node::transport::grpc::Server;
use semel_proto::{
    availability_v1::disk_service_server::DiskServiceServer,
    diagnosis_v1::diagnosis_service_server::DiagnosisServiceServer,
    internal::v1::{
        broker_probe_service_server::BrokerProbeServiceServer, once_service_server::OnceServiceServer,
        shard_log_service_server::ShardLogServiceServer,
    },
    keys_v1::key_service_server::KeyServiceServer,
    reassign_v1::auto_reassign_service_server::AutoReassignServiceServer,
    recovery_v1::recovery_service_server::RecoveryServiceServer,
    v1::{
        acl_service_server::AclServiceServer, admin_service_server::AdminServiceServer,
        broker_inspection_service_server::BrokerInspectionServiceServer,
        cluster_service_server::ClusterServiceServer, health_service_server::HealthServiceServer,
        log_service_server::LogServiceServer,
    },
};
use semel_runtime::budget::{Lanes, memory};

use crate::{
    acls::AclApi,
    admin::AdminApi,
    admission::Admission,
    auto_reassign::AutoReassignApi,
    cluster::ClusterApi,
    gate::{Gate, OperationsGate},
    health::HealthApi,
    inspection::InspectionApi,
    local::LocalLog,
    log::LogApi,
    once::OnceApi,
    recovery::RecoveryApi,
    shard_log::ShardLogApi,
};

/// The largest message of a coordinator, which is a node of this cluster and has one append in flight per shard.
const SHARD_APPEND_BYTES_MAX: usize = 128 << 20;

/// The gRPC services of one broker.
pub struct GrpcApi {
    /// The operations, while the broker serves.
    pub gate: Arc<Gate<Operations>>,
    message_bytes_max: usize,
    produce_bytes_max: usize,
    produce_memory: Lanes,
}

impl GrpcApi {
    /// With the limits, in bytes, of one message and of all produce requests that are in memory.
    #[must_use]
    pub fn new(message_bytes_max: usize, produce_bytes_max: usize) -> Self {
        let memory = produce_bytes_max.max(message_bytes_max);
        Self {
            gate: Arc::default(),
            produce_bytes_max: memory,
            message_bytes_max,
            produce_memory: Lanes::of_memory(memory::GRPC_PRODUCE, "grpc_small_produce_bytes", memory),
        }
    }

    /// The log's service for callers within the broker.
    #[must_use]
    pub fn local_log(&self) -> LocalLog {
        LocalLog { gate: OperationsGate::new(self.gate.clone()), produce_memory: self.produce_memory.clone() }
    }

    /// Adds the services to a server.
    #[must_use]
    pub fn add_to(&self, server: Server) -> Server {
        let (gate, bytes_max) = (|| OperationsGate::new(self.gate.clone()), self.message_bytes_max);
        let log = LogServiceServer::new(LogApi { gate: gate() })
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(usize::MAX);
        let admission = Admission {
            inner: log,
            gate: gate(),
            room: self.produce_memory.clone(),
            message_bytes_max: bytes_max,
            room_bytes: self.produce_bytes_max,
        };
        let inspection = Arc::new(InspectionApi::new(gate()));
        server
            .add_service(HealthServiceServer::new(HealthApi { gate: gate() }))
            .add_service(BrokerProbeServiceServer::new(HealthApi { gate: gate() }))
            .add_service(admission)
            .add_service(KeyServiceServer::new(OnceApi::new(gate())))
            .add_service(OnceServiceServer::new(OnceApi::new(gate())))
            .add_service(
                DiagnosisServiceServer::from_arc(inspection.clone()).max_decoding_message_size(bytes_max),
            )
            .add_service(
                BrokerInspectionServiceServer::from_arc(inspection).max_decoding_message_size(bytes_max),
            )
            .add_service(
                RecoveryServiceServer::new(RecoveryApi::new(gate())).max_decoding_message_size(bytes_max),
            )
            .add_service(AutoReassignServiceServer::new(AutoReassignApi::new(gate())))
            .add_service(DiskServiceServer::new(AutoReassignApi::new(gate())))
            .add_service(AclServiceServer::new(AclApi { gate: gate() }).max_decoding_message_size(bytes_max))
            .add_service(
                ShardLogServiceServer::new(ShardLogApi { gate: gate() })
                    .max_decoding_message_size(SHARD_APPEND_BYTES_MAX),
            )
            .add_service(
                AdminServiceServer::new(AdminApi { gate: gate() }).max_decoding_message_size(bytes_max),
            )
            .add_service(
                ClusterServiceServer::new(ClusterApi { gate: gate() })
                    .max_decoding_message_size(bytes_max)
                    .max_encoding_message_size(usize::MAX),
            )
    }
}
