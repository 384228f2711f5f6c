//! Records with their states; the transaction that holds them back; paging, searching and exporting.

use anyhow::{Context as _, Result};
use semel_client::{
    Codec, GroupPosition, Offset, PartitionIndex, ProducerConfig, ProducerRecord, Timestamp, Transaction,
    Transactional,
};
use serde_json::{Value, json};

use super::Stage;
use super::browser::each;

/// Begins a transaction with one record, which gets this offset.
fn begin<'a>(
    stage: &Stage,
    producer: &'a mut Transactional,
    offset: i64,
    value: &str,
) -> Result<Transaction<'a>> {
    let transaction = stage.runtime.block_on(producer.begin())?;
    stage.runtime.block_on(transaction.send(ProducerRecord::to("orders").value(value)))?;
    await_offset(stage, offset).map(|()| transaction)
}

fn await_offset(stage: &Stage, offset: i64) -> Result<()> {
    let is_there = |topic: &Value| topic["partitionPage"]["rows"][0]["highWatermark"] == offset + 1;
    stage.browser.clone().until("topic?name=orders", is_there).map(drop)
}

#[test]
fn records_are_marked_also_behind_an_open_transaction() -> Result<()> {
    let mut stage = Stage::start(&[])?;
    stage.create_topic("orders", 1)?;
    let (mut quick, mut slow) = (stage.producer("quick")?, stage.producer("slow")?);
    let at_start = GroupPosition::new("orders", PartitionIndex(0), Offset(0));
    stage.runtime.block_on(stage.client.group("billing").commit(&[at_start]))?;
    let ended = |producer: &mut Transactional, offset, value: &str, commits| {
        let transaction = begin(&stage, producer, offset, value)?;
        stage.runtime.block_on(async {
            if commits { transaction.commit().await } else { transaction.abort().await }
        })?;
        await_offset(&stage, offset + 1)
    };
    ended(&mut quick, 0, "paid", true)?;
    ended(&mut quick, 2, "void", false)?;
    let open = begin(&stage, &mut slow, 4, "pending")?;
    // So large that its marker is in a later fetch.
    ended(&mut quick, 5, &"x".repeat(200_000), false)?;
    ended(&mut quick, 7, "late", true)?;

    let browser = &mut stage.browser;
    let records = browser.get("records?topic=orders")?["records"].take();
    let (committed, aborted) = ("committed", "aborted");
    let states =
        json!([committed, committed, aborted, aborted, "open", aborted, aborted, committed, committed]);
    assert_eq!(each(&records, "/state"), states);
    assert_eq!(
        each(&records, "/marker"),
        json!([null, "commit", null, "abort", null, null, "abort", null, "commit"])
    );
    assert_eq!(each(&records, "/held"), json!([false, false, false, false, true, true, true, true, true]));
    assert_eq!((&records[5]["truncated"], &records[5]["value"]["size"]), (&json!(true), &json!(200_000)));
    for offset in 0..9 {
        let alone = browser.get(&format!("record?topic=orders&partition=0&offset={offset}"))?;
        assert_eq!((&alone["state"], &alone["truncated"]), (&states[offset], &json!(false)), "{offset}");
    }
    let found = browser.open("records/search?topic=orders&state=aborted")?.lines()?;
    assert_eq!(
        found.iter().filter_map(|event| event["record"]["offset"].as_i64()).collect::<Vec<_>>(),
        [2, 5]
    );

    let group = browser.get("group?id=billing")?;
    assert_eq!([&group["lag"], &group["blocked"], &group["lagHistory"][0]["lag"]], [1, 5, 1]);
    assert_eq!(each(&browser.get("transactions")?["rows"], "/id"), json!(["slow"]));
    assert_eq!(each(&browser.get("transactions?all=true")?["rows"], "/id"), json!(["quick", "slow"]));
    let transaction = browser.get("transaction?id=slow")?;
    assert_eq!(each(&transaction["partitions"], "/firstOffset"), json!([4]));
    assert_eq!(each(&transaction["waitingGroups"], "/group"), json!(["billing"]));
    assert_eq!(browser.get("explain?kind=txn&name=slow")?["name"], "slow");

    let mut live = browser.open("records/follow?topic=orders")?;
    let abort = |confirm: &str, started: &Value| json!({"id": "slow", "confirm": confirm, "producerEpoch": transaction["producerEpoch"], "startedAt": started});
    assert_eq!(
        browser.try_post("transaction/abort", &abort("", &transaction["startedAt"]))?.failure()?,
        "400 BAD_REQUEST"
    );
    assert_eq!(
        browser.try_post("transaction/abort", &abort("slow", &json!(1)))?.failure()?,
        "409 TRANSACTION_CHANGED"
    );
    assert_eq!(
        browser.post("transaction/abort", &abort("slow", &transaction["startedAt"]))?["aborted"],
        true
    );
    let outcome = live.event("outcome")?;
    assert_eq!((&outcome["state"], &outcome["producerId"]), (&json!(aborted), &records[4]["producerId"]));
    assert_eq!(live.event("record")?["record"]["marker"], "abort");
    assert_eq!(browser.get("record?topic=orders&partition=0&offset=4")?["state"], aborted);
    stage.runtime.block_on(async { drop(open) });
    Ok(())
}

