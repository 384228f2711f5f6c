//! The features that a fake cluster never uses: it has no queues, mirrors, tiers, recoveries, drained brokers or ACLs.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use semel_proto::v1::{self, ErrorCode};
use tonic::{
    Request, Response, Status,
    body::Body,
    codegen::{Service, http},
    server::{Grpc, NamedService, UnaryService},
    service::Routes,
};

const SERVICES: [&str; 7] = [
    "semel.jobs.v1.JobService",
    "semel.mirror.v1.MirrorService",
    "semel.reassign.v1.AutoReassignService",
    "semel.recovery.v1.RecoveryService",
    "semel.storage.v1.StorageService",
    "semel.v1.AclService",
    "semel.v1.GroupInspectionService",
];

pub(super) fn routes() -> Routes {
    let routes =
        Routes::new(Unused::<0>).add_service(Unused::<1>).add_service(Unused::<2>).add_service(Unused::<3>);
    routes.add_service(Unused::<4>).add_service(Unused::<5>).add_service(Unused::<6>)
}

#[derive(Clone)]
struct Unused<const SERVICE: usize>;

impl<const SERVICE: usize> NamedService for Unused<SERVICE> {
    const NAME: &'static str = SERVICES[SERVICE];
}

impl<const SERVICE: usize> Service<http::Request<Body>> for Unused<SERVICE> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = request.uri().path().rsplit('/').next().unwrap_or_default();
        let reply = if Self::NAME.ends_with("AclService") {
            Err(v1::Error::new(ErrorCode::SecurityDisabled, "a fake cluster has no ACLs").into_status())
        } else if ["Describe", "List", "Inspect", "AlterAutoReassign"]
            .iter()
            .any(|verb| method.starts_with(verb))
        {
            Ok(())
        } else {
            Err(Status::unimplemented("a fake cluster does not have this feature"))
        };
        Box::pin(async {
            Ok(Grpc::new(tonic_prost::ProstCodec::<(), ()>::default()).unary(Reply(reply), request).await)
        })
    }
}

/// An empty message, which is an empty list in every response.
struct Reply(Result<(), Status>);

impl UnaryService<()> for Reply {
    type Response = ();
    type Future = Ready<Result<Response<()>, Status>>;

    fn call(&mut self, _: Request<()>) -> Self::Future {
        ready(self.0.clone().map(Response::new))
    }
}
