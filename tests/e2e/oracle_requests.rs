//! Edge cases of record, topic, setting and transaction requests. The expected responses are those of Apache Kafka 4.4.0.

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_model::TopicId;
use semel_tests::batch::Batch;
use semel_tests::node::Dev;
use semel_tests::typed::{Client, TRANSACTIONAL, once_loaded};
use semel_tests::{clock, requests};

use crate::oracle::started;

fn batch(timestamp: i64) -> Batch {
    Batch::of(timestamp, &[(None, Some(b"value"))])
}

#[test]
fn a_truncated_batch_is_invalid_and_an_unknown_format_is_corrupt() -> Result<()> {
    let (mut node, mut client) = started()?;
    let whole = batch(clock::unix_ms()).encode();
    let patched = |at: usize, bytes: &[u8]| [&whole[..at], bytes, &whole[at + bytes.len()..]].concat();
    let mut cases = vec![
        (patched(16, &[1]), E::InvalidRecord),
        (patched(16, &[3]), E::CorruptMessage),
        (patched(16, &[0xff]), E::CorruptMessage),
        (patched(16, &[3])[..30].to_vec(), E::CorruptMessage),
        ([whole.clone(), patched(16, &[3])].concat(), E::CorruptMessage),
        (whole.repeat(2), E::InvalidRecord),
        (patched(8, &13_i32.to_be_bytes()), E::CorruptMessage),
        (patched(8, &(-1_i32).to_be_bytes()), E::CorruptMessage),
        (patched(8, &(1_i32 << 30).to_be_bytes()), E::InvalidRecord),
        // A maximum timestamp that would be repaired if the CRC matched.
        (patched(35, &1_i64.to_be_bytes()), E::CorruptMessage),
    ];
    cases.extend((0..whole.len()).map(|size| (whole[..size].to_vec(), E::InvalidRecord)));
    for (records, expected) in cases {
        let code = client.ask(9, requests::produce("t", 0, records.clone()))?.responses[0]
            .partition_responses[0]
            .error_code;
        ensure!(code == expected, "{code} for {records:?}");
    }
    let mut misdirected = requests::produce("t", 0, patched(16, &[3]));
    misdirected.topic_data[0].partition_data[0].index = 99;
    ensure!(client.ask(9, misdirected)?.responses[0].partition_responses[0].error_code == E::CorruptMessage);
    ensure!(client.latest("t", 0, 0)? == 0);
    node.stop()
}

#[test]
fn the_maximum_timestamp_is_found_when_it_is_missing_or_understated() -> Result<()> {
    let (mut node, mut client) = started()?;
    let now = clock::unix_ms();
    let understated = Batch { timestamps: (now, now - 500), ..batch(now) };
    for (batch, expected) in [(batch(-1), (0, -1)), (batch(-1), (0, -1)), (understated, (2, now))] {
        ensure!(client.produce_batch(9, None, "t", 0, &batch)?.0 == E::None);
        let listed = client.ask(7, requests::list_offsets("t", 0, -3))?;
        let found = &listed.topics[0].partitions[0];
        ensure!((found.offset, found.timestamp) == expected, "{found:?}");
    }
    node.stop()
}

#[test]
fn a_fetch_session_may_start_empty_and_ends_when_it_is_emptied() -> Result<()> {
    let (mut node, mut client) = started()?;
    let session_id = client.ask(11, m::FetchRequest { session_epoch: 0, ..Default::default() })?.session_id;
    ensure!(session_id != 0);
    let adding = m::FetchRequest { session_id, session_epoch: 1, ..requests::fetch("t", 0, 0, 0) };
    ensure!(client.ask(11, adding.clone())?.session_id == session_id);
    let forgotten_topics_data =
        vec![m::fetch::ForgottenTopic { topic: "t".into(), partitions: vec![0], ..Default::default() }];
    let last = client.ask(11, m::FetchRequest { session_epoch: 2, forgotten_topics_data, ..adding })?;
    ensure!((last.session_id, last.responses.len()) == (0, 1), "{last:?}");
    node.stop()
}

#[test]
fn topic_requests_are_validated_in_kafkas_order() -> Result<()> {
    use m::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
    let (mut node, mut client) = started()?;
    let mut validate = |name: &str, num_partitions| {
        let topics = vec![requests::new_topic(name, num_partitions, 1)];
        client.ask(7, m::CreateTopicsRequest { topics, timeout_ms: 30_000, validate_only: true })
    };
    ensure!(validate("new", 1)?.topics[0].topic_id != TopicId::ZERO);
    ensure!(validate("new", 0)?.topics[0].error_code == E::InvalidPartitions);
    ensure!(validate("t", 0)?.topics[0].error_code == E::TopicAlreadyExists);

    for (name, topic_id) in [(Some("absent".into()), TopicId::ZERO), (None, client.topic_id("t")?)] {
        let topics = vec![m::delete_topics::DeleteTopicState { name: name.clone(), topic_id }; 2];
        let results = client
            .ask(6, m::DeleteTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() })?
            .responses;
        ensure!(
            matches!(&*results, [one] if one.error_code == E::InvalidRequest && one.name == name),
            "{results:?}"
        );
    }

    let mut reassign = |topics| {
        client.ask(
            1,
            m::AlterPartitionReassignmentsRequest {
                topics,
                timeout_ms: 30_000,
                allow_replication_factor_change: false,
            },
        )
    };
    ensure!(reassign(Vec::new())?.allow_replication_factor_change);
    for (partition_index, expected) in [(0, E::InvalidReplicaAssignment), (1, E::UnknownTopicOrPartition)] {
        let partitions = vec![ReassignablePartition { partition_index, replicas: Some(Vec::new()) }];
        let response = reassign(vec![ReassignableTopic { name: "t".into(), partitions }])?;
        ensure!(response.responses[0].partitions[0].error_code == expected, "{response:?}");
    }
    node.stop()
}