#[test]
fn pages_searches_and_exports_have_each_record_once() -> Result<()> {
    const COUNT: i64 = 90;
    let mut stage = Stage::start(&[])?;
    stage.create_topic("events", 3)?;
    let began = stage.client.now().get() - 60_000;
    stage.runtime.block_on(async {
        let producer =
            stage.client.producer(ProducerConfig { codec: Codec::Zstd, ..ProducerConfig::default() }).await?;
        for number in 0..COUNT {
            let (key, value) = (format!("key-{number}"), format!("={number}"));
            // Uneven partitions, and times that are not in order.
            let (partition, time) =
                (PartitionIndex([0, 0, 0, 1, 2][number as usize % 5]), Timestamp(began + number * 7 % 40));
            let record =
                ProducerRecord::to("events").key(&key).value(&value).partition(partition).timestamp(time);
            drop(
                producer
                    .send(record.header("kind", if number % 10 == 0 { "Refund" } else { "sale" }))
                    .await?,
            );
        }
        producer.flush().await
    })?;
    let browser = &mut stage.browser;
    let keys = |records: Vec<Value>| {
        let mut keys: Vec<i64> = records
            .iter()
            .filter_map(|record| record["key"]["text"].as_str()?.strip_prefix("key-")?.parse().ok())
            .collect();
        keys.sort_unstable();
        keys
    };
    for (from, direction) in [("latest", "older"), ("earliest", "newer")] {
        let (mut all, mut query) = (Vec::new(), Some(format!("from={from}")));
        for _ in 0..13 {
            let page =
                browser.get(&format!("records?topic=events&limit=7&{}", query.context("a further page")?))?;
            all.extend(page["records"].as_array().context("records")?.iter().cloned());
            query = page[direction].as_str().map(|cursor| format!("cursor={cursor}"));
        }
        assert_eq!((keys(all), query), ((0..COUNT).collect(), None), "from {from}");
    }
    let page = browser.get("records?topic=events&partition=1&from=-2")?;
    assert_eq!(each(&page["records"], "/offset"), json!([16, 17]));
    let page = browser.get(&format!("records?topic=events&partition=0&limit=1&from=@{}", began + 10))?;
    assert_eq!(each(&page["records"], "/key/text"), json!(["key-2"]));

    let mut search = |query: &str| {
        let events = browser.open(&format!("records/search?topic=events&{query}"))?.lines()?;
        let end = events.last().cloned().context("an end")?;
        anyhow::Ok((keys(events.iter().map(|event| event["record"].clone()).collect()), end))
    };
    let (first, end) = search("header=kind%3Drefund&limit=4")?;
    assert_eq!((first, &end["reason"]), (vec![0, 10, 20, 30], &json!("matches")));
    let (rest, end) =
        search(&format!("header=kind%3Drefund&cursor={}", end["cursor"].as_str().context("a cursor")?))?;
    assert_eq!((rest, &end["reason"]), (vec![40, 50, 60, 70, 80], &json!("complete")));
    assert_eq!(search("key=KEY-89")?.0, [89]);
    assert_eq!(search("text=.*")?.0, [0; 0]);

    assert_eq!(browser.open("records/export?topic=events&format=jsonl")?.lines()?.len(), COUNT as usize);
    let csv = browser.open("records/export?topic=events&format=csv&key=key-89")?;
    assert_eq!(csv.header("content-disposition"), r#"attachment; filename="events.csv""#);
    let csv = csv.text()?;
    assert!(csv.lines().count() == 2 && csv.contains(r#","key-89",text,"'=89",text,"#), "{csv}");

    // Records that the live view has not seen are gone, as they would be skipped in a flood.
    stage.runtime.block_on(stage.client.delete_records("events", PartitionIndex(0), Some(Offset(5))))?;
    assert_eq!(
        browser.open("records/follow?topic=events&partition=0&cursor=f_0.2")?.event("gap")?["partition"],
        0
    );

    let record = json!({"topic": "events", "partition": 2, "key": {"base64": "/wA="}, "headers": [{"key": "<b>", "value": null}]});
    assert_eq!(browser.post("records/produce", &record)?, json!({"partition": 2, "offset": 18}));
    let read = browser.get("record?topic=events&partition=2&offset=18")?;
    assert_eq!(
        (&read["key"]["base64"], &read["value"], &read["headers"]),
        (&json!("/wA="), &Value::Null, &record["headers"])
    );
    for (query, failure) in [
        ("records?topic=events&from=soon", "400 BAD_REQUEST"),
        ("records/search?topic=events&field=a..b", "400 BAD_REQUEST"),
        ("records?topic=events&cursor=x", "400 BAD_REQUEST"),
        ("records?topic=events&partition=3", "404 UNKNOWN_TOPIC_OR_PARTITION"),
        ("records?topic=nothing", "404 UNKNOWN_TOPIC_OR_PARTITION"),
        ("record?topic=events&partition=0&offset=9223372036854775807", "404 NOT_FOUND"),
        ("records/export?topic=events&format=csv&limit=100001", "400 BAD_REQUEST"),
    ] {
        assert_eq!(browser.open(query)?.failure()?, failure, "{query}");
    }
    Ok(())
}

#[test]
fn a_search_from_the_newest_record_merges_partitions_and_resumes() -> Result<()> {
    const COUNT: i64 = 600;
    let mut stage = Stage::start(&[])?;
    stage.create_topic("events", 4)?;
    let began = stage.client.now().get() - 60_000;
    stage.runtime.block_on(async {
        let producer = stage.client.producer(ProducerConfig::default()).await?;
        for number in 0..COUNT {
            let value = json!({"n": number, "rare": number % 97 == 0}).to_string();
            let partition = PartitionIndex([0, 0, 0, 1, 2][number as usize % 5]);
            let record = ProducerRecord::to("events").value(&value).partition(partition);
            drop(producer.send(record.timestamp(Timestamp(began + number))).await?);
            if number % 50 == 0 {
                producer.flush().await?;
            }
        }
        producer.flush().await
    })?;
    for (filter, expected) in [
        ("field=n&limit=70", (0..COUNT).collect::<Vec<_>>()),
        ("field=rare%3Dtrue&limit=2", (0..COUNT).step_by(97).collect()),
        ("field=n%3C30&limit=7", (0..30).collect()),
    ] {
        let (mut found, mut next) = (Vec::new(), Some("from=latest".to_owned()));
        while let Some(start) = next.filter(|_| found.len() <= expected.len()) {
            let events =
                stage.browser.open(&format!("records/search?topic=events&{filter}&{start}"))?.lines()?;
            found.extend(
                events.iter().filter_map(|event| Some(event["record"]["timestamp"].as_i64()? - began)),
            );
            next =
                events.last().context("an end")?["cursor"].as_str().map(|cursor| format!("cursor={cursor}"));
        }
        found.reverse();
        assert_eq!(found, expected, "{filter}");
    }
    Ok(())
}
