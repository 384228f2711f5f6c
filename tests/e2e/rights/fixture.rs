//! The topics, groups and transactions that the tables' requests are about.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ApiKey, Request, messages as m};
use semel_model::TopicId;
use semel_tests::batch::{Batch, Producer};
use semel_tests::typed::{Client, TRANSACTIONAL};
use semel_tests::wire::LIMIT;
use semel_tests::{clock, requests, wait};

use super::kafka;
use super::secured::Secured;
use super::table::Case;
use crate::versions;

/// A topic, a group and a transactional id that no case has a right to.
const SECRETS: &str = "secrets";
const RECORD: &str = "first-record";
const COMMITTED: &str = "committed-here";

pub(super) struct Fixture {
    topics: BTreeMap<&'static str, TopicId>,
    /// Of the transactional id `transfer`.
    pub(super) producer: Producer,
}

impl Fixture {
    pub(super) fn create(secured: &mut Secured) -> Result<Self> {
        let admin = &mut secured.admin;
        let mut topics = BTreeMap::new();
        for name in [
            "orders", SECRETS, "doomed", "doomed-2", "doomed-3", "growing", "gone", "gone-2", "gone-3",
            "gone-4",
        ] {
            topics.insert(name, create_topic(admin, name)?);
            if name.starts_with("gone") {
                succeed(admin, 5, &versions::request(ApiKey::DeleteTopics, 5, "", TopicId::ZERO, name)?)?;
            }
        }
        topics.insert("gone-4 again", create_topic(admin, "gone-4")?);
        write(admin, "orders", RECORD)?;
        admin.find_group("readers")?;
        for group in ["readers", SECRETS, "doomed"] {
            for topic in ["orders", SECRETS] {
                let mut request = commit(group, topic);
                request.topics[0].partitions[0].committed_metadata = Some(COMMITTED.into());
                succeed(admin, 8, &request.into())?;
            }
        }
        join_groups(admin)?;
        let producer = admin.init_transactions("transfer")?;
        admin.init_transactions(SECRETS)?;
        let pending = admin.init_transactions("pending")?;
        wait::until("a transaction", LIMIT, || {
            Ok(admin.add_partition("pending", pending, "orders", 0)?.is_none().then_some(()))
        })?;
        if !secured.is_peer() {
            let queue = serde_json::json!({"queue": "workers", "policy": {"topics": ["orders"]}});
            secured.broker()?.ask(&Secured::node(), "semel.jobs.v1.JobService/PutQueue", &queue)?;
        }
        Ok(Self { topics, producer })
    }

    /// The first of the producer's transaction.
    pub(super) fn transactional_batch(&self) -> Vec<u8> {
        let mut batch = Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]).by(self.producer, 0);
        batch.attributes |= TRANSACTIONAL;
        batch.encode()
    }

    /// Of a topic that is or was there; else one that no topic has.
    pub(super) fn topic_id(&self, topic: &str) -> TopicId {
        self.topics.get(topic).copied().unwrap_or(TopicId::from_bytes([9; 16]))
    }
}

/// What a response gives away: words for the things that it has and its request has not. Both are text, as is `topic_id`.
pub(super) fn disclosed(case: &Case, topic_id: &str, request: &str, response: &str) -> Vec<String> {
    let response = response.replace('\\', "");
    let quoted = |name: &str| format!("\"{name}\"");
    let things = [
        ("topic", quoted(case.topic())),
        ("topic-id", topic_id.to_owned()),
        ("group", quoted(case.group())),
        ("id", quoted(case.id())),
        ("records", RECORD.to_owned()),
        ("offsets", COMMITTED.to_owned()),
        ("configs", "read_only".to_owned()),
        ("others", quoted(SECRETS)),
    ];
    let is_new = |text: &str| !case.has("codes") && response.contains(text) && !request.contains(text);
    things.iter().filter(|(_, text)| is_new(text)).map(|(word, _)| format!("+{word}")).collect()
}

