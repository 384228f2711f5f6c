//! The checks of a Process stream's requests.

use std::time::Duration;

use semel_messaging::queue::{Config, DELAY_MAX, WAIT_MAX};
use semel_metadata::acl::{Operation, Resource};
use semel_proto::{
    queue_v1::{ProcessRequest, QueueSubscription},
    v1::{self, Error},
};

use crate::{
    call::Call,
    error::invalid,
    placement::unknown_topic,
    subscribe::subscription::{IN_FLIGHT_RANGE, Subscription, bounded},
};

const IN_FLIGHT: i32 = 100;
const UNCOMMITTED: i32 = 1000;
const ATTEMPTS: i32 = 5;
/// For the commits after the last delivery of a revoked partition.
const REVOCATION_MARGIN: Duration = Duration::from_secs(60);

pub(super) async fn check_subscription(
    call: &Call,
    request: QueueSubscription,
) -> Result<(Subscription, Config), Error> {
    let QueueSubscription { group_id, topics, start, ack_timeout_ms, dead_letter_topic, .. } = request;
    let max_in_flight = bounded("max_in_flight", request.max_in_flight, IN_FLIGHT, &IN_FLIGHT_RANGE)? as i32;
    let max_uncommitted = bounded(
        "max_uncommitted",
        request.max_uncommitted,
        UNCOMMITTED.max(max_in_flight),
        &IN_FLIGHT_RANGE,
    )?;
    let max_attempts = match (dead_letter_topic.as_str(), request.max_attempts) {
        ("", 0) => None,
        ("", _) => return Err(invalid("max_attempts requires a dead_letter_topic")),
        _ if topics.contains(&dead_letter_topic) => {
            return Err(invalid("dead_letter_topic must not be a subscribed topic"));
        }
        (_, attempts) => Some(bounded("max_attempts", attempts, ATTEMPTS, &(1..=1000))?),
    };
    let mut subscription =
        Subscription::new(call, v1::Subscription { group_id, topics, start, max_in_flight, ack_timeout_ms })
            .await?;
    if max_attempts.is_some() {
        check_dead_letter_topic(call, &dead_letter_topic).await?;
    }
    let Subscription { max_in_flight, ack_timeout, .. } = subscription;
    let config =
        Config { max_in_flight, max_uncommitted: max_uncommitted as usize, ack_timeout, max_attempts };
    subscription.rebalance_timeout = config.revocation_timeout() + REVOCATION_MARGIN;
    Ok((subscription, config))
}

/// Now, rather than when the first record fails.
async fn check_dead_letter_topic(call: &Call, name: &str) -> Result<(), Error> {
    call.rights().require(Operation::Write, Resource::topic(name))?;
    let image = call.image_with(|image| image.topic_by_name(name).is_some()).await;
    let topic = image.topic_by_name(name).ok_or_else(|| unknown_topic(name))?;
    if topic.name.is_internal() {
        Err(invalid("dead_letter_topic must not be an internal topic"))
    } else {
        Ok(())
    }
}

/// Checks a later request as a whole, before any of it takes effect.
pub(super) fn check_answers(request: &ProcessRequest, has_dead_letter_topic: bool) -> Result<(), Error> {
    let ProcessRequest { subscription, acks, nacks, extensions } = request;
    if subscription.is_some() {
        return Err(invalid("only the first request may have a subscription"));
    }
    if acks.iter().any(|one| one.id == 0)
        || nacks.iter().any(|one| one.id == 0)
        || extensions.iter().any(|one| one.id == 0)
    {
        return Err(invalid("every ack, nack and extension needs the id of its delivery"));
    }
    for nack in nacks {
        check_wait("delay_ms", nack.delay_ms(), DELAY_MAX)?;
        if nack.dead_letter && !has_dead_letter_topic {
            return Err(invalid("dead_letter requires a dead_letter_topic in the subscription"));
        }
        if nack.dead_letter && nack.delay_ms() > 0 {
            return Err(invalid("a nack cannot have both dead_letter and delay_ms"));
        }
    }
    extensions.iter().try_for_each(|extension| check_wait("timeout_ms", extension.timeout_ms, WAIT_MAX))
}

fn check_wait(field: &str, millis: i32, max: Duration) -> Result<(), Error> {
    bounded(field, millis, 0, &(0..=max.as_millis() as i32)).map(drop)
}
