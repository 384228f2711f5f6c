//! All that a cluster holds, as Kafka clients see it, in lines that a restart does not change.
//!
//! An archive keeps the report of the release that wrote it. So a line's wording is part of the archives, and stays.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use semel_kafka_wire::messages::describe_configs::DescribeConfigsResource;
use semel_kafka_wire::messages::describe_producers::{ProducerState, TopicRequest};
use semel_kafka_wire::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use semel_kafka_wire::messages::describe_transactions::TransactionState;
use semel_kafka_wire::messages::fetch::PartitionData;
use semel_kafka_wire::{ErrorCode as E, KString, Records, messages as m};
use semel_tests::batch::batches;
use semel_tests::requests;
use semel_tests::routed::Place;
use semel_tests::site::{Site, leader};
use semel_tests::typed::READ_COMMITTED;

use crate::Lines;

pub(crate) fn of(site: &Site) -> Result<Lines> {
    let mut lines = Lines::new();
    // First, because members expire.
    groups(site, &mut lines)?;
    topics(site, &mut lines)?;
    for id in ["committed", "aborted", "first-protocol", "open"] {
        let one = transaction(site, id)?;
        let partitions: Vec<_> =
            one.topics.iter().map(|of| format!("{}{:?}", of.topic, of.partitions)).collect();
        lines.insert(format!(
            "transaction {id}: {} by {}/{}, timeout {}, in {partitions:?}",
            one.transaction_state, one.producer_id, one.producer_epoch, one.transaction_timeout_ms
        ));
    }
    // Kafka's numbers for kinds of resources, and for the sources of a setting.
    settings(site, "every broker", (4, ""), 3, &mut lines)?;
    settings(site, "the first broker", (4, &first_broker(site)?), 2, &mut lines)?;
    settings(site, "group workers", (32, "workers"), 8, &mut lines)?;
    users_and_quotas(site, &mut lines)?;
    acls(site, &mut lines)?;
    Ok(lines)
}

fn metadata(site: &Site) -> Result<m::MetadataResponse> {
    let request = m::MetadataRequest { topics: None, ..Default::default() };
    site.ask(&Place::Anyone, |client| Ok((E::None, client.ask(12, request.clone())?)))
}

pub(crate) fn first_broker(site: &Site) -> Result<String> {
    let brokers = metadata(site)?.brokers;
    let port = i32::from(site.kafka()[0].port());
    Ok(brokers.iter().find(|broker| broker.port == port).context("the first broker")?.node_id.to_string())
}

pub(crate) fn topics(site: &Site, lines: &mut Lines) -> Result<()> {
    let metadata = metadata(site)?;
    lines.insert(format!("cluster {}", metadata.cluster_id.context("a cluster id")?));
    for topic in metadata.topics {
        let name = topic.name.context("a topic's name")?.to_string();
        lines.insert(format!("topic {name}: id {}, {} partitions", topic.topic_id, topic.partitions.len()));
        if topic.is_internal {
            continue;
        }
        settings(site, &format!("topic {name}"), (2, &name), 1, lines)?;
        for partition in topic.partitions {
            let index = partition.partition_index;
            lines.insert(format!("{name}-{index}: replicas {:?}", partition.replica_nodes));
            for fact in log(site, &name, index)? {
                lines.insert(format!("{name}-{index}: {fact}"));
            }
        }
    }
    Ok(())
}

fn log(site: &Site, topic: &str, partition: i32) -> Result<Vec<String>> {
    // Unlike a fetch, this waits until a new leader's high watermark has caught up.
    let end =
        site.ask(&leader(topic, partition), |client| Ok((E::None, client.latest(topic, partition, 0)?)))?;
    let at_end = fetch(site, topic, partition, end, 0)?;
    let (start, stable) = (at_end.log_start_offset, at_end.last_stable_offset);
    let mut facts = vec![format!("start {start}, stable {stable}, end {end}")];
    let (mut next, mut latest) = (start, BTreeMap::new());
    while next < end {
        let Records::Bytes(bytes) = fetch(site, topic, partition, next, 0)?.records else {
            anyhow::bail!("no records in {topic}-{partition} at {next}")
        };
        let from = next;
        for batch in batches(&bytes) {
            let (first, last, sum) = (batch.base_offset, batch.last_offset, crc32c::crc32c(batch.bytes));
            next = last + 1;
            // The cleaner may go on, and changes no key's latest value.
            if topic == "balances" {
                // A fetch may show a marker in place of removed records.
                const CONTROL: i16 = 0x20;
                if batch.attributes & CONTROL != 0 {
                    continue;
                }
                let keys = batch.records().map(|(key, value)| (key.to_vec(), (first, crc32c::crc32c(value))));
                latest.extend(keys);
            } else {
                facts.push(format!(
                    "batch {first:02}-{last:02}, attributes {:#x}, CRC {sum:08x}",
                    batch.attributes
                ));
            }
        }
        anyhow::ensure!(next > from, "{topic}-{partition} has nothing at {from}, and ends at {end}");
    }
    for (key, (offset, sum)) in latest {
        facts.push(format!("key {} at {offset}, CRC {sum:08x}", String::from_utf8(key)?));
    }
    let aborted =
        fetch(site, topic, partition, start, READ_COMMITTED)?.aborted_transactions.into_iter().flatten();
    facts.extend(aborted.map(|one| format!("aborted by {} from {}", one.producer_id, one.first_offset)));
    facts.extend(producers(site, topic, partition)?.iter().map(|one| {
        let (sequence, open) = (one.last_sequence, one.current_txn_start_offset);
        format!(
            "producer {}/{} at sequence {sequence}, open from {open}",
            one.producer_id, one.producer_epoch
        )
    }));
    Ok(facts)
}