/// Everything that a request of the tables could change, as the super user sees it.
pub(super) fn state(secured: &mut Secured) -> Result<BTreeSet<String>> {
    let mut state = BTreeSet::from([format!("{} ACLs", secured.count_acls()?)]);
    let admin = &mut secured.admin;
    let topics = admin.ask(12, m::MetadataRequest { topics: None, ..Default::default() })?.topics;
    state.extend(
        topics.iter().map(|topic| format!("{:?} {} {}", topic.name, topic.topic_id, topic.partitions.len())),
    );
    let groups = admin.ask(5, m::ListGroupsRequest::default())?.groups;
    state.extend(groups.iter().map(|group| format!("group {}", group.group_id)));
    let transactional_ids = vec!["transfer".into(), "pending".into()];
    let requests: [(i16, Request); 4] = [
        (0, m::DescribeTransactionsRequest { transactional_ids }.into()),
        (
            0,
            m::DescribeUserScramCredentialsRequest {
                users: Some(vec![m::describe_user_scram_credentials::UserName { name: "newcomer".into() }]),
            }
            .into(),
        ),
        (1, m::DescribeClientQuotasRequest::default().into()),
        (
            1,
            m::ConsumerGroupDescribeRequest { group_ids: vec!["consumers".into()], ..Default::default() }
                .into(),
        ),
    ];
    for (version, request) in requests {
        state.insert(format!("{:?}", admin.call(version, &request)?));
    }
    for (key, version) in [(ApiKey::Fetch, 6), (ApiKey::OffsetFetch, 7), (ApiKey::DescribeConfigs, 1)] {
        let request = versions::request(key, version, "orders", TopicId::ZERO, "readers")?;
        state.insert(format!("{:?}", admin.call(version, &request)?));
    }
    Ok(state)
}

/// With one partition, which takes requests.
pub(crate) fn create_topic(admin: &mut Client, name: &str) -> Result<TopicId> {
    succeed(admin, 7, &versions::request(ApiKey::CreateTopics, 7, "", TopicId::ZERO, name)?)?;
    wait::until(format!("a leader of {name}"), LIMIT, || Ok(admin.latest(name, 0, 0).ok()))?;
    admin.topic_id(name)
}

pub(crate) fn write(client: &mut Client, topic: &str, value: &str) -> Result<()> {
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(value.as_bytes()))]);
    let (code, _) = client.produce_batch(9, None, topic, 0, &batch)?;
    ensure!(code.is_none(), "writing to {topic}: {code}");
    Ok(())
}

pub(super) fn commit(group: &str, topic: &str) -> m::OffsetCommitRequest {
    requests::offset_commit(group, topic, 0, "")
}

fn succeed(client: &mut Client, version: i16, request: &Request) -> Result<()> {
    let codes = kafka::codes(&kafka::settled(client, version, request)?);
    ensure!(codes.is_empty(), "{}: {codes:?}", request.key());
    Ok(())
}

/// A group of each newer protocol with one member that is assigned `orders`, and a share group with offsets and no member.
fn join_groups(admin: &mut Client) -> Result<()> {
    let member = || "resident".into();
    let topics = || Some(vec!["orders".into()]);
    let mut consumer = m::ConsumerGroupHeartbeatRequest {
        group_id: "consumers".into(),
        member_id: member(),
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: topics(),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    wait::until("a consumer's assignment", LIMIT, || {
        let response = admin.ask(1, consumer.clone())?;
        consumer.member_epoch = response.member_epoch;
        Ok(response.assignment.filter(|assignment| !assignment.topic_partitions.is_empty()))
    })?;
    admin.set_configs(32, "sharers", &[("share.auto.offset.reset", "latest")])?;
    let mut sharer = m::ShareGroupHeartbeatRequest {
        group_id: "sharers".into(),
        member_id: member(),
        subscribed_topic_names: topics(),
        ..Default::default()
    };
    wait::until("a share consumer's assignment", LIMIT, || {
        let response = admin.ask(1, sharer.clone())?;
        sharer.member_epoch = response.member_epoch;
        Ok(response.assignment.filter(|assignment| !assignment.topic_partitions.is_empty()))
    })?;
    succeed(admin, 0, &requests::join_streams_group("streamers", "resident", "orders", None).into())?;
    succeed(admin, 0, &alter_share_offsets("idlers", "orders").into())
        .context("a share group without members")
}

pub(super) fn alter_share_offsets(group: &str, topic: &str) -> m::AlterShareGroupOffsetsRequest {
    let topic = m::alter_share_group_offsets::AlterShareGroupOffsetsRequestTopic {
        topic_name: topic.into(),
        partitions: vec![Default::default()],
    };
    m::AlterShareGroupOffsetsRequest { group_id: group.into(), topics: vec![topic] }
}
