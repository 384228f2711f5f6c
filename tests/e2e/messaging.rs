//! Publish and Subscribe, as callers see them that have only stubs and one address.

mod failures;
mod growth;
mod gzip;
mod keepalive;
mod proxies;
mod replay;
pub(crate) mod stubs;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_client::partition_for_key;
use semel_proto::v1::subscribe_request::Kind;
use semel_proto::v1::subscription::Start;
use semel_proto::v1::{self, PublishRecord, Subscription};
use semel_tests::node::Dev;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use self::stubs::{KEYS, Stubs, keyed, record, subscription, text};
use crate::rights::grpc::Identity;
use crate::rights::secured::{ADMIN, Nodes, Secured};
use crate::security::Certificates;

const FEW_SHARDS: [&str; 2] =
    ["--set=offsets.topic.num.partitions=2", "--set=transaction.state.log.num.partitions=2"];

fn refusal<T: std::fmt::Debug>(result: Result<T, Status>, code: Code) -> Result<v1::Error> {
    let status = result.err().with_context(|| format!("no refusal with {code:?}"))?;
    ensure!(status.code() == code, "not {code:?}: {status:?}");
    Ok(v1::Error::from_status(&status))
}

fn ended(status: Status, code: Code) -> Result<v1::Error> {
    refusal::<()>(Err(status), code)
}

#[test]
fn publish_places_records_stores_keys_once_and_refuses_by_name() -> Result<()> {
    let node = Dev::start_with(&[&FEW_SHARDS[..], &["--set=transaction.max.timeout.ms=10000"]].concat())?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    stubs.create("orders", (4, 1), &[KEYS])?;
    stubs.create("plain", (1, 1), &[("max.message.bytes", "4096"), ("semel.idempotency.keys", "false")])?;

    let by_key = PublishRecord { key_text: Some("customer-7".into()), ..keyed("orders", "a") };
    let named = PublishRecord { partition: Some(3), ..keyed("orders", "c") };
    let records = vec![by_key, record("plain", "p"), keyed("orders", "b"), named];
    let first = stubs.publish(records.clone(), false)?;
    let of = |key: &str| partition_for_key(key.as_bytes(), 4).get();
    let places: Vec<_> = first.iter().map(|one| (&*one.topic, one.partition, one.duplicate)).collect();
    let expected = [
        ("orders", of("customer-7"), false),
        ("plain", 0, false),
        ("orders", of("b"), false),
        ("orders", 3, false),
    ];
    ensure!(places == expected, "{first:?}");
    for atomic in [false, true] {
        let again = stubs.publish(records.clone(), atomic)?;
        for index in [0, 2, 3] {
            ensure!(
                again[index] == v1::PublishResult { duplicate: true, ..first[index].clone() },
                "{again:?}"
            );
        }
        ensure!(!again[1].duplicate && again[1].offset > first[1].offset, "{again:?}");
    }

    // All or none: the good record is aborted with the bad one, and its key is free again.
    let reused = PublishRecord { value_text: Some("other".into()), ..keyed("orders", "b") };
    let error = refusal(stubs.publish(vec![keyed("orders", "d"), reused], true), Code::AlreadyExists)?;
    ensure!((&*error.reason, &error.record_indexes[..]) == ("IDEMPOTENCY_KEY_REUSED", &[1][..]), "{error:?}");
    ensure!(stubs.values("orders", 4)? == ["a", "b", "c"]);
    ensure!(!stubs.publish(vec![keyed("orders", "d")], false)?[0].duplicate);

    let error = refusal(stubs.publish(vec![keyed("plain", "k")], false), Code::FailedPrecondition)?;
    ensure!(error.reason == "IDEMPOTENCY_KEYS_OFF", "{error:?}");
    let error =
        refusal(stubs.publish(vec![record("plain", "x"), record("absent", "x")], false), Code::NotFound)?;
    ensure!(!error.retriable && error.record_indexes == [1], "{error:?}");
    refusal(stubs.publish(vec![], false), Code::InvalidArgument)?;
    refusal(stubs.publish(vec![keyed("orders", "k".repeat(257))], false), Code::InvalidArgument)?;
    refusal(stubs.publish(vec![record("plain", "x".repeat(5000))], false), Code::InvalidArgument)?;
    ensure!(stubs.values("plain", 1)? == ["p"; 3]);

    // More than the topic takes in one batch.
    for atomic in [false, true] {
        let many = stubs.publish((0..100).map(|n| record("plain", format!("{n:0300}"))).collect(), atomic)?;
        ensure!(
            many.len() == 100 && many.windows(2).all(|two| two[0].offset + 1 == two[1].offset),
            "{many:?}"
        );
    }

    let last_too_large = vec![record("plain", "lost"), record("plain", "x".repeat(5000))];
    refusal(stubs.publish(last_too_large, true), Code::InvalidArgument)?;
    ensure!(stubs.values("plain", 1)?.len() == 203);

    // A single batch is atomic without a transaction, so no marker follows it.
    stubs.create("single", (1, 1), &[KEYS])?;
    stubs.publish(vec![keyed("single", "a"), keyed("single", "b")], true)?;
    let reused = PublishRecord { value_text: Some("other".into()), ..keyed("single", "b") };
    refusal(stubs.publish(vec![keyed("single", "c"), reused], true), Code::AlreadyExists)?;
    let results = stubs.publish(vec![keyed("single", "c"), keyed("single", "a")], true)?;
    ensure!(results.iter().map(|one| (one.offset, one.duplicate)).eq([(2, false), (0, true)]), "{results:?}");

    // Transactions that want the same keys in several partitions do not wait for each other for ever.
    let contested: Vec<_> = (0..20).map(|n| keyed("orders", format!("contested-{n}"))).collect();
    let stored = std::thread::scope(|scope| {
        let racers: Vec<_> = (0..4).map(|_| scope.spawn(|| stubs.publish(contested.clone(), true))).collect();
        racers.into_iter().map(|racer| racer.join().expect("no panic")).collect::<Result<Vec<_>, _>>()
    })?;
    ensure!(stored.iter().flatten().filter(|one| !one.duplicate).count() == 20, "{stored:?}");
    ensure!(stubs.values("orders", 4)?.len() == 24);
    Ok(())
}

