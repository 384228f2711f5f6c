//! The channel to a node, which puts the client's id and login on every call.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
};

use tonic::{
    body::Body,
    codegen::{
        BoxFuture, Service, StdError,
        http::{HeaderName, Request, Response, request::Parts},
    },
    transport,
};

use crate::{Cluster, error::LoginFailed, login::Session, replay::Recording};

const CLIENT_ID: HeaderName = HeaderName::from_static("client-id");

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Channel {
    pub(crate) cluster: Cluster,
    pub(crate) address: Arc<str>,
    pub(crate) transport: transport::Channel,
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Response<Body>, StdError>;

    /// Each call waits for the transport itself, once it has its login.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(client_id) = self.cluster.client_id() {
            request.headers_mut().insert(CLIENT_ID, client_id.clone());
        }
        let mut channel = self.clone();
        match self.cluster.session().cloned() {
            None => Box::pin(async move { channel.send(request).await }),
            Some(session) => Box::pin(async move { channel.send_logged_in(&session, request).await }),
        }
    }
}

impl Channel {
    /// A call whose login is refused is sent once more, with a new login. The node has done nothing for it, so that is always safe.
    async fn send_logged_in(
        &mut self,
        session: &Arc<Session>,
        request: Request<Body>,
    ) -> Result<Response<Body>, StdError> {
        let (head, body) = request.into_parts();
        if !session.is_renewable() {
            return self.attempt(session, head, body).await;
        }
        let (recording, body) = Recording::start(body);
        let response = self.attempt(session, head.clone(), body).await?;
        match is_unauthenticated(&response).then(|| recording.replay()).flatten() {
            Some(body) => self.attempt(session, head, body).await,
            None => Ok(response),
        }
    }

    async fn attempt(
        &mut self,
        session: &Arc<Session>,
        mut head: Parts,
        body: Body,
    ) -> Result<Response<Body>, StdError> {
        let header = session.header(&self.cluster, &self.address).await.map_err(LoginFailed)?;
        head.headers.insert(header.name.clone(), header.value.clone());
        let response = self.send(Request::from_parts(head, body)).await?;
        if is_unauthenticated(&response) {
            session.discard(&header);
        }
        Ok(response)
    }

    async fn send(&mut self, request: Request<Body>) -> Result<Response<Body>, StdError> {
        poll_fn(|cx| self.transport.poll_ready(cx)).await?;
        Ok(self.transport.call(request).await?)
    }
}

/// A call that is refused before it begins has its status among the headers.
fn is_unauthenticated(response: &Response<Body>) -> bool {
    let status = response.headers().get("grpc-status");
    status.is_some_and(|status| tonic::Code::from_bytes(status.as_bytes()) == tonic::Code::Unauthenticated)
}
