//! Who a call comes from.

use std::sync::{Arc, LazyLock};

use semel_broker_ops::{Origin, RequestContext};
use semel_node::{identity::caller::Caller, transport::grpc::Delegation};
use tonic::{Request, body::Body, codegen::http, metadata::MetadataMap};

/// The header in which a caller may name itself, as a Kafka client does by `client.id`.
pub const CLIENT_ID: &str = "client-id";

/// The context of a call.
pub fn context<T>(request: &Request<T>) -> RequestContext {
    static LISTENER: LazyLock<Arc<str>> = LazyLock::new(|| "GRPC".into());
    let header = |name| {
        request.metadata().get(name).and_then(|value| value.to_str().ok()).map(Arc::from).unwrap_or_default()
    };
    let (principal, is_node) = match Caller::of(request) {
        Caller::Node => (Arc::default(), true),
        Caller::User(user) => (user, false),
    };
    RequestContext {
        principal,
        is_node,
        granted_transactional_id: Delegation::transactional_id_of(request),
        host: request.remote_addr(),
        listener: LISTENER.clone(),
        client_id: header(CLIENT_ID),
        origin: Origin::Grpc { user_agent: header("user-agent") },
    }
}

/// The same before its message is read.
pub fn of_head(request: &mut http::Request<Body>) -> RequestContext {
    let metadata = MetadataMap::from_headers(std::mem::take(request.headers_mut()));
    let call = Request::from_parts(metadata, std::mem::take(request.extensions_mut()), ());
    let (context, (metadata, extensions, ())) = (context(&call), call.into_parts());
    *request.headers_mut() = metadata.into_headers();
    *request.extensions_mut() = extensions;
    context
}

/// A call's context and its message.
pub(crate) fn split<T>(request: Request<T>) -> (RequestContext, T) {
    (context(&request), request.into_inner())
}