fn fetch(site: &Site, topic: &str, partition: i32, offset: i64, isolation: i8) -> Result<PartitionData> {
    let request = m::FetchRequest {
        max_bytes: 8 << 20,
        isolation_level: isolation,
        ..requests::fetch(topic, partition, offset, 8 << 20)
    };
    site.ask(&leader(topic, partition), |client| {
        let data = client.ask(11, request.clone())?.responses.remove(0).partitions.remove(0);
        Ok((data.error_code, data))
    })
}

pub(crate) fn producers(site: &Site, topic: &str, partition: i32) -> Result<Vec<ProducerState>> {
    let topics = vec![TopicRequest { name: topic.into(), partition_indexes: vec![partition] }];
    site.ask(&leader(topic, partition), |client| {
        let mut answer = client.ask(0, m::DescribeProducersRequest { topics: topics.clone() })?;
        let partition = answer.topics.remove(0).partitions.remove(0);
        Ok((partition.error_code, partition.active_producers))
    })
}

pub(crate) fn transaction(site: &Site, id: &str) -> Result<TransactionState> {
    site.ask(&Place::Transactions(id.into()), |client| {
        let request = m::DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
        let state = client.ask(0, request)?.transaction_states.remove(0);
        Ok((state.error_code, state))
    })
}

fn settings(site: &Site, of: &str, (kind, name): (i8, &str), source: i8, lines: &mut Lines) -> Result<()> {
    let resource =
        DescribeConfigsResource { resource_type: kind, resource_name: name.into(), configuration_keys: None };
    let request = m::DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let configs = site.ask(&Place::Anyone, |client| {
        let result = client.ask(4, request.clone())?.results.remove(0);
        Ok((result.error_code, result.configs))
    })?;
    let set = configs.into_iter().filter(|entry| entry.config_source == source);
    lines.extend(set.map(|entry| format!("{of}: {}={}", entry.name, entry.value.unwrap_or_default())));
    Ok(())
}

pub(crate) fn users_and_quotas(site: &Site, lines: &mut Lines) -> Result<()> {
    let users = site.ask(&Place::Anyone, |client| {
        let answer = client.ask(0, m::DescribeUserScramCredentialsRequest { users: None })?;
        Ok((answer.error_code, answer.results))
    })?;
    for user in users {
        let each = user.credential_infos.iter();
        lines.extend(each.map(|one| {
            format!("user {}: mechanism {}, {} iterations", user.user, one.mechanism, one.iterations)
        }));
    }
    let quotas = site.ask(&Place::Anyone, |client| {
        let answer =
            client.ask(1, m::DescribeClientQuotasRequest { components: Vec::new(), strict: false })?;
        Ok((answer.error_code, answer.entries))
    })?;
    for quota in quotas.into_iter().flatten() {
        let (kind, name) = (&quota.entity[0].entity_type, quota.entity[0].entity_name.as_deref());
        lines.extend(
            quota.values.iter().map(|one| format!("quota of {kind} {name:?}: {}={}", one.key, one.value)),
        );
    }
    Ok(())
}