#[test]
fn subscribe_over_tls_keeps_to_its_credit_and_commits_outputs_with_offsets() -> Result<()> {
    let certificates = Certificates::new()?;
    let node = Dev::start_with(&[&FEW_SHARDS[..], &[&certificates.option()]].concat())?;
    let tls =
        semel_tls::Tls::load(&semel_tls::Settings { dir: certificates.path("").into(), server_name: None })?;
    let stubs = Stubs::new(node.addresses().grpc, Some(&tls))?;
    stubs.create("in", (1, 1), &[])?;
    stubs.create("out", (2, 1), &[])?;
    stubs.create("other", (1, 1), &[])?;
    stubs.publish((0..8).map(|n| record("in", n)).chain([record("other", "x")]).collect(), true)?;
    let small = Subscription { max_in_flight: 3, ..subscription("g", "in") };

    let mut stream = stubs.subscribe(small.clone())?;
    stream.until_records(3)?;
    stream.ack(&stream.records[0], vec![record("out", "from 0")]);
    stream.until(|stream| !stream.committed.is_empty() && stream.records.len() >= 4)?;
    ensure!(stream.values() == ["0", "1", "2", "3"] && stream.committed[0].offset == 0);
    // Closing commits what was acknowledged just before.
    stream.ack(&stream.records[2], vec![record("out", "from 1"), record("out", "from 2")]);
    stream.close()?;
    ensure!(stream.committed.last() == stream.records[2].position.as_ref(), "{:?}", stream.committed);

    // Outputs for a record that is acknowledged already would be doubled.
    let mut stream = stubs.subscribe(small.clone())?;
    stream.until_records(3)?;
    ensure!(stream.values() == ["3", "4", "5"]);
    stream.ack(&stream.records[0], vec![]);
    stream.ack(&stream.records[0], vec![]);
    stream.ack(&stream.records[0], vec![record("out", "twice")]);
    ended(stream.failure()?, Code::InvalidArgument)?;

    // An output that cannot be stored keeps its input from being committed.
    let mut stream = stubs.subscribe(small.clone())?;
    stream.until_records(1)?;
    ensure!(stream.values()[0] == "4");
    stream.ack(&stream.records[0], vec![record("out", "lost"), record("out", "x".repeat(2 << 20))]);
    ended(stream.failure()?, Code::InvalidArgument)?;
    let mut stream = stubs.subscribe(small.clone())?;
    stream.until_records(1)?;
    ensure!(stream.values()[0] == "4");
    let undelivered = v1::RecordPosition { topic: "in".into(), partition: 0, offset: 7 };
    stream.send(Kind::Ack(v1::Ack { positions: vec![undelivered], outputs: vec![] }));
    ended(stream.failure()?, Code::InvalidArgument)?;
    ensure!(stubs.values("out", 2)? == ["from 0", "from 1", "from 2"]);

    // A group that begins at the end keeps that place, though it acknowledges nothing.
    let latest = Subscription { start: Start::Latest.into(), ..subscription("late", "in") };
    let mut stream = stubs.subscribe(latest.clone())?;
    semel_tests::wait::until("a record for the new group", stubs::LIMIT, || {
        stubs.publish(vec![record("in", "new")], false)?;
        drop(stream.receive(Duration::from_millis(100)));
        Ok(stream.records.first().map(drop))
    })?;
    stream.close()?;
    let mut next = stubs.subscribe(latest)?;
    next.until_records(1)?;
    ensure!(text(&stream.records[0]) == "new" && next.records[0] == stream.records[0]);

    for (wrong, code) in [
        (subscription("", "in"), Code::InvalidArgument),
        (subscription("g", "absent"), Code::NotFound),
        (Subscription { max_in_flight: -1, ..small.clone() }, Code::InvalidArgument),
        (Subscription { ack_timeout_ms: 999, ..small }, Code::InvalidArgument),
    ] {
        ended(stubs.subscribe(wrong)?.failure()?, code)?;
    }
    Ok(())
}

