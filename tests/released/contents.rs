//! Something of everything that Semel stores, and the work that goes on from it after a restart.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::messages::alter_client_quotas::{EntityData, EntryData, OpData};
use semel_kafka_wire::messages::share_fetch::{AcknowledgementBatch, FetchPartition, FetchTopic};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::{Batch, Producer};
use semel_tests::routed::Place;
use semel_tests::site::{Site, leader};
use semel_tests::typed::Client;
use semel_tests::{requests, wait};

use crate::{LIMIT, report};

pub(crate) const USER: (&str, &str) = ("billing", "pencil");
/// The topic with idempotency keys.
pub(crate) const KEYED: &str = "parcels";
/// Records written to `balances`; compaction leaves fewer.
const BALANCES: usize = 16;
/// A past time, so that no node's clock is behind it.
const WRITTEN_AT: i64 = 1_798_000_000_000;

/// What takes its time: a compacted topic, a log that starts later than its first segment, and a snapshot of the metadata.
pub(crate) fn age(site: &Site) -> Result<()> {
    const VALUE_BYTES: usize = 200_000;
    // A controller keeps a snapshot after 4,096 changes.
    const CHANGES: usize = 4200;
    let compacted =
        "--set cleanup.policy=compact --set segment.bytes=1048576 --set min.cleanable.dirty.ratio=0.01";
    site.create_topic("balances", 1, compacted)?;
    for (number, letter) in (0..BALANCES).zip(b'a'..) {
        let (key, value) = (format!("account-{}", number % 3), vec![letter; VALUE_BYTES]);
        let record = if number == 4 { ("closed", None) } else { (&*key, Some(&value[..])) };
        produce(site, "balances", &Batch::of(WRITTEN_AT, &[(Some(record.0.as_bytes()), record.1)]))?;
    }
    site.create_topic("trimmed", 1, "")?;
    site.run("produce trimmed", "a\nb\nc\nd\ne\n")?.ok()?;
    site.semel("topic delete-records trimmed -p 0 --before 3 --yes")?;
    // Followers of c12d60a hear of the new start with the next record.
    site.run("produce trimmed", "f\n")?.ok()?;
    let mut client = Client::open(site.kafka()[0])?;
    for change in 0..CHANGES {
        let value = (1_000_000 + change).to_string();
        // On a busy machine the controllers may elect another leader meanwhile.
        wait::until("a change of a setting", LIMIT, || {
            Ok(client.set_configs(2, "trimmed", &[("max.message.bytes", &value)]).ok())
        })?;
    }
    for dir in site.log_dirs() {
        wait::until("compaction, and a checkpoint with the log start offset", LIMIT * 3, || {
            let files = fs::read_dir(dir.join("balances-0"))?.flatten();
            let segments = files.filter(|file| file.path().extension().is_some_and(|kind| kind == "log"));
            let bytes: u64 = segments.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
            let starts = fs::read_to_string(dir.join("log-start-offset-checkpoint")).unwrap_or_default();
            Ok((bytes < 10 * VALUE_BYTES as u64 && starts.contains("trimmed 0 3")).then_some(()))
        })?;
    }
    Ok(())
}

/// Topics, settings, users, quotas, transactions and groups. Members have 45 seconds to live afterwards.
pub(crate) fn fill(site: &Site) -> Result<()> {
    site.create_topic("gone", 1, "")?;
    site.semel("topic delete gone --yes")?;
    site.create_topic("orders", 2, "--set semel.durability=interval --set flush.messages=1")?;
    site.semel("topic add-partitions orders --total 3")?;
    site.create_topic("payments", 1, "")?;
    site.create_topic("jobs", 1, "")?;
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let words = format!("produce orders -p 1 -z {codec} -k : -H origin=shop --null NULL");
        site.run(&words, &format!("alice:{codec}\nbob:NULL\n"))?.ok()?;
    }
    site.run("produce jobs", "0\n1\n2\n3\n4\n5\n")?.ok()?;
    let producer = init_producer(site, None)?;
    for sequence in 0..3 {
        produce(site, "orders", &order(producer, sequence))?;
    }
    configure(site)?;
    complete_transactions(site)?;
    open_transaction(site, "open", "in-transaction")?;
    join_classic(site)?;
    join_consumer(site)?;
    join_streams(site)?;
    let taken = take_jobs(site, "worker-1", &[0, 1, 3])?;
    ensure!(taken == [0, 1, 2, 3, 4, 5], "{taken:?}");
    Ok(())
}

