//! The registry's copy of the metadata, and its connections to other nodes.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use semel_coordinators::runtime::Nodes;
use semel_metadata::ClusterImage;
use semel_model::MetadataIndex;
use semel_node::controller_client::{ControllerClient, MetadataWatcher, Repeat};
use semel_proto::{
    internal::v1::{CreateTopicsRequest, CreateTopicsResponse},
    v1::{Error, ErrorCode, NewTopic},
};
use tokio::{sync::watch, time::timeout};

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Cluster {
    controllers: ControllerClient,
    pub(crate) nodes: Nodes,
    image: watch::Sender<ClusterImage>,
    has_caught_up: AtomicBool,
}

impl Cluster {
    pub(crate) fn new(controllers: Vec<String>) -> Self {
        Self {
            controllers: ControllerClient::new(controllers),
            nodes: Nodes::new(),
            image: watch::Sender::new(ClusterImage::new()),
            has_caught_up: AtomicBool::new(false),
        }
    }

    /// Follows the metadata until it is dropped.
    pub(crate) async fn follow(&self) {
        let mut watcher = MetadataWatcher::new(self.controllers.clone());
        loop {
            let image = watcher.next().await;
            self.nodes.retain(&image);
            self.image.send_replace(image);
        }
    }

    pub(crate) fn image(&self) -> ClusterImage {
        self.image.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<ClusterImage> {
        self.image.subscribe()
    }

    /// Until this is true, the image may have passwords and ACLs from long ago.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Ordering::Acquire)
    }

    /// An image with everything that was committed before this call, so that a deposed leader is never asked for the log's end.
    pub(crate) async fn current_image(&self) -> Result<ClusterImage, Error> {
        // A registry has no heartbeats to carry a read index. This call writes nothing and returns one.
        let response =
            self.create_topics(CreateTopicsRequest { topics: Vec::new(), validate_only: true }).await?;
        let index = MetadataIndex(response.metadata_index);
        self.controllers.committed(index);
        let mut images = self.subscribe();
        let Ok(Ok(image)) =
            timeout(CONTROLLER_TIMEOUT, images.wait_for(|image| image.index() >= index)).await
        else {
            let why = self
                .controllers
                .unreadable()
                .unwrap_or_else(|| "the metadata did not arrive in time".to_owned());
            return Err(Error::new(ErrorCode::RequestTimedOut, why));
        };
        self.has_caught_up.store(true, Ordering::Release);
        Ok(image.clone())
    }

    /// Creates the topic unless it exists.
    pub(crate) async fn create_topic(&self, topic: NewTopic) -> Result<(), Error> {
        let response =
            self.create_topics(CreateTopicsRequest { topics: vec![topic], validate_only: false }).await?;
        let error = response.results.into_iter().find_map(|result| result.error);
        error.filter(|error| error.error_code() != ErrorCode::TopicAlreadyExists).map_or(Ok(()), Err)
    }

    async fn create_topics(&self, request: CreateTopicsRequest) -> Result<CreateTopicsResponse, Error> {
        let request = &request;
        self.controllers
            .call(CONTROLLER_TIMEOUT, Repeat::Safe, |mut client| async move {
                client.create_topics(request.clone()).await
            })
            .await
    }
}
