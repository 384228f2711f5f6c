//! JobService over gRPC. Like Publish, a request is measured before it is decoded.

use bytes::Bytes;
use futures::FutureExt as _;
use prost::Message;
use semel_broker_ops::health::{BY_PROBE, FORWARDED};
use semel_node::transport::grpc::ResponseShare;
use tonic::{Request, Response, Status, body::Body, codegen::http, server::Grpc};

use super::{Handler, MessagingApi, Responding};
use crate::{
    call::Call,
    codec::{Measured, Undecoded},
    error::Failed,
    jobs::{Answer, Jobs},
};

pub(super) fn route(api: &MessagingApi, request: http::Request<Body>) -> Responding {
    match request.uri().path().strip_prefix("/semel.jobs.v1.JobService/").unwrap_or_default() {
        "Receive" => serve(api, request, Jobs::receive),
        "Settle" => serve(api, request, Jobs::settle),
        "PutQueue" => serve(api, request, Jobs::put_queue),
        "DescribeQueues" => serve(api, request, Jobs::describe_queues),
        "DeleteQueue" => serve(api, request, Jobs::delete_queue),
        "ListJobs" => serve(api, request, Jobs::list_jobs),
        "Redrive" => serve(api, request, Jobs::redrive),
        "Discard" => serve(api, request, Jobs::discard),
        _ => std::future::ready(Ok(Status::unimplemented("").into_http())).boxed(),
    }
}

fn serve<Q: Measured + 'static, R: Message + 'static>(
    api: &MessagingApi,
    request: http::Request<Body>,
    method: fn(&Jobs, Q) -> Answer<'_, R>,
) -> Responding {
    let forwarded = request.headers().get(FORWARDED);
    let (is_forwarded, is_probe) = (forwarded.is_some(), forwarded.is_some_and(|by| by == BY_PROBE));
    let memory = request.extensions().get::<ResponseShare>().cloned();
    // As for a stream, small requests do not wait behind the user's large ones.
    let (request, handler) = Handler::new(api, request, true);
    let call = move |message: Request<Bytes>| {
        let Handler { api, context, deadline, admitted } = handler.clone();
        let memory = memory.clone();
        let share_for = move |bytes| {
            memory.as_ref().map(|memory| memory.apart(bytes).unwrap_or_else(|| memory.0.clone()))
        };
        async move {
            let (request, _memory) = admitted.decode(message.into_inner()).await?;
            let call = Call::new(api.gate.get()?, context);
            let mut jobs = Jobs::new(api.gate, api.owners, call, Box::new(share_for));
            (jobs.deadline, jobs.is_forwarded, jobs.is_probe) = (deadline, is_forwarded, is_probe);
            let failed = |error| Status::from(Failed { error, is_repeatable: true, is_late: false });
            method(&jobs, request).await.map(Response::new).map_err(failed)
        }
        .boxed()
    };
    let mut grpc = Grpc::new(Undecoded::default()).max_decoding_message_size(api.message_bytes_max());
    async move { Ok(grpc.unary(tower::service_fn(call), request).await) }.boxed()
}