/// Idempotency keys whose records are deleted, so that only the index has them, and one that only the log has.
pub(crate) fn remember(site: &Site) -> Result<()> {
    site.create_topic(KEYED, 1, "--set semel.idempotency.keys=true")?;
    for parcel in ["a", "b", "c"] {
        ship(site, parcel, "sent")?;
    }
    site.semel(&format!("topic delete-records {KEYED} -p 0 --before 3 --yes"))?;
    ship(site, "d", "sent").map(drop)
}

/// Goes on from [`remember`].
pub(crate) fn recall(site: &Site) -> Result<()> {
    for parcel in ["a", "b", "c", "d"] {
        ship(site, parcel, "sent")?;
        let reused = ship(site, parcel, "lost").err().map(|error| error.to_string()).unwrap_or_default();
        ensure!(reused.contains("InvalidRecord"), "the key of parcel {parcel} was taken again: {reused}");
    }
    let offset = ship(site, "e", "sent")?;
    ensure!(offset == 4, "duplicates were stored: the next parcel got offset {offset}");
    Ok(())
}

fn ship(site: &Site, parcel: &str, state: &str) -> Result<i64> {
    let record = ((None, Some(state.as_bytes())), vec![("idempotency-key", Some(parcel.as_bytes()))]);
    produce(site, KEYED, &Batch::with_headers(WRITTEN_AT, &[record]))
}

/// ACLs of each kind of resource and pattern, one that was deleted, and the quotas that came with them.
pub(crate) fn restrict(site: &Site) -> Result<()> {
    for words in [
        "acl grant billing --processor --from orders --to payments --group classic --transactional-id open",
        "acl add billing read --topic audit- --prefixed --host 10.0.0.1 --deny",
        "acl add operator alter --cluster",
        "acl add former read --topic orders",
        "acl remove former --all --yes",
        "quota set --ip 10.0.0.1 --connections 2.5",
        "quota set --user operator --request-percentage 50 --controller-mutations 10 --producer-ids 100",
    ] {
        site.semel(words)?;
    }
    Ok(())
}

/// Goes on from [`age`] and [`fill`] as their clients would after a restart.
pub(crate) fn resume(site: &Site) -> Result<()> {
    let kept = site.semel("consume balances --from beginning -e -f %o\\n")?.lines().count();
    ensure!(kept < BALANCES, "all {kept} records of balances are there: nothing was compacted");

    let producers = report::producers(site, "orders", 0)?;
    let [known] = &producers[..] else { anyhow::bail!("producers of orders-0: {producers:?}") };
    let known = Producer { id: known.producer_id, epoch: i16::try_from(known.producer_epoch)? };
    ensure!(produce(site, "orders", &order(known, 2))? == 2, "a retry was stored again");
    ensure!(produce(site, "orders", &order(known, 3))? == 3);

    let open = report::transaction(site, "open")?;
    let (plain, transactional) = (init_producer(site, None)?, init_producer(site, Some("new"))?);
    let used = known.id.max(open.producer_id);
    ensure!(plain.id > used && transactional.id > used, "{plain:?} and {transactional:?} after id {used}");
    let open = Producer { id: open.producer_id, epoch: open.producer_epoch };
    produce_in(site, "open", open, 1)?;
    end(site, "open", open, true)?;
    let read = site.semel("consume payments --from beginning -e --isolation committed -f %o\\n")?;
    ensure!(read.lines().eq(["0", "4", "6", "7"]), "committed in payments:\n{read}");
    let offsets = report::offsets(site, "in-transaction", true)?;
    ensure!(offsets == ["orders-0=2 \"pending\""], "{offsets:?}");

    let taken = take_jobs(site, "worker-2", &[])?;
    ensure!(taken == [2, 4, 5], "jobs that nobody had accepted: {taken:?}");
    Ok(())
}

fn order(producer: Producer, sequence: i32) -> Batch {
    Batch::of(WRITTEN_AT, &[(Some(b"carol"), Some(b"30"))]).by(producer, sequence)
}

fn produce(site: &Site, topic: &str, batch: &Batch) -> Result<i64> {
    site.ask(&leader(topic, 0), |client| client.produce_batch(9, None, topic, 0, batch))
}

