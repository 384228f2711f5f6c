//! gRPC reflection, built at its first call: the index of all descriptors takes memory, and most nodes are never asked.

use std::{
    convert::Infallible,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
};

use futures::future::{self, Either, Ready};
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{Request, Response},
    },
    server::NamedService,
    service::RoutesBuilder,
};
use tonic_reflection::server::{Builder, Error};

/// Both versions; tools of before 2023 know only the older.
pub(super) fn add_to(routes: &mut RoutesBuilder, message_bytes_max: usize) {
    routes.add_service(OnDemand::new(move || {
        Ok(descriptors().build_v1()?.max_decoding_message_size(message_bytes_max))
    }));
    routes.add_service(OnDemand::new(move || {
        Ok(descriptors().build_v1alpha()?.max_decoding_message_size(message_bytes_max))
    }));
}

fn descriptors() -> Builder<'static> {
    Builder::configure()
        .register_encoded_file_descriptor_set(semel_proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

type Build<S> = Box<dyn FnOnce() -> Result<S, Error> + Send>;

/// A generated service, which is always ready.
#[derive(Clone)]
struct OnDemand<S>(Arc<LazyLock<Result<S, Error>, Build<S>>>);

impl<S> OnDemand<S> {
    fn new(build: impl FnOnce() -> Result<S, Error> + Send + 'static) -> Self {
        Self(Arc::new(LazyLock::new(Box::new(build))))
    }
}

impl<S: NamedService> NamedService for OnDemand<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for OnDemand<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match &**self.0 {
            Ok(service) => Either::Left(service.clone().call(request)),
            Err(error) => Either::Right(future::ok(
                Status::internal(format!("cannot build reflection: {error}")).into_http(),
            )),
        }
    }
}