#[test]
fn a_copied_key_does_not_act_in_outputs_and_an_offset_beyond_the_end_stops_a_group() -> Result<()> {
    let node = Dev::start_with(&FEW_SHARDS)?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    stubs.create("in", (1, 1), &[KEYS])?;
    stubs.create("out", (1, 1), &[KEYS])?;
    stubs.create("plain", (1, 1), &[])?;
    stubs.publish(vec![keyed("in", "order")], false)?;
    let mut stream = stubs.subscribe(subscription("g", "in"))?;
    stream.until_records(1)?;
    let copy = |output| PublishRecord { headers: stream.records[0].headers.clone(), ..output };
    let outputs =
        [record("out", "a"), record("out", "a"), record("out", "b"), keyed("out", "c"), record("plain", "d")];
    stream.ack(&stream.records[0], outputs.map(copy).into());
    let keyed_header = stream.records[0].headers.clone();
    stream.close()?;
    let mut reader = stubs
        .subscribe(Subscription { topics: vec!["out".into(), "plain".into()], ..subscription("r", "") })?;
    reader.until_records(5)?;
    reader.records.sort_by_key(text);
    let names: Vec<Vec<_>> =
        reader.records.iter().map(|one| one.headers.iter().map(|header| &*header.key).collect()).collect();
    let (key, original) = ("idempotency-key", "semel.original.idempotency-key");
    ensure!(names == [&[original][..], &[original], &[original], &[original, key], &[key]], "{names:?}");

    // A malformed key is found before anything is stored, and is only data where keys are not checked.
    let empty = |topic| PublishRecord {
        headers: vec![v1::Header { key: key.into(), value: None }],
        ..record(topic, "e")
    };
    let error =
        refusal(stubs.publish(vec![record("plain", "x"), empty("out")], false), Code::InvalidArgument)?;
    ensure!(error.reason == "IDEMPOTENCY_KEY_INVALID" && error.record_indexes == [1], "{error:?}");
    stubs.create("off", (1, 1), &[("semel.idempotency.keys", "false")])?;
    stubs.publish(vec![empty("off")], false)?;
    ensure!(stubs.values("plain", 1)? == ["d"] && stubs.values("off", 1)? == ["e"]);
    // With nothing set, the header of a published record is its key.
    let named = PublishRecord { headers: keyed_header, ..record("plain", "f") };
    let results = stubs.publish(vec![named.clone(), named], false)?;
    ensure!(!results[0].duplicate && results[1].duplicate, "{results:?}");
    let error = refusal(stubs.publish(vec![PublishRecord::default(); 10_001], false), Code::InvalidArgument)?;
    ensure!(error.message.contains("10000 records"), "{error:?}");

    stubs.commit("g", "in", 7)?;
    let error = ended(stubs.subscribe(subscription("g", "in"))?.failure()?, Code::FailedPrecondition)?;
    ensure!(!error.retriable && error.message.contains("semel group reset-offsets"), "{error:?}");
    Ok(())
}

