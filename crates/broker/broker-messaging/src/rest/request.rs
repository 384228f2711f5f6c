//! What all operations have in common.

use std::time::Duration;

use bytes::Bytes;
use semel_broker_ops::CLIENT_THREADS;
use semel_node::transport::http::Client;
use semel_runtime::budget::Share;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::{
    DirectCall,
    jobs::Jobs,
    rest::{login::Login, parameters::Parameters, problem::Problem},
};

/// JSON of up to this size is parsed or written on a network thread.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// An authenticated request to the API.
pub(crate) struct ApiRequest {
    /// The topic or queue in the path.
    pub(crate) name: String,
    pub(crate) parameters: Parameters,
    pub(crate) call: DirectCall,
    pub(crate) login: Login,
    pub(crate) response_memory: Share,
    pub(crate) large_page_memory: Share,
    pub(crate) stop: CancellationToken,
    pub(crate) client: Client,
}

impl ApiRequest {
    /// The `partition` parameter, which a topic with one partition does not need.
    pub(crate) async fn required_partition(&self) -> Result<i32, Problem> {
        if let Some(partition) = self.parameters.partition()? {
            return Ok(partition);
        }
        match self.call.partition_count(&self.name).await? {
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

    /// A client that reads no responses must not be given more of them.
    pub(crate) async fn await_response_memory(&self, time_limit: Duration) -> Result<(), Problem> {
        timeout(time_limit, self.response_memory.acquire(1))
            .await
            .map(drop)
            .map_err(|_| Problem::out_of_memory())
    }

    /// A page with a large record is counted apart, so that a client that reads it slowly delays only such pages.
    pub(crate) fn page_memory(&self, bytes: usize) -> &Share {
        if is_large(bytes) { &self.large_page_memory } else { &self.response_memory }
    }

    /// The calls of JobService, whose responses count as pages.
    pub(crate) fn jobs(&self) -> Jobs {
        let shares = [self.response_memory.clone(), self.large_page_memory.clone()];
        self.call.jobs(Box::new(move |bytes| Some(shares[usize::from(is_large(bytes))].clone())))
    }

    /// [`charged`](Self::charged), for records whose memory was waited for.
    pub(crate) fn charged_page(&self, bytes: Vec<u8>) -> Bytes {
        let memory = self.page_memory(bytes.len());
        self.client.charged(bytes, memory)
    }

    /// Counts a part of the response until it is sent.
    pub(crate) fn charged(&self, bytes: Vec<u8>) -> Bytes {
        self.client.charged(bytes, &self.response_memory)
    }
}

const fn is_large(page_bytes: usize) -> bool {
    page_bytes > super::cursor::PAGE_BYTES
}