#[test]
fn an_acl_filter_with_a_newer_code_matches_nothing() -> Result<()> {
    let mut node = Dev::set(&[
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
    ])?;
    let request = m::DescribeAclsRequest {
        resource_type_filter: 100,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let described = Client::open(node.kafka())?.ask(3, request)?;
    ensure!(described.error_code == E::None && described.resources.is_empty(), "{described:?}");
    node.stop()
}

#[test]
fn settings_have_kafkas_values_and_synonyms() -> Result<()> {
    const TOPIC: i8 = 2;
    const GROUP: i8 = 32;
    let (mut node, mut client) = started()?;
    client.set_configs(
        TOPIC,
        "t",
        &[("retention.bytes", "-2"), ("min.cleanable.dirty.ratio", "0.25d"), ("local.retention.ms", "5")],
    )?;
    // Kafka's brokers apply a change some time after the response.
    for (resource_type, name, value, synonyms) in [
        (TOPIC, "retention.bytes", "-2", "retention.bytes log.retention.bytes"),
        (
            TOPIC,
            "min.cleanable.dirty.ratio",
            "0.25",
            "min.cleanable.dirty.ratio log.cleaner.min.cleanable.ratio",
        ),
        (TOPIC, "segment.ms", "604800000", ""),
        (GROUP, "streams.assignor.name", "sticky", "group.streams.assignors"),
        (GROUP, "share.renew.acknowledge.enable", "true", "share.renew.acknowledge.enable"),
        (GROUP, "streams.rack.aware.assignment.tags", "", "group.streams.rack.aware.assignment.tags"),
    ] {
        let resources = vec![m::describe_configs::DescribeConfigsResource {
            resource_type,
            resource_name: "t".into(),
            configuration_keys: Some(vec![name.into()]),
        }];
        let request = m::DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() };
        let entry = semel_tests::wait::until(format!("{name}={value}"), semel_tests::wire::LIMIT, || {
            let entry = client.ask(4, request.clone())?.results[0].configs.pop().context(name)?;
            Ok((entry.value.as_deref() == Some(value)).then_some(entry))
        })?;
        ensure!(entry.synonyms.iter().map(|one| &*one.name).eq(synonyms.split_whitespace()), "{entry:?}");
    }
    node.stop()
}

#[test]
fn a_partition_outside_the_transaction_fails_verification_and_closes_an_unacknowledged_producer() -> Result<()>
{
    use m::add_partitions_to_txn::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
    let (mut node, mut client) = started()?;
    let producer = client.init_transactions("x")?;
    let transactions = vec![AddPartitionsToTxnTransaction {
        transactional_id: "x".into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        verify_only: true,
        topics: vec![AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0] }],
    }];
    let verified = client.ask(4, m::AddPartitionsToTxnRequest { transactions, ..Default::default() })?;
    let result = &verified.results_by_transaction[0].topic_results[0].results_by_partition[0];
    ensure!(result.partition_error_code == E::TransactionAbortable, "{result:?}");

    let list = m::ListTransactionsRequest {
        state_filters: vec!["Unheard".into()],
        transactional_id_pattern: Some("(".into()),
        ..Default::default()
    };
    ensure!(client.ask(2, list)?.error_code == E::InvalidRegularExpression);

    let batch = Batch { attributes: TRANSACTIONAL, ..batch(clock::unix_ms()).by(producer, 0) };
    client.send(
        11,
        m::ProduceRequest {
            acks: 0,
            transactional_id: Some("x".into()),
            ..requests::produce("t", 0, batch.encode())
        },
    )?;
    // On an open connection the response to this request would arrive, and the error would not be one of I/O.
    let error = client.ask(12, m::MetadataRequest::default()).err().context("a response")?;
    ensure!(error.chain().any(|cause| cause.is::<std::io::Error>()), "{error:#}");
    node.stop()
}

#[test]
fn a_rejected_commit_has_the_code_of_its_version() -> Result<()> {
    let (mut node, mut client) = started()?;
    let (producer, topic_id) = (client.init_transactions("x")?, client.topic_id("t")?);
    client.find_group("consumer")?;
    let consumer = requests::join_consumer_group("consumer", "m", "t", 30_000);
    ensure!(once_loaded(|| Ok(client.ask(1, consumer.clone())?.error_code))? == E::None);
    for (group, version, expected) in [
        ("consumer", 5, E::IllegalGeneration),
        ("consumer", 6, E::StaleMemberEpoch),
        ("absent", 5, E::IllegalGeneration),
        ("absent", 6, E::GroupIdNotFound),
    ] {
        let request = m::TxnOffsetCommitRequest {
            transactional_id: "x".into(),
            group_id: group.into(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            member_id: "m".into(),
            generation_id_or_member_epoch: 100,
            topics: vec![m::txn_offset_commit::TxnOffsetCommitRequestTopic {
                name: "t".into(),
                topic_id,
                partitions: vec![Default::default()],
            }],
            ..Default::default()
        };
        let code =
            once_loaded(|| Ok(client.ask(version, request.clone())?.topics[0].partitions[0].error_code))?;
        ensure!(code == expected, "{group} in version {version}: {code}");
    }

    let share = requests::join_share_group("share", "m", "t");
    ensure!(once_loaded(|| Ok(client.ask(1, share.clone())?.error_code))? == E::None);
    let committed = client.ask(8, requests::offset_commit("share", "t", 0, ""))?;
    ensure!(committed.topics[0].partitions[0].error_code == E::GroupIdNotFound, "{committed:?}");
    node.stop()
}