#[test]
fn a_partition_moves_when_its_records_are_acknowledged_and_a_stalled_member_is_fenced() -> Result<()> {
    let mut node = Dev::start_with(&FEW_SHARDS)?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    stubs.create("in", (2, 1), &[])?;
    stubs.create("out", (1, 1), &[])?;
    let pair = |name: &str| {
        let to = |partition| PublishRecord {
            partition: Some(partition),
            ..record("in", format!("{name}{partition}"))
        };
        stubs.publish(vec![to(0), to(1)], false)
    };
    pair("a")?;
    let mut first = stubs.subscribe(subscription("g", "in"))?;
    first.until_records(2)?;
    let mut second = stubs.subscribe(Subscription { ack_timeout_ms: 1000, ..subscription("g", "in") })?;
    first.until(|stream| stream.assigned == Some(1))?;
    // The partition that is to move can still be acknowledged.
    first.records.iter().for_each(|one| first.ack(one, vec![record("out", text(one))]));
    second.until(|stream| stream.assigned == Some(1))?;

    pair("b")?;
    second.until_records(1)?;
    ensure!(second.values()[0].starts_with('b'), "{:?}", second.values());
    first.until_records(4)?;
    second.ack(&second.records[0], vec![record("out", "too late")]);
    ensure!(ended(second.failure()?, Code::Aborted)?.retriable);
    first.records[2..].iter().for_each(|one| first.ack(one, vec![record("out", text(one))]));
    first.close()?;

    // A member that was replaced and does not know it.
    pair("c")?;
    let mut zombie = stubs.subscribe(subscription("g", "in"))?;
    zombie.until_records(2)?;
    stubs.remove_members("g")?;
    zombie.ack(&zombie.records[0], vec![record("out", "fenced")]);
    ended(zombie.failure()?, Code::Aborted)?;
    ensure!(stubs.values("out", 1)? == ["a0", "a1", "b0", "b1"]);

    // The members of a broker do not outlast its restart.
    let mut before = stubs.subscribe(subscription("g", "in"))?;
    before.until_records(2)?;
    node.kill()?;
    node.launch()?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    let mut after = stubs.subscribe(subscription("g", "in"))?;
    after.until_records(2)?;
    ensure!(after.values().iter().all(|value| value.starts_with('c')), "{:?}", after.values());
    stubs.delete("in")?;
    ended(after.failure()?, Code::NotFound).map(drop)
}

/// Together they want more than the broker reads ahead for all streams.
#[test]
fn long_stalled_callers_take_bounded_memory_and_starve_nobody() -> Result<()> {
    let mut node = Dev::start_with(&FEW_SHARDS)?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    stubs.create("in", (8, 1), &[])?;
    for partition in 0..8 {
        let large = PublishRecord { partition: Some(partition), ..record("in", "x".repeat(100_000)) };
        stubs.publish(vec![large; 30], false)?;
    }
    let before = node.process()?.memory("VmHWM")?;
    let stall =
        |n| stubs.subscribe(Subscription { max_in_flight: 1, ..subscription(&format!("g{n}"), "in") });
    let mut stalled = (0..100).map(stall).collect::<Result<Vec<_>, _>>()?;
    stalled.iter_mut().try_for_each(|stream| stream.until_records(1))?;
    ensure!(stubs.values("in", 8)?.len() == 240);
    let grown = node.process()?.memory("VmHWM")? - before;
    println!("the node has grown by {} MiB", grown >> 20);
    // gRPC's buffers, on both sides of each fetch, come on top of the 128 MiB.
    ensure!(grown < 640 << 20, "each stream has kept all that it may read ahead");

    // What was given up is fetched again.
    let stream = &mut stalled[0];
    for count in 1..20 {
        stream.ack(&stream.records[count - 1], vec![]);
        stream.until_records(count + 1)?;
    }
    let mut next = [0; 8];
    for position in stream.records.iter().filter_map(|record| record.position.as_ref()) {
        ensure!(position.offset == next[position.partition as usize], "{position:?}");
        next[position.partition as usize] += 1;
    }
    Ok(())
}

