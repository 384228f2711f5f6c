//! A broker's producer ids, for InitProducerId without a transactional id.

use std::time::Duration;

use semel_broker_replicas::{Failure, membership::Membership};
use semel_kafka_wire::ErrorCode;
use semel_model::causes::one_line;
use semel_node::controller_client::{ProducerIdError, ProducerIds};
use semel_proto::internal::v1::AllocateProducerIdsRequest;

const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn of_broker(membership: &Membership) -> ProducerIds {
    let (broker_id, registration) = (membership.id.get(), membership.registration.clone());
    ProducerIds::new(membership.controller.clone(), TIMEOUT, move || AllocateProducerIdsRequest {
        broker_id,
        broker_epoch: registration.epoch().get(),
        coordinator_id: None,
    })
}

/// As Kafka's brokers answer InitProducerId while they have no block: a code that every client retries on, where the
/// controller's own (a stale broker epoch, a time-out) would end a producer.
pub(crate) fn failure(error: ProducerIdError) -> Failure {
    Failure::new(ErrorCode::CoordinatorLoadInProgress, one_line(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn without_a_controller_clients_are_told_to_come_back_in_time() {
        // Nothing listens on port 1.
        let controller = semel_node::controller_client::ControllerClient::new(vec!["127.0.0.1:1".to_owned()]);
        let ids = ProducerIds::new(controller, Duration::from_millis(100), Default::default);
        let both = async { tokio::join!(ids.next(), ids.next()) };
        let (one, other) = tokio::time::timeout(Duration::from_secs(60), both).await.unwrap();
        for error in [one.unwrap_err(), other.unwrap_err()] {
            assert_eq!(failure(error).code, ErrorCode::CoordinatorLoadInProgress);
        }
    }
}
