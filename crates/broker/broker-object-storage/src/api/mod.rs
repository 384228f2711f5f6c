//! Serves `semel.storage.v1`: what is tiered, and the state of the object store and of backups.
//!
//! It only describes, and must never change the store. Start with [`StorageApi`].

mod cuts;
mod object_store;
mod tiering;

use std::sync::Arc;

use semel_broker_grpc::{Gate, context, service};
use semel_broker_ops::Operations;
use semel_broker_replicas::{Partitions, membership::Membership};
use semel_env::Clock;
use semel_node::transport::grpc::Server;
use semel_proto::storage_v1::{
    self as pb,
    storage_service_server::{StorageService, StorageServiceServer},
};
use tonic::{Request, Response, Status};

use crate::{api::cuts::CutCache, bucket::ObjectStorage};

/// The gRPC service. Cheap to clone.
#[derive(Clone, Default)]
pub struct StorageApi {
    /// Open while the broker serves.
    pub gate: Arc<Gate<StorageSources>>,
    cuts: Arc<CutCache>,
}

/// The layers that the service reads.
pub struct StorageSources {
    /// For the settings.
    pub membership: Arc<Membership>,
    /// For the local start of each log.
    pub partitions: Arc<Partitions>,
    /// For the list of cuts.
    pub storage: Arc<ObjectStorage>,
    /// For rights, the metadata and the health check.
    pub operations: Operations,
    /// For the age of cuts.
    pub clock: Arc<dyn Clock>,
}

impl StorageApi {
    /// Adds the service to a server.
    #[must_use]
    pub fn add_to(&self, server: Server) -> Server {
        server.add_service(StorageServiceServer::new(self.clone()))
    }
}

service!(
    impl StorageService for StorageApi {
        async fn describe_tiering(
            &self,
            request: Request<pb::DescribeTieringRequest>,
        ) -> Result<Response<pb::DescribeTieringResponse>, Status> {
            let (sources, context) = (self.gate.get()?, context(&request));
            let topics = tiering::describe(sources, context, request.into_inner().topics).await?;
            Ok(Response::new(pb::DescribeTieringResponse { topics }))
        }

        async fn describe_object_store(
            &self,
            request: Request<pb::DescribeObjectStoreRequest>,
        ) -> Result<Response<pb::DescribeObjectStoreResponse>, Status> {
            let (sources, context) = (self.gate.get()?, context(&request));
            Ok(object_store::describe(&sources, &self.cuts, &context).await?)
        }
    }
);
