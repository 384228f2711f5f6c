//! The context of a client's request, on its way from the broker that took it to the node that decides it.

use prost::Message as _;
use semel_proto::internal::v1::RequestContext;
use tonic::{
    Request,
    codegen::http::HeaderMap,
    metadata::{MetadataMap, MetadataValue},
};

const HEADER: &str = "semel-request-context-bin";
/// Of each text. A Kafka client id may have 32 KiB, and all headers of a call only 16.
const TEXT_BYTES_MAX: usize = 1024;

/// A call that is made in a client's name.
pub fn request<T>(message: T, context: &RequestContext) -> Request<T> {
    let cut = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
    let RequestContext { principal, client_host, listener, client_id } = context;
    let context = RequestContext {
        principal: cut(principal),
        client_host: cut(client_host),
        listener: cut(listener),
        client_id: cut(client_id),
    };
    let mut request = Request::new(message);
    request.metadata_mut().insert_bin(HEADER, MetadataValue::from_bytes(&context.encode_to_vec()));
    request
}

/// In whose name a call is made. Only the services between nodes believe that: anybody can set a header.
pub(super) fn context(method: &str, headers: &HeaderMap) -> Option<RequestContext> {
    if !method.starts_with("semel.internal.") || !headers.contains_key(HEADER) {
        return None;
    }
    decode(&MetadataMap::from_headers(headers.clone()))
}

/// The same, for a service that takes only nodes.
#[must_use]
pub fn decode(headers: &MetadataMap) -> Option<RequestContext> {
    RequestContext::decode(headers.get_bin(HEADER)?.to_bytes().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_arrives_bounded_and_only_at_internal_services() {
        let sent =
            RequestContext {
                principal: "alice".into(), client_id: "€".repeat(10_000), ..Default::default()
            };
        let headers = request((), &sent).into_parts().0.into_headers();
        let arrived = context("semel.internal.v1.ControllerService/CreateTopics", &headers);
        assert_eq!(arrived, Some(RequestContext { client_id: "€".repeat(341), ..sent }));
        assert_eq!(context("semel.v1.AdminService/CreateTopics", &headers), None);
    }
}
