//! Topics to delete, by name or by id.

use std::collections::BTreeSet;

use semel_model::{MetadataIndex, Millis, TopicId};
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    machine::{Changes, Control, Reply},
    ops::trash,
};

/// Topics to delete: each succeeds or fails on its own, and those that succeed are deleted together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteTopics {
    /// No topic twice.
    pub topics: Vec<TopicRef>,
}

/// A topic, by either of what tells it from others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicRef {
    /// Whatever has the name now.
    Name(String),
    /// That one and no other.
    Id(TopicId),
}

/// What became of each topic, in the order asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopics {
    /// One for each topic asked for.
    pub results: Vec<DeletedTopic>,
    /// A node that has applied this no longer has the topics.
    pub index: MetadataIndex,
}

/// What became of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    /// Its name; `None` if it was asked for by an id that no topic has.
    pub name: Option<String>,
    /// Its id; [`TopicId::ZERO`] if it was asked for by a name that no topic has.
    pub id: TopicId,
    /// Why it is still there.
    pub error: Option<Error>,
}

impl Control {
    /// They can be restored for `window`.
    pub(crate) fn delete_topics(&self, ctx: &Ctx, request: &DeleteTopics, window: Millis) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        let find = |topic: &TopicRef| match topic {
            TopicRef::Name(name) => self.image.topic_by_name(name),
            TopicRef::Id(id) => self.image.topic(*id),
        };
        // A topic for which the answer has an error must still be there.
        let mut named = BTreeSet::new();
        let ids = request.topics.iter().filter_map(find).map(|topic| topic.id);
        let twice: BTreeSet<_> = ids.filter(|id| !named.insert(*id)).collect();
        let mut results = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            results.push(match (find(topic), topic) {
                (Some(found), _) if twice.contains(&found.id) => DeletedTopic {
                    name: Some(found.name.to_string()),
                    id: found.id,
                    error: Some(Error::InvalidRequest(format!(
                        "topic '{}' is in the request twice",
                        found.name
                    ))),
                },
                (Some(found), _) => {
                    trash::delete(&mut changes, found.id, ctx.now, window);
                    DeletedTopic { name: Some(found.name.to_string()), id: found.id, error: None }
                }
                (None, TopicRef::Name(name)) => DeletedTopic {
                    name: Some(name.clone()),
                    id: TopicId::ZERO,
                    error: Some(Error::UnknownTopicOrPartition(format!("there is no topic '{name}'"))),
                },
                (None, TopicRef::Id(id)) => DeletedTopic {
                    name: None,
                    id: *id,
                    error: Some(Error::UnknownTopicId(format!("there is no topic with id {id}"))),
                },
            });
        }
        self.bound_trash(&mut changes);
        let index = changes.index();
        changes.finish(false, Reply::DeletedTopics(DeletedTopics { results, index }))
    }
}