pub(crate) fn configure(site: &Site) -> Result<()> {
    site.run(&format!("user set {}", USER.0), USER.1)?.ok()?;
    let mut client = Client::open(site.kafka()[0])?;
    client.set_configs(4, "", &[("message.max.bytes", "2000000")])?;
    client.set_configs(4, &report::first_broker(site)?, &[("log.retention.bytes", "1099511627776")])?;
    client.set_configs(32, "workers", &[("share.auto.offset.reset", "earliest")])?;
    for (kind, name, key) in
        [("user", Some(USER.0), "producer_byte_rate"), ("client-id", None, "consumer_byte_rate")]
    {
        let entity = vec![EntityData { entity_type: kind.into(), entity_name: name.map(Into::into) }];
        let ops = vec![OpData { key: key.into(), value: 1e9, remove: false }];
        let request =
            m::AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], validate_only: false };
        ensure!(client.ask(1, request)?.entries[0].error_code == E::None);
    }
    Ok(())
}

fn init_producer(site: &Site, id: Option<&str>) -> Result<Producer> {
    let request = m::InitProducerIdRequest {
        transactional_id: id.map(Into::into),
        transaction_timeout_ms: 900_000,
        ..Default::default()
    };
    site.ask(&id.map_or(Place::Anyone, |id| Place::Transactions(id.into())), |client| {
        let answer = client.ask(4, request.clone())?;
        Ok((answer.error_code, Producer { id: answer.producer_id, epoch: answer.producer_epoch }))
    })
}

/// `payments` gets, each with its marker, a committed and an aborted transaction of the second protocol and a committed one
/// of the first.
pub(crate) fn complete_transactions(site: &Site) -> Result<()> {
    for (id, commits) in [("committed", true), ("aborted", false)] {
        let producer = init_producer(site, Some(id))?;
        produce_in(site, id, producer, 0)?;
        end(site, id, producer, commits)?;
    }
    let (id, coordinator) = ("first-protocol", Place::Transactions("first-protocol".into()));
    let producer = init_producer(site, Some(id))?;
    site.ask(&coordinator, |client| Ok((client.add_partition(id, producer, "payments", 0)?, ())))?;
    site.ask(&leader("payments", 0), |client| client.produce_in(9, id, producer, "payments", 0, 0))?;
    site.ask(&coordinator, |client| client.end(3, id, producer, true))?;
    await_end(site, id)
}

/// Begins a transaction with a record in `payments` and a group's offset.
pub(crate) fn open_transaction(site: &Site, id: &str, group: &str) -> Result<Producer> {
    let producer = init_producer(site, Some(id))?;
    produce_in(site, id, producer, 0)?;
    let request = requests::txn_offset_commit(id, producer, group, "orders", 2, "pending");
    site.ask(&Place::Group(group.into()), |client| {
        Ok((client.ask(5, request.clone())?.topics[0].partitions[0].error_code, producer))
    })
}

fn produce_in(site: &Site, id: &str, producer: Producer, sequence: i32) -> Result<i64> {
    site.ask(&leader("payments", 0), |client| client.produce_in(12, id, producer, "payments", 0, sequence))
}

pub(crate) fn end(site: &Site, id: &str, producer: Producer, commits: bool) -> Result<()> {
    site.ask(&Place::Transactions(id.into()), |client| client.end(5, id, producer, commits))?;
    await_end(site, id)
}

fn await_end(site: &Site, id: &str) -> Result<()> {
    wait::until(format!("the markers of {id}"), LIMIT, || {
        Ok(report::transaction(site, id)?.transaction_state.starts_with("Complete").then_some(()))
    })
}

fn join_classic(site: &Site) -> Result<()> {
    let place = Place::Group("classic".into());
    // A subscription to `orders` and an assignment of its partition 0, both in version 0.
    let subscription = [&[0, 0, 0, 0, 0, 1, 0, 6][..], b"orders", &[255; 4]].concat();
    let assignment = [&subscription[..14], &[0, 0, 0, 1, 0, 0, 0, 0], &[255; 4]].concat();
    let join = m::JoinGroupRequest {
        rebalance_timeout_ms: 60_000,
        group_instance_id: Some("instance-1".into()),
        ..requests::join_group("classic", 600_000, subscription.into())
    };
    let joined =
        site.ask(&place, |client| client.ask(7, join.clone()).map(|answer| (answer.error_code, answer)))?;
    let sync = m::SyncGroupRequest {
        group_id: "classic".into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: vec![m::sync_group::SyncGroupRequestAssignment {
            member_id: joined.member_id.clone(),
            assignment: assignment.into(),
        }],
        ..Default::default()
    };
    site.ask(&place, |client| Ok((client.ask(3, sync.clone())?.error_code, ())))?;
    commit(site, "classic", &joined.member_id, joined.generation_id)?;
    commit(site, "no-members", "", -1)
}

