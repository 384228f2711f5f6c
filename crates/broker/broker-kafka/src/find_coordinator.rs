//! FindCoordinator: which broker a client asks about a group or a transactional id. Any could answer; see
//! [`broker_of`].

use semel_broker_ops::{Cluster, Coordinators, Failure};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::find_coordinator::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse},
};
use semel_metadata::{ClusterImage, CoordinatorKind, acl::Operation};

use crate::{
    call::Call,
    coordinated::{broker_of, resource_of},
    errors::invalid,
};

/// From here on a request names several keys.
const SEVERAL_KEYS_FROM: i16 = 4;

pub(crate) async fn find_coordinator(
    coordinators: &Coordinators,
    cluster: &Cluster,
    call: &Call,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let kind = match request.key_type {
        0 => Ok(CoordinatorKind::Group),
        1 => Ok(CoordinatorKind::Transaction),
        2 => Err(invalid("a share group's progress is kept by its group coordinator")),
        other => Err(invalid(format!("coordinator type {other} is neither 0 (group) nor 1 (transaction)"))),
    };
    let keys = if call.version >= SEVERAL_KEYS_FROM { request.coordinator_keys } else { vec![request.key] };
    let check = |key: &KString| {
        let kind = kind.clone()?;
        Ok(call.rights.require(Operation::Describe, resource_of(kind, key)).map(|()| kind)?)
    };
    let checked: Vec<Result<_, Failure>> = keys.iter().map(check).collect();
    // The first who asks creates the coordinators' topic.
    let ready = match checked.iter().flatten().next() {
        Some(kind) => coordinators.partitions_of(*kind).await.map(drop),
        None => Ok(()),
    };
    let image = cluster.image(&call.context);
    let mut answers =
        keys.iter().zip(checked).map(|(key, checked)| match checked.and_then(|_| ready.clone()) {
            Ok(()) => found(&image, key, &call.context.listener),
            Err(failure) => refused(key, &failure),
        });
    if call.version >= SEVERAL_KEYS_FROM {
        let coordinators = answers.collect();
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let Coordinator { node_id, host, port, error_code, error_message, .. } =
        answers.next().unwrap_or_default();
    FindCoordinatorResponse { error_code, error_message, node_id, host, port, ..Default::default() }
}

fn found(image: &ClusterImage, key: &KString, listener: &str) -> Coordinator {
    match broker_of(image, key, listener)
        .and_then(|broker| Some((broker, image.kafka_address(broker, listener)?)))
    {
        Some((broker, (host, port))) => Coordinator {
            key: key.clone(),
            node_id: broker.id.get(),
            host: KString::from(host),
            port: i32::from(port),
            ..Default::default()
        },
        None => refused(key, &Failure::new(ErrorCode::CoordinatorNotAvailable, "no broker is alive")),
    }
}

fn refused(key: &KString, failure: &Failure) -> Coordinator {
    Coordinator {
        key: key.clone(),
        node_id: -1,
        port: -1,
        error_code: failure.code,
        error_message: Some(KString::from(&*failure.message)),
        ..Default::default()
    }
}
