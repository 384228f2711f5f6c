//! What publishing and reading have in common.

use bytes::Bytes;
use semel_broker_messaging::DirectCall;
use semel_broker_ops::CLIENT_THREADS;
use semel_budget::Share;
use semel_transport::http::Client;
use tokio_util::sync::CancellationToken;

use crate::{login::Login, parameters::Parameters, problem::Problem};

/// JSON of up to this size is parsed or written on a network thread.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// An authenticated request about a topic.
pub(crate) struct TopicRequest {
    pub(crate) topic: String,
    pub(crate) parameters: Parameters,
    pub(crate) call: DirectCall,
    pub(crate) login: Login,
    pub(crate) response_memory: Share,
    pub(crate) stop: CancellationToken,
    pub(crate) client: Client,
}

impl TopicRequest {
    /// The `partition` parameter, which a topic with one partition does not need.
    pub(crate) async fn required_partition(&self) -> Result<i32, Problem> {
        if let Some(partition) = self.parameters.partition()? {
            return Ok(partition);
        }
        match self.call.partition_count(&self.topic).await? {
            1 => Ok(0),
            count => Err(Problem::invalid(format!(
                "the topic has {count} partitions: set the parameter partition"
            ))),
        }
    }

    /// Parses or writes about so many bytes of JSON, as the caller's request time.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let (quotas, context) = (self.call.quotas().clone(), self.call.context().clone());
        let timed = move || {
            let _timed = quotas.time(&context);
            work()
        };
        if bytes <= INLINE_BYTES_MAX {
            return Ok(timed());
        }
        CLIENT_THREADS
            .offload(self.call.context().into(), timed)
            .await
            .map_err(|failure| failure.to_grpc().into())
    }

    /// Counts a part of the response until it is sent.
    pub(crate) fn charged(&self, bytes: Vec<u8>) -> Bytes {
        self.client.charged(bytes, &self.response_memory)
    }
}
