//! A failure as it is printed: its causes, and what to type next.

use std::fmt::Write as _;

use semel_client::{Error, Refusal, v1::ErrorCode};
use semel_model::{causes, input::escaped};
use semel_registry_client::ErrorKind;

use crate::{
    certificate::ClientCertificate,
    denial,
    failure::Failure,
    global::{DEFAULT_SERVER, Global},
};

/// What failed with all its causes, and what to type next.
pub(crate) fn explain(failure: &Failure, global: &Global, topic: Option<&str>) -> String {
    let text = format!("semel: {}", causes::one_line(failure));
    // A cause may quote a name that a client chose.
    let mut text = format!("{}\n", escaped(&text));
    if let Failure::List { items, .. } = failure {
        text.extend(items.iter().map(|item| format!("  {}\n", escaped(item))));
    }
    if failure.client().is_some_and(Error::is_uncertain) {
        text.push_str("  the operation may still have succeeded: check before you retry\n");
    }
    if let Some(next) = advice(failure, global, topic).or_else(|| denial::advice(&text, global)) {
        let _ = writeln!(text, "  {}", escaped(&next));
    }
    text
}

fn advice(failure: &Failure, global: &Global, topic: Option<&str>) -> Option<String> {
    match failure {
        Failure::Other { next, .. } => return next.clone(),
        Failure::Registry(error) => return registry_advice(error).map(str::to_owned),
        Failure::Partly { cause, .. } => return advice(cause, global, topic),
        _ => {}
    }
    let server = global.server_flag();
    let topic = topic.unwrap_or("TOPIC");
    let error = failure.client()?;
    if let Some(own) = ClientCertificate::read(global.tls().as_ref()).filter(ClientCertificate::has_expired) {
        return Some(format!(
            "your client certificate {} has expired, so nodes refuse new connections: renew it",
            own.path
        ));
    }
    match error {
        Error::Unreachable { .. } => {
            return Some(
                "is the node running? start one with `semel dev`, or use --server HOST:PORT (the gRPC port, 9190 by default, not the Kafka port); a node with TLS needs --tls-dir"
                    .to_owned(),
            );
        }
        Error::Address { .. } | Error::NoServers => {
            return Some(format!("use the form --server {DEFAULT_SERVER}"));
        }
        Error::NoSuchPartition { .. } => {
            return Some(format!("see its partitions: semel topic describe {topic}{server}"));
        }
        _ => {}
    }
    if let Some(refusal) = error.refusal() {
        return refusal_advice(refusal, topic, &server);
    }
    if error.kafka().is_some_and(semel_client::is_mirror_refusal) {
        return Some(format!(
            "use the mirror's source cluster instead; for details: semel explain topic {topic}{server}"
        ));
    }
    use ErrorCode as E;
    Some(match error.code()? {
        E::UnknownTopicOrPartition | E::UnknownTopicId => {
            format!(
                "list the topics: semel topic list{server}; or create it: semel topic create {topic}{server}"
            )
        }
        E::TopicAlreadyExists => format!("for details: semel topic describe {topic}{server}"),
        E::InvalidTopicException => {
            "a topic's name has 1 to 249 of the characters a-z, A-Z, 0-9, '.', '_' and '-'".to_owned()
        }
        E::InvalidReplicationFactor | E::InvalidReplicaAssignment | E::BrokerIdNotRegistered => {
            format!("list the brokers: semel cluster brokers{server}")
        }
        E::InvalidPartitions => format!("see its partition count: semel topic describe {topic}{server}"),
        E::InvalidConfig if topic == "TOPIC" => format!("see the names and values: semel config list{server}"),
        E::InvalidConfig => format!("see the names and values: semel topic configs {topic}{server}"),
        E::OffsetOutOfRange => format!("see its offset range: semel topic offsets {topic}{server}"),
        E::MessageTooLarge | E::RecordListTooLarge => {
            format!("to allow it: semel topic alter {topic} --set max.message.bytes=BYTES{server}")
        }
        E::NotEnoughReplicas
        | E::NotEnoughReplicasAfterAppend
        | E::LeaderNotAvailable
        | E::NotLeaderOrFollower => {
            format!("see the leaders and the ISR: semel topic describe {topic}{server}")
        }
        E::KafkaStorageError if error.kafka().is_some_and(|said| said.message.contains("object store")) => {
            format!("check the object store: semel cluster health{server}")
        }
        E::KafkaStorageError => format!("see the log directories: semel cluster log-dirs{server}"),
        E::GroupIdNotFound => format!("list the groups: semel group list{server}"),
        E::NonEmptyGroup | E::UnknownMemberId => {
            "the group has members: stop its consumers first, and wait for their sessions to expire".to_owned()
        }
        E::TransactionalIdNotFound => format!("list the transactional ids: semel txn list{server}"),
        E::CoordinatorNotAvailable | E::CoordinatorLoadInProgress | E::NotCoordinator => {
            "are the coordinators running? `semel dev` includes both; otherwise start semel-transaction-coordinator and semel-group-coordinator"
                .to_owned()
        }
        E::SecurityDisabled => {
            "ACLs are off: set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer on the nodes"
                .to_owned()
        }
        E::NotController => format!("see the controllers: semel cluster quorum{server}"),
        E::NetworkException | E::RequestTimedOut | E::BrokerNotAvailable => {
            format!("see which brokers are up: semel cluster status{server}")
        }
        E::UnsupportedVersion => {
            "check that this is a Semel broker's gRPC port, which is 9190 by default".to_owned()
        }
        _ => return None,
    })
}

fn refusal_advice(refusal: Refusal, topic: &str, server: &str) -> Option<String> {
    Some(match refusal {
        Refusal::KeysOff => {
            format!(
                "to accept idempotency keys: semel topic alter {topic} --unset semel.idempotency.keys{server}; after an upgrade: semel cluster upgrade{server}"
            )
        }
        Refusal::KeyReused => {
            "use a new idempotency key for a record with a different key or value".to_owned()
        }
        Refusal::KeyPending => format!("see the open transactions: semel txn list{server}"),
        Refusal::KeysFull => "give the brokers a larger semel.idempotency.disk.bytes".to_owned(),
        Refusal::UnexpectedOffset => format!("see its offset range: semel topic offsets {topic}{server}"),
        _ => return None,
    })
}

/// What to do about a failed call to a schema registry.
const fn registry_advice(error: &semel_registry_client::Error) -> Option<&'static str> {
    Some(match (error.kind, error.code) {
        (ErrorKind::Unavailable, _) => {
            "is the registry running? `semel dev` prints its URL; select it with --registry URL"
        }
        (ErrorKind::Unauthenticated, _) => {
            "for this cluster's registry, use --user NAME --registry-forward-login; for another, --registry-user NAME --registry-password-file FILE"
        }
        (ErrorKind::NotFound, Some(40401)) => {
            "list the subjects: semel schema list; or add one: semel schema register SUBJECT FILE"
        }
        (ErrorKind::NotFound, Some(40402)) => "list the versions: semel schema versions SUBJECT",
        _ => return None,
    })
}