fn join_consumer(site: &Site) -> Result<()> {
    let mut heartbeat = requests::join_consumer_group("consumer", "consumer-1", "orders", 60_000);
    wait::until("an assignment", LIMIT, || {
        let answer = site.ask(&Place::Group("consumer".into()), |client| {
            client.ask(1, heartbeat.clone()).map(|answer| (answer.error_code, answer))
        })?;
        heartbeat.member_epoch = answer.member_epoch;
        Ok(answer.assignment.filter(|assignment| !assignment.topic_partitions.is_empty()))
    })?;
    commit(site, "consumer", "consumer-1", heartbeat.member_epoch)
}

fn join_streams(site: &Site) -> Result<()> {
    let mut heartbeat = m::StreamsGroupHeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        process_id: Some("process-1".into()),
        ..requests::join_streams_group("streams", "streams-1", "orders", None)
    };
    wait::until("tasks", LIMIT, || {
        let answer = site.ask(&Place::Group("streams".into()), |client| {
            client.ask(0, heartbeat.clone()).map(|answer| (answer.error_code, answer))
        })?;
        (heartbeat.member_epoch, heartbeat.topology) = (answer.member_epoch, None);
        Ok(answer.active_tasks.filter(|tasks| !tasks.is_empty()))
    })?;
    commit(site, "streams", "streams-1", heartbeat.member_epoch)
}

fn commit(site: &Site, group: &str, member: &str, epoch: i32) -> Result<()> {
    let request = m::OffsetCommitRequest {
        generation_id_or_member_epoch: epoch,
        member_id: member.into(),
        ..requests::offset_commit(group, "orders", 1, &format!("of {group}"))
    };
    site.ask(&Place::Group(group.into()), |client| {
        Ok((client.ask(9, request.clone())?.topics[0].partitions[0].error_code, ()))
    })
}

/// Joins the share group `workers`, acquires what `jobs` has for it, and accepts some of that. Returns the offsets acquired.
fn take_jobs(site: &Site, member: &str, accepted: &[i64]) -> Result<Vec<i64>> {
    let heartbeat = requests::join_share_group("workers", member, "jobs");
    site.ask(&Place::Group("workers".into()), |client| {
        Ok((client.ask(1, heartbeat.clone())?.error_code, ()))
    })?;
    site.ask(&leader("jobs", 0), |client| {
        let (topic_id, mut epoch) = (client.topic_id("jobs")?, 0..);
        let mut fetch = |accepted: &[i64], max_records| {
            let accept = |at: &i64| AcknowledgementBatch {
                first_offset: *at,
                last_offset: *at,
                acknowledge_types: vec![1],
            };
            let acknowledgement_batches = accepted.iter().map(accept).collect();
            let partitions = vec![FetchPartition { partition_index: 0, acknowledgement_batches }];
            let request = m::ShareFetchRequest {
                group_id: Some("workers".into()),
                member_id: Some(member.into()),
                share_session_epoch: epoch.next().context("an epoch")?,
                max_wait_ms: 200,
                max_records,
                topics: vec![FetchTopic { topic_id, partitions }],
                ..Default::default()
            };
            let topics = client.ask(2, request)?.responses.into_iter();
            anyhow::Ok(topics.flat_map(|topic| topic.partitions).next().unwrap_or_default())
        };
        let data = wait::until("jobs", LIMIT, || {
            Ok(Some(fetch(&[], 100)?)
                .filter(|data| !data.acquired_records.is_empty() || data.error_code != E::None))
        })?;
        let taken = data.acquired_records.iter().flat_map(|range| range.first_offset..=range.last_offset);
        let code = if data.error_code == E::None {
            fetch(accepted, 0)?.acknowledge_error_code
        } else {
            data.error_code
        };
        Ok((code, taken.collect()))
    })
}