/// None where no authorizer is set.
fn acls(site: &Site, lines: &mut Lines) -> Result<()> {
    // 1 is Kafka's number for any.
    let request = m::DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    let resources = site.ask(&Place::Anyone, |client| {
        let answer = client.ask(3, request.clone())?;
        let code = if answer.error_code == E::SecurityDisabled { E::None } else { answer.error_code };
        Ok((code, answer.resources))
    })?;
    for of in resources {
        let resource = format!("{}/{}/{}", of.resource_type, of.pattern_type, of.resource_name);
        lines.extend(of.acls.iter().map(|one| {
            format!(
                "acl {resource}: {} at {} {}/{}",
                one.principal, one.host, one.permission_type, one.operation
            )
        }));
    }
    Ok(())
}

/// The one group that a describing request names.
macro_rules! described {
    ($site:expr, $group:expr, $version:expr, $request:expr) => {
        $site.ask(&Place::Group($group.into()), |client| {
            let group = client.ask($version, $request)?.groups.remove(0);
            Ok((group.error_code, group))
        })?
    };
}

fn groups(site: &Site, lines: &mut Lines) -> Result<()> {
    let ids = |group: &str| vec![KString::from(group)];
    let group = described!(
        site,
        "classic",
        5,
        m::DescribeGroupsRequest { groups: ids("classic"), ..Default::default() }
    );
    lines.insert(format!("group classic: {} by {}", group.group_state, group.protocol_data));
    lines.extend(group.members.iter().map(|one| {
        let (instance, assigned) = (one.group_instance_id.as_deref(), one.member_assignment.escape_ascii());
        format!("group classic: member {} as {instance:?} has {assigned}", one.member_id)
    }));

    let request = m::ConsumerGroupDescribeRequest { group_ids: ids("consumer"), ..Default::default() };
    let group = described!(site, "consumer", 1, request.clone());
    lines.insert(format!("group consumer: {} in epoch {}", group.group_state, group.group_epoch));
    lines.extend(group.members.iter().map(|one| {
        let assigned =
            one.assignment.topic_partitions.iter().map(|of| format!("{}{:?}", of.topic_name, of.partitions));
        format!(
            "group consumer: member {} in epoch {} has {}",
            one.member_id,
            one.member_epoch,
            assigned.collect::<String>()
        )
    }));

    let request = m::StreamsGroupDescribeRequest { group_ids: ids("streams"), ..Default::default() };
    let group = described!(site, "streams", 0, request.clone());
    let subtopologies = group.topology.and_then(|topology| topology.subtopologies).into_iter().flatten();
    lines.extend(subtopologies.map(|one| {
        let sources: Vec<_> = one.source_topics.iter().map(ToString::to_string).collect();
        format!("group streams: subtopology {} reads {sources:?}", one.subtopology_id)
    }));
    lines.extend(group.members.iter().map(|one| {
        let tasks =
            one.assignment.active_tasks.iter().map(|of| format!("{}{:?}", of.subtopology_id, of.partitions));
        format!(
            "group streams: member {} of {} has {}",
            one.member_id,
            one.process_id,
            tasks.collect::<String>()
        )
    }));

    let request = m::ShareGroupDescribeRequest { group_ids: ids("workers"), ..Default::default() };
    let group = described!(site, "workers", 1, request.clone());
    lines.extend(group.members.iter().map(|one| format!("group workers: member {}", one.member_id)));
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: "workers".into(), topics: None }];
    for topic in
        described!(site, "workers", 0, m::DescribeShareGroupOffsetsRequest { groups: groups.clone() }).topics
    {
        let each = topic.partitions.iter();
        lines.extend(each.map(|one| {
            format!(
                "group workers: {}-{} starts at {}",
                topic.topic_name, one.partition_index, one.start_offset
            )
        }));
    }

    for group in ["classic", "consumer", "streams", "no-members", "in-transaction"] {
        lines.insert(
            format!("group {group}: committed {}", offsets(site, group, false)?.join(", "))
                .trim_end()
                .to_owned(),
        );
    }
    Ok(())
}

/// A group's committed offsets, each with its metadata.
pub(crate) fn offsets(site: &Site, group: &str, require_stable: bool) -> Result<Vec<String>> {
    let request =
        m::OffsetFetchRequest { group_id: group.into(), topics: None, require_stable, ..Default::default() };
    site.ask(&Place::Group(group.into()), |client| {
        let answer = client.ask(7, request.clone())?;
        let (mut code, mut offsets) = (answer.error_code, Vec::new());
        for topic in answer.topics.iter() {
            for one in &topic.partitions {
                code = if code == E::None { one.error_code } else { code };
                let metadata = one.metadata.as_deref().unwrap_or_default();
                offsets.push(format!(
                    "{}-{}={} {metadata:?}",
                    topic.name, one.partition_index, one.committed_offset
                ));
            }
        }
        Ok((code, offsets))
    })
}