#[test]
fn a_caller_has_its_own_rights_and_quota_on_every_node() -> Result<()> {
    let mut secured = Secured::start_separate()?;
    secured.add_users(&["ann"])?;
    secured.grant("ann", &["READ topic:in", "READ group:g", "WRITE topic:out"])?;
    let Nodes::Separate(cluster) = &secured.nodes else { unreachable!() };
    let stubs = Stubs::new(cluster.grpc_of(0), None)?;
    let log_in = |user| match secured.identity(user)? {
        Identity::User(login) => stubs.with("authorization", &login),
        other => anyhow::bail!("{other:?}"),
    };
    let (admin, ann) = (log_in(ADMIN)?, log_in("ann")?);
    admin.throttle("users/ann", 1000)?;
    ["in", "out", "secret"].iter().try_for_each(|topic| admin.create(topic, (1, 1), &[]))?;
    admin.publish(vec![record("in", 0), record("in", 1)], false)?;

    refusal(ann.publish(vec![record("out", "x"), record("secret", "x")], false), Code::PermissionDenied)?;
    let mut stream = ann.subscribe(subscription("g", "in"))?;
    stream.until_records(2)?;
    stream.ack(&stream.records[0], vec![record("out", "allowed")]);
    stream.until(|stream| !stream.committed.is_empty())?;
    stream.ack(&stream.records[1], vec![record("secret", "x")]);
    ended(stream.failure()?, Code::PermissionDenied)?;
    ensure!(admin.values("out", 1)? == ["allowed"] && admin.values("secret", 1)?.is_empty());

    // Only a node can call on another's behalf.
    let mut posing = ann.clone();
    posing.metadata.insert_bin("semel-on-behalf-of-bin", MetadataValue::from_bytes(b"\x0a\x05admin"));
    ensure!(posing.end_offset("secret")?.is_none() && admin.end_offset("secret")?.is_some());

    // The second batch waits for her quota. The first is stored and has no key, so the status invites no retry.
    let large = vec![record("out", "x".repeat(400_000)); 2];
    let status =
        ann.publish_within(Duration::from_secs(1), large.clone(), false).err().context("no quota")?;
    // On a busy machine the caller's own timer comes first.
    if status.code() != Code::Cancelled {
        ensure!(!ended(status, Code::DeadlineExceeded)?.retriable);
    }
    admin.publish(large, false)?;
    Ok(())
}

#[test]
fn a_deleted_user_loses_its_open_streams_and_connections() -> Result<()> {
    use semel_kafka_wire::messages::{self as m, alter_user_scram_credentials::ScramCredentialDeletion};
    let mut secured = Secured::start_separate()?;
    secured.add_users(&["stays", "goes"])?;
    secured.grant("*", &["ALL topic:in", "READ group:*"])?;
    let Nodes::Separate(cluster) = &secured.nodes else { unreachable!() };
    crate::rights::fixture::create_topic(&mut secured.admin, "in")?;
    let open = |user| {
        let Identity::User(login) = secured.identity(user)? else { anyhow::bail!("no login") };
        let stubs = Stubs::new(cluster.grpc_of(0), None)?.with("authorization", &login)?;
        stubs.publish(vec![record("in", user)], false)?;
        let mut stream = stubs.subscribe(subscription(user, "in"))?;
        stream.until_records(1)?;
        Ok((stubs, stream, secured.client(user)?))
    };
    let (mut stays, mut goes) = (open("stays")?, open("goes")?);
    let mechanism = crate::rights::login::upsertion("goes").mechanism;
    let deletions = vec![ScramCredentialDeletion { name: "goes".into(), mechanism }];
    secured.admin.ask(0, m::AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() })?;
    semel_tests::wait::until("the connection is closed", Duration::from_secs(60), || {
        Ok(goes.2.ask(9, m::MetadataRequest::default()).err())
    })?;
    ensure!(goes.1.failure()?.code() == Code::Unavailable);
    ensure!(
        goes.0
            .publish(vec![record("in", "x")], false)
            .is_err_and(|status| status.code() == Code::Unauthenticated)
    );
    stays.2.ask(9, m::MetadataRequest::default())?;
    stays.0.publish(vec![record("in", "x")], false)?;
    stays.1.until_records(3)
}
