//! Whose request is being served. It is set where requests enter, so that no handler can forget to pass it on to the budgets.

use std::task::{Context, Poll};

use semel_node::identity::caller::Caller;
use semel_runtime::budget::Principal;
use tokio::task::futures::TaskLocalFuture;
use tonic::{
    codegen::{Service, http},
    server::NamedService,
};

tokio::task_local! {
    static PRINCIPAL: Principal;
}

/// A node outside of any request: markers and metrics are the cluster's own work.
#[must_use]
pub fn current() -> Principal {
    PRINCIPAL.try_with(Principal::clone).unwrap_or(Principal::Node)
}

/// Does `work` at the expense of `principal`.
pub fn scope<F: Future>(principal: Principal, work: F) -> TaskLocalFuture<Principal, F> {
    PRINCIPAL.scope(principal, work)
}

/// A gRPC service whose calls are served at their callers' expense.
#[derive(Clone, Debug)]
pub struct ChargedToCaller<S>(pub S);

impl<S: NamedService> NamedService for ChargedToCaller<S> {
    const NAME: &'static str = S::NAME;
}

impl<B, S: Service<http::Request<B>>> Service<http::Request<B>> for ChargedToCaller<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = TaskLocalFuture<Principal, S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let caller = request.extensions().get::<Caller>().cloned();
        let caller = caller.unwrap_or_else(|| Caller::User(semel_model::ANONYMOUS.into()));
        scope(caller.into(), self.0.call(request))
    }
}
