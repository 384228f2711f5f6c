//! Changes of mirrors. Forwarded to the controller.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage, Topic,
    acl::{CLUSTER, Operation},
    mirror::ChangeMirror,
};
use semel_model::{Millis, TopicId, TopicName};
use semel_node::controller_client::Repeat;
use semel_proto::internal::v1::{ChangeMirrorRequest, ChangeMirrorResponse};

use super::Admin;
use crate::context::RequestContext;

const WITHIN: Duration = Duration::from_secs(15);

/// Takes a mirror's name, and the copies to be deleted. Errors: why they must stay.
pub(super) type BeforeDeletion =
    Box<dyn Fn(Arc<str>, Vec<TopicName>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

impl Admin {
    /// Sets what precedes the deletion of read-only copies. Only the first call counts.
    pub fn before_deleting_copies(&self, prepare: BeforeDeletion) {
        self.before_deleting_copies.get_or_init(|| prepare);
    }

    /// The read-only copies among `topics` that cannot be deleted now, each with the reason.
    pub(super) async fn undeletable_copies(
        &self,
        context: &RequestContext,
        image: &ClusterImage,
        topics: Vec<&Topic>,
    ) -> BTreeMap<TopicId, Failure> {
        let (mut by_mirror, mut refused) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        let Some(prepare) = self.before_deleting_copies.get() else { return refused };
        for topic in topics.into_iter().filter(|topic| image.read_only_phase(topic.id).is_some()) {
            if let Some(mirror) = image.mirrored(topic.id).and_then(|copy| copy.mirror.clone()) {
                by_mirror.entry(mirror).or_default().push(topic);
            }
        }
        for (mirror, topics) in by_mirror {
            let Err(mut why) = prepare(mirror, topics.iter().map(|topic| topic.name.clone()).collect()).await
            else {
                continue;
            };
            // The reason names other teams' groups.
            if !self.access.of(context).permits(Operation::Describe, CLUSTER) {
                why =
                    "groups would read records of this mirrored topic again: ask an operator of the cluster"
                        .to_owned();
            }
            refused.extend(
                topics.iter().map(|topic| (topic.id, Failure::new(ErrorCode::PolicyViolation, why.clone()))),
            );
        }
        refused
    }

    /// A mirror creates ACLs, so it takes the same right. Errors: CLUSTER_AUTHORIZATION_FAILED.
    pub fn check_may_alter_mirrors(&self, context: &RequestContext) -> Result<(), Failure> {
        Ok(self.access.of(context).require_always(Operation::Alter, CLUSTER)?)
    }

    /// For how long a topic that is deleted now can be restored. Errors: TOPIC_DELETION_DISABLED.
    pub fn restore_window(&self) -> Result<Millis, Failure> {
        self.check_may_delete().map(|()| Millis(self.restore_window_ms()))
    }

    /// Errors: CLUSTER_AUTHORIZATION_FAILED; INVALID_UPDATE_VERSION if it rests on outdated facts; INVALID_REQUEST.
    pub async fn change_mirror(
        &self,
        context: &RequestContext,
        change: ChangeMirror,
    ) -> Result<ChangeMirrorResponse, Failure> {
        self.check_may_alter_mirrors(context)?;
        let request = ChangeMirrorRequest::from(change);
        let response = self
            .forward(context, WITHIN, Repeat::OnlyIfNotSent, &request, |mut client, request| async move {
                client.change_mirror(request).await
            })
            .await?;
        self.applied(response.metadata_index).await;
        Ok(response)
    }
}
