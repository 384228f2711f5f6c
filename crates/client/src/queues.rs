//! Work queues: the administrative calls of `semel.jobs.v1`.

use std::time::Duration;

use futures::future::BoxFuture;
use semel_proto::{
    jobs_v1::{self as pb, job_service_client::JobServiceClient},
    v1::ErrorCode,
};
use tonic::{Request, Response, Status};

use crate::{Admin, Error, channel::Channel, error::Safety};

/// Errors of all: `UNKNOWN_TOPIC_OR_PARTITION` for a missing queue.
#[doc(hidden)]
impl Admin {
    /// Creates a queue, or changes its policy.
    pub fn put_queue(
        &self,
        request: pb::PutQueueRequest,
    ) -> BoxFuture<'_, Result<pb::PutQueueResponse, Error>> {
        let verb = if request.mode() == pb::put_queue_request::Mode::Alter { "change" } else { "create" };
        let doing = format!("{verb} queue {}", request.queue);
        self.call_jobs(doing, Safety::Repeatable, request, |mut client, request| async move {
            client.put_queue(request).await
        })
    }

    /// The policies and job counts of queues.
    pub fn describe_queues(
        &self,
        request: pb::DescribeQueuesRequest,
    ) -> BoxFuture<'_, Result<pb::DescribeQueuesResponse, Error>> {
        let doing = match &request.queues[..] {
            [queue] => format!("describe queue {queue}"),
            _ => "describe the queues".to_owned(),
        };
        self.call_jobs(doing, Safety::Read, request, |mut client, request| async move {
            client.describe_queues(request).await
        })
    }

    /// Deletes a queue with its unfinished jobs.
    pub fn delete_queue(
        &self,
        request: pb::DeleteQueueRequest,
    ) -> BoxFuture<'_, Result<pb::DeleteQueueResponse, Error>> {
        let doing = format!("delete queue {}", request.queue);
        self.call_jobs(doing, Safety::Once, request, |mut client, request| async move {
            client.delete_queue(request).await
        })
    }

    /// One page of a queue's unfinished jobs.
    pub fn list_jobs(
        &self,
        request: pb::ListJobsRequest,
    ) -> BoxFuture<'_, Result<pb::ListJobsResponse, Error>> {
        let doing = format!("list the jobs of queue {}", request.queue);
        self.call_jobs(doing, Safety::Read, request, |mut client, request| async move {
            client.list_jobs(request).await
        })
    }

    /// Makes dead jobs ready again. It is not repeated after a lost response, because a job may have died again.
    pub fn redrive_jobs(
        &self,
        request: pb::RedriveRequest,
    ) -> BoxFuture<'_, Result<pb::RedriveResponse, Error>> {
        let doing = format!("redrive jobs of queue {}", request.queue);
        self.call_jobs(doing, Safety::Once, request, |mut client, request| async move {
            client.redrive(request).await
        })
    }

    /// Removes dead jobs. It is not repeated after a lost response, because more jobs may have died.
    pub fn discard_jobs(
        &self,
        request: pb::DiscardRequest,
    ) -> BoxFuture<'_, Result<pb::DiscardResponse, Error>> {
        let doing = format!("discard jobs of queue {}", request.queue);
        self.call_jobs(doing, Safety::Once, request, |mut client, request| async move {
            client.discard(request).await
        })
    }

    fn call_jobs<M, T, Call>(
        &self,
        doing: String,
        safety: Safety,
        message: M,
        call: fn(JobServiceClient<Channel>, Request<M>) -> Call,
    ) -> BoxFuture<'_, Result<T, Error>>
    where
        M: Clone + Send + Sync + 'static,
        T: Send + 'static,
        Call: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        Box::pin(async move {
            let (cluster, message) = (&self.cluster, &message);
            let timeout = cluster.config().request_timeout.min(cluster.config().operation_timeout);
            let attempt = || async move {
                let address = cluster.any();
                let response =
                    call(client(cluster.channel(&address)?), with_deadline(message.clone(), timeout));
                match cluster.settle(&address, response).await {
                    // It is not retried, because the broker has already waited for its metadata to catch up.
                    Err(failed) if failed.code() == ErrorCode::UnknownTopicOrPartition => Ok(Err(failed)),
                    result => result.map(Ok),
                }
            };
            cluster
                .retry(&doing, safety, attempt)
                .await?
                .map_err(|failed| failed.into_error(&doing, 1, false))
        })
    }
}

/// A job is never split, so no limit on a message could be met by asking for less.
pub(crate) fn client(channel: Channel) -> JobServiceClient<Channel> {
    JobServiceClient::new(channel).max_decoding_message_size(usize::MAX)
}

/// A broker waits for a queue's owner until the call's deadline, so it must know the deadline.
pub(crate) fn with_deadline<M>(message: M, timeout: Duration) -> Request<M> {
    let mut request = Request::new(message);
    request.set_timeout(timeout.min(Duration::from_secs(24 * 3600)));
    request
}
