//! What the deletion of a topic does to queues.

use semel_client::{
    Admin,
    jobs_v1::{DescribeQueuesRequest, Queue},
};
use semel_metadata::queue::PREFIX;
use semel_model::causes::one_line;

use super::NOTE_TIMEOUT;
use crate::output::many;

/// Each completes "this will …". A queue that the caller may not describe is named only if its own topic is deleted.
pub(crate) async fn of_deleting(admin: &Admin, topics: &[String]) -> Vec<String> {
    let listed =
        tokio::time::timeout(NOTE_TIMEOUT, admin.describe_queues(DescribeQueuesRequest::default())).await;
    let queues = match listed {
        Ok(Ok(response)) => Ok(response.queues),
        Ok(Err(error)) => Err(one_line(&error)),
        Err(_) => Err("the queues were not listed in time".to_owned()),
    };
    let mut losses = Vec::new();
    for topic in topics {
        match (topic.strip_prefix(PREFIX), &queues) {
            (Some(name), _) => {
                let jobs = unfinished(queues.iter().flatten().find(|queue| queue.name == name));
                losses
                    .push(format!("delete queue {name} with {jobs}, because topic {topic} holds its state"));
            }
            (None, Ok(queues)) => losses.extend(queues.iter().filter_map(|queue| unread(queue, topic))),
            (None, Err(why)) => {
                losses.push(format!("lose the unread jobs of any queue that reads topic {topic} ({why})"));
            }
        }
    }
    losses
}

/// `3 unfinished jobs`
pub(super) fn unfinished(queue: Option<&Queue>) -> String {
    queue.and_then(|queue| queue.status.as_ref()).map_or_else(
        || "all its unfinished jobs".to_owned(),
        |of| many(of.ready + of.running + of.delayed + of.waiting + of.dead, "unfinished job"),
    )
}

fn unread(queue: &Queue, topic: &str) -> Option<String> {
    queue.policy.as_ref()?.topics.iter().any(|one| one == topic).then(|| {
        let ready =
            queue.status.as_ref().map(|of| format!("; the queue has {}", many(of.ready, "ready job")));
        format!(
            "lose the jobs that queue {} has yet to read from topic {topic}{}",
            queue.name,
            ready.unwrap_or_default()
        )
    })
}
