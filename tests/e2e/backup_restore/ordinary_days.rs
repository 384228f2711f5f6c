//! Backups under interruptions, slips and limits, and the restore of one topic.

use std::process::Stdio;

use super::*;

fn lines(count: usize, width: usize) -> String {
    (0..count).map(|n| format!("{n:0width$}\n")).collect()
}

fn log_bytes(dir: &Path) -> Vec<u8> {
    let mut logs: Vec<_> =
        fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    logs.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.sort();
    logs.iter().flat_map(|path| fs::read(path).unwrap_or_default()).collect()
}

/// Runs a throttled command until `has_progressed`, and kills it.
fn interrupt(words: &str, has_progressed: impl Fn() -> Result<bool>) -> Result<()> {
    let mut command = Command::new(binary("semel")?);
    let mut child =
        command.args(words.split_whitespace()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let waited = wait::until("progress", LIMIT, || Ok(has_progressed()?.then_some(())));
    let has_ended = child.try_wait()?.is_some();
    child.kill()?;
    child.wait()?;
    ensure!(!has_ended, "it was not interrupted");
    waited
}

#[test]
fn a_killed_restore_keeps_its_cut_and_continues_inside_a_partition() -> Result<()> {
    let store = Store::new()?;
    let node = store.node("")?;
    let (at, mut client) = (node.addresses().grpc, Client::open(node.kafka())?);
    semel(at, "topic create t -p 1 --set segment.bytes=1MiB", "")?;
    semel(at, "topic create open -p 1", "")?;
    let producer = client.init_transactions("open")?;
    assert_eq!(client.produce_in(12, "open", producer, "open", 0, 0)?, (E::None, 0));
    semel(at, "produce t", &lines(1500, 1000))?;
    store.next_cut()?;
    for _ in 0..6 {
        semel(at, "produce t", &lines(1000, 1000))?;
        store.next_cut()?;
    }
    client.delete_before("t", 0, 5)?;
    let cut = store.next_cut()?;

    let to = node.scratch().join("nodes");
    let restore =
        format!("restore --to {} --brokers 1,2 --replication-factor 2 --offset-gap 10", to.display());
    let (first, second) = (to.join("broker-1/t-0"), to.join("broker-2/t-0"));
    interrupt(&format!("backup {restore} --from {} --rate 1MB", store.url()), || {
        Ok(log_bytes(&second).len() > 2 << 20)
    })?;
    semel(at, "topic delete --yes t", "")?;
    semel(at, "config set --yes semel.backup.retention.ms=1", "")?;
    let oldest = || anyhow::Ok(store.json("list")?[0]["cut"].as_u64());
    wait::until("older cuts to expire", LIMIT, || {
        Ok(oldest()?.filter(|oldest| Some(*oldest) >= cut["cut"].as_u64()))
    })?;
    // What is written need not be downloaded again.
    flip(&find(store.0.path(), &format!("{:01000}", 1000)).context("the record's object")?)?;

    let report = store.json(&restore)?;
    assert_eq!(report["first_aborted_offsets"], serde_json::json!({"open-0": 0}));
    let source = log_bytes(&node.partition_dir("open", 0)?);
    ensure!(
        log_bytes(&to.join("broker-1/open-0")).starts_with(&source)
            && log_bytes(&first) == log_bytes(&second)
    );
    wait::until("the cut to expire", LIMIT, || {
        Ok(oldest()?.filter(|oldest| Some(*oldest) > report["cut"].as_u64()))
    })?;

    // As after a kill in the last step.
    fs::rename(to.join("broker-2/restore.finished"), to.join("broker-2/restore.unfinished"))?;
    assert_eq!(store.json(&restore)?["already_restored"], true);

    let mut cluster = Cluster::planned(Programs::default(), [1, 2, 1], &[])?;
    for (from, dir) in [("controller-1", "c1"), ("broker-1", "b1"), ("broker-2", "b2")] {
        drop(fs::remove_dir(cluster.path(dir)));
        fs::rename(to.join(from), cluster.path(dir))?;
    }
    cluster.start_nodes(&cluster.nodes())?;
    cluster.await_in_sync("t", 2)?;
    semel(cluster.grpc_of(0), "produce open", "new")?;
    assert_eq!(read(cluster.grpc_of(0), "open")?, "12:new,");
    let expected = lines(1500, 1000)[5 * 1001..].to_owned() + &lines(1000, 1000).repeat(6);
    ensure!(semel(cluster.grpc_of(0), "consume t -eq", "")? == expected);
    Ok(())
}

#[test]
fn one_topic_is_restored_into_the_running_cluster() -> Result<()> {
    let store = Store::new()?;
    let node = store.node("")?;
    let (at, mut client) = (node.addresses().grpc, Client::open(node.kafka())?);
    let tiered = "--set remote.storage.enable=true --set local.retention.ms=1 --set retention.bytes=1GiB";
    semel(at, &format!("topic create t -p 1 --set message.timestamp.type=LogAppendTime {tiered}"), "")?;
    semel(at, "produce t", "deleted\ntiered")?;
    client.delete_before("t", 0, 1)?;
    let segment = node.partition_dir("t", 0)?.join(format!("{:020}.log", 0));
    wait::until("the end of the local copy", LIMIT, || Ok((!segment.exists()).then_some(())))?;
    for (name, outcome) in [("aborted", Some(false)), ("committed", Some(true)), ("open", None)] {
        if outcome.is_none() {
            semel(at, "produce t", "read")?;
            read(at, "t -g g")?;
            semel(at, "produce t", "unread")?;
        }
        let producer = client.init_transactions(name)?;
        assert_eq!(client.produce_in(12, name, producer, "t", 0, 0)?.0, E::None);
        if let Some(commits) = outcome {
            assert_eq!(client.end(5, name, producer, commits)?.0, E::None);
            wait::until("the marker", LIMIT, || {
                Ok((client.latest("t", 0, READ_COMMITTED)? == 4 + 2 * i64::from(commits)).then_some(()))
            })?;
        }
    }
    let records =
        |topic: &str| semel(at, &format!("consume {topic} -eq --isolation committed -f %T:%s,"), "");
    let (before, cut) = (records("t")?, store.next_cut()?);
    assert_eq!(before.matches(',').count(), 4, "{before}");
    semel(at, "produce t", "bad deploy")?;

    let restore = format!("restore-topic t --server {at} --cut {}", cut["cut"]);
    refused(&store.backup(&format!("{restore} --dry-run"))?, "topic t exists")?;
    refused(&store.backup(&format!("{restore} --resume"))?, "not one that an interrupted restore has left")?;
    let report = store.json(&format!("{restore} --as before --client-id restore"))?;
    assert_eq!([&report["records"], &report["suspended_retention_bytes"]], [4, 1 << 30]);
    assert_eq!(records("before")?, before);
    ensure!(semel(at, "topic configs before --changed", "")?.contains("LogAppendTime"));

    semel(at, "queue create q --topic t", "")?;
    semel(at, "topic delete --yes t", "")?;
    store.next_cut()?;
    refused(&store.backup(&format!("restore-topic t --server {at}"))?, "has no topic")?;
    refused(
        &store.backup(&format!("restore-topic __queue.q --as q --server {at}"))?,
        "the state of a queue",
    )?;
    refused(&store.backup(&restore)?, "queue q reads topic t")?;
    semel(at, "queue delete --yes q", "")?;
    store.json(&format!("{restore} --groups"))?;
    assert_eq!(read(at, "t -g g")?, "3:unread,");
    Ok(())
}

#[test]
fn a_restored_topic_remembers_its_idempotency_keys_and_has_every_use_of_one() -> Result<()> {
    let store = Store::new()?;
    let node = store.node("")?;
    let at = node.addresses().grpc;
    let send_orders =
        |topic: &str| semel(at, &format!("produce {topic} --idempotency-key-prefix order"), &lines(20, 2));
    let send_unchecked = |topic: &str| {
        let send =
            |key: &str, values| semel(at, &format!("produce {topic} -H idempotency-key={key}"), values);
        send("reused", "same\nsame\nother").and_then(|_| send(&"long".repeat(100), "invalid"))
    };
    semel(at, "topic create given -p 2", "")?;
    send_orders("given")?;
    semel(at, "topic create t -p 1 --set semel.idempotency.keys=false", "")?;
    send_unchecked("t")?;
    semel(at, "topic alter --yes t --set semel.idempotency.keys=true", "")?;
    wait::until("keys to be checked", LIMIT, || Ok(send_orders("t").ok()))?;
    semel(at, "topic add-partitions t --total 3", "")?;

    // The keys of this one's first records have expired, so it is copied in two parts.
    semel(
        at,
        "topic create brief -p 1 --set semel.idempotency.keys=true --set semel.idempotency.window.ms=1",
        "",
    )?;
    send_orders("brief")?;
    let manifest = node.partition_dir("brief", 0)?.join("semel-keys");
    semel(at, "topic alter brief --set semel.idempotency.window.ms=2", "")?;
    wait::until("the keys to be sealed", LIMIT, || {
        Ok(fs::read(&manifest).ok().filter(|bytes| bytes.get(8..16) == Some(&20_i64.to_be_bytes())))
    })?;
    semel(at, "produce brief", "read\nunread")?;
    read(at, "brief -g g -c 21")?;

    store.next_cut()?;
    for topic in ["t", "given", "brief"] {
        // Partitions are read in any order.
        let records = |topic: &str| {
            let printed = semel(at, &format!("consume {topic} -eq -f %p:%o:%h:%s,"), "")?;
            let mut records: Vec<_> = printed.split(',').map(str::to_owned).collect();
            records.sort();
            anyhow::Ok(records)
        };
        store.json(&format!("restore-topic {topic} --as {topic}-copy --groups --server {at}"))?;
        if topic != "brief" {
            send_orders(&format!("{topic}-copy"))?;
        }
        assert_eq!(records(&format!("{topic}-copy"))?, records(topic)?);
    }
    assert_eq!(read(at, "brief-copy -g g")?, "21:unread,");
    Ok(())
}

#[test]
fn a_restored_topic_takes_no_offsets_of_its_namesake_and_its_keys_outlast_the_copy() -> Result<()> {
    let store = Store::new()?;
    let node = store.node("")?;
    let at = node.addresses().grpc;
    semel(at, "topic create t -p 1", "")?;
    semel(at, "produce t", "old\nolder")?;
    read(at, "t -g g")?;
    semel(at, "topic delete --yes t", "")?;
    semel(
        at,
        "topic create t -p 1 --set semel.idempotency.keys=true --set semel.idempotency.window.ms=1",
        "",
    )?;
    let send =
        |topic: &str| semel(at, &format!("produce {topic} --idempotency-key-prefix n"), &lines(1500, 1000));
    send("t")?;

    // Nothing tells a user whether an earlier run has created the topic.
    let restore = format!(
        "restore-topic t --as copy --resume --groups --server {at} --cut {}",
        store.next_cut()?["cut"]
    );
    store.json(&restore)?;
    send("copy")?;
    ensure!(semel(at, "consume copy -g g -eq", "")? == lines(1500, 1000));
    Ok(())
}

#[test]
fn uploads_keep_to_their_rate_and_a_killed_restore_of_a_topic_doubles_nothing() -> Result<()> {
    let store = Store::new()?;
    let node = store.node("")?;
    let at = node.addresses().grpc;
    semel(at, "topic create t -p 1", "")?;
    semel(at, "config set semel.backup.max.bytes.per.second=1MB", "")?;
    let (began, mut expected) = (clock::unix_ms(), String::new());
    for count in 1000..1004 {
        semel(at, "produce t", &lines(count, 1000))?;
        expected += &lines(count, 1000);
        store.next_cut()?;
    }
    read(at, "t -g g -c 7")?;
    ensure!(clock::unix_ms() - began > 3000);

    let restore = format!("restore-topic t --as copy --server {at} --cut {}", store.next_cut()?["cut"]);
    let has_records = || Ok(read(at, "copy -c 1").is_ok_and(|found| !found.is_empty()));
    interrupt(&format!("backup {restore} --from {} --rate 400KB", store.url()), has_records)?;
    // A group that has gone on since an earlier run is not set back.
    assert_eq!(read(at, "copy -g g -c 1")?.len(), 1003);
    store.json(&format!("{restore} --resume --groups"))?;
    ensure!(read(at, "copy -g g -c 1")?.starts_with("1:"));
    ensure!(semel(at, "consume copy -eq", "")? == expected);

    let restore = restore.replace("--as copy", "--as replaced");
    let ended = std::thread::scope(|scope| {
        let running = scope.spawn(|| store.backup(&format!("{restore} --rate 400KB")));
        wait::until("the topic", LIMIT, || Ok(semel(at, "topic describe replaced", "").ok()))?;
        semel(at, "topic delete --yes replaced", "")?;
        semel(at, "topic create replaced -p 1", "")?;
        running.join().expect("the restore's thread")
    })?;
    refused(&ended, "topic replaced")?;
    Ok(())
}

#[test]
fn a_schema_that_was_deleted_after_the_cut_comes_back() -> Result<()> {
    let (store, registry) = (Store::new()?, format!("127.0.0.1:{}", free_port()?));
    let mut node = store.node(&format!("--registry {registry}"))?;
    let at = node.addresses().grpc;
    let run = |words: &str, input: &str| semel(at, &format!("{words} --registry http://{registry}"), input);
    semel(at, "topic create t -p 1", "")?;
    run("schema register t-value - --type avro", "\"int\"")?;
    run("produce t --encode", "42")?;
    semel(at, "topic alter t --set semel.value.schema.validation=id", "")?;
    let cut = store.next_cut()?;
    assert_eq!(store.json(&format!("restore-topic t --as other --server {at}"))?["records"], 1);
    run("schema delete --yes t-value --permanent", "")?;
    store.next_cut()?;
    let report = store.replace(&mut node, &format!("--cut {}", cut["cut"]))?;
    ensure!(report["notes"].to_string().contains("t-value"), "{report}");
    wait::until("the schema", LIMIT, || Ok(run("consume t -eq", "").ok().filter(|found| found == "42\n")))?;
    ensure!(!crate::logins::log(&node)?.contains("may have lost records"));
    Ok(())
}

#[test]
fn a_cluster_on_empty_disks_leaves_the_backup_of_its_id_alone() -> Result<()> {
    let store = Store::new()?;
    let mut node = store.node("")?;
    semel(node.addresses().grpc, "topic create t -p 1", "")?;
    let lost = store.next_cut()?;
    node.kill()?;
    let (cuts, path) = (store.json("list")?, store.0.path());
    let mut empty = store.node("--set semel.backup.retention.ms=1")?;
    let own = store.next_cut()?;
    empty.kill()?;
    // As if both had the same id.
    fs::remove_dir_all(path.join(text(&own["cluster_id"])))?;
    fs::rename(path.join(text(&lost["cluster_id"])), path.join(text(&own["cluster_id"])))?;
    empty.launch()?;
    wait::until("the health cause", LIMIT, || {
        let health = run(&format!("--server {} cluster health", empty.addresses().grpc), "")?;
        Ok(health.stdout.contains("an earlier cluster with the same cluster id").then_some(()))
    })?;
    empty.stop()?;
    assert_eq!(store.json("list")?.as_array().map(Vec::len), cuts.as_array().map(Vec::len));
    Ok(())
}

#[test]
fn expired_records_leave_the_disk_and_the_last_cut_ages_while_the_store_is_away() -> Result<()> {
    const AGE: &str = "semel_broker_backup_last_cut_age_seconds";
    let store = Store::new()?;
    let mut node = store.node("")?;
    let at = node.addresses().grpc;
    semel(at, "topic create t -p 1 --set remote.storage.enable=true --set retention.ms=1s", "")?;
    store.next_cut()?;
    fs::rename(store.0.path(), node.scratch().join("away"))?;
    semel(at, "produce t", "a")?;
    let segment = node.partition_dir("t", 0)?.join(format!("{:020}.log", 0));
    wait::until("the record to expire", LIMIT, || Ok((!segment.exists()).then_some(())))?;

    let age = |node: &Dev| semel_tests::http::metric(node.addresses().http, AGE);
    let before = wait::until("an overdue cut", LIMIT, || Ok(Some(age(&node)?).filter(|age| *age > 12.0)))?;
    node.stop()?;
    node.launch()?;
    let after = wait::until("the age", LIMIT, || Ok(Some(age(&node)?).filter(|age| *age > 0.0)))?;
    ensure!(after >= before, "{after} s");
    Ok(())
}
