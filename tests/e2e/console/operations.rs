//! The overview, and changes of topics, groups, dead letters and quotas.

use anyhow::Result;
use semel_client::{DeadLetter, GroupPosition, NewRecord, Offset, PartitionIndex, ProducerConfig};
use serde_json::json;

use super::Stage;
use super::browser::each;

#[test]
fn topics_groups_and_dead_letters_are_shown_and_changed() -> Result<()> {
    let mut stage = Stage::start(&["--set=semel.topic.restore.window.ms=600000"])?;
    for (name, partitions) in [("orders", 2), ("orders.dlq", 1), ("scratch", 3)] {
        stage.create_topic(name, partitions)?;
    }
    stage.browser.get("traffic")?;
    stage.runtime.block_on(async {
        let producer = stage.client.producer(ProducerConfig::default()).await?;
        for cause in ["bad field 1", "bad field 22", "timeout"] {
            let record = NewRecord { value: Some(cause.into()), ..NewRecord::default() };
            let (topic, partition) = ("orders".to_owned(), Some(PartitionIndex(1)));
            let letter =
                DeadLetter { topic, partition, cause: cause.to_owned(), record, ..DeadLetter::default() };
            producer.send(letter.write().to("orders.dlq")).await?.await?;
        }
        stage
            .client
            .group("../a b")
            .commit(&[GroupPosition::new("orders", PartitionIndex(1), Offset(0))])
            .await
    })?;
    let browser = &mut stage.browser;

    assert_eq!(browser.get("dead-letter-topics")?["topics"], json!(["orders.dlq"]));
    let row = json!({"topic": "orders.dlq", "from": "orders", "cause": "bad field #", "exact": true, "preview": true});
    let preview = browser.post("dead-letters/replay", &row)?;
    assert_eq!(preview["replayed"], 2);
    // It comes after the preview, and so stays.
    let headers = [("topic", "orders"), ("cause", "bad field 3")]
        .map(|(key, text)| json!({"key": format!("semel.dead-letter.{key}"), "value": {"text": text}}));
    browser.post("records/produce", &json!({"topic": "orders.dlq", "headers": headers}))?;
    let mut replay = row;
    (replay["preview"], replay["ends"]) = (false.into(), preview["ends"].clone());
    for replayed in [2, 0] {
        assert_eq!(browser.post("dead-letters/replay", &replay)?["replayed"], replayed);
    }
    assert_eq!(
        browser.get("dead-letters?topic=orders.dlq&from=orders&cause=bad&exact=true")?["letters"]["total"],
        0
    );
    let letters = browser.get("dead-letters?topic=orders.dlq&offset=1")?;
    assert_eq!(each(&letters["summary"], "/cause"), json!(["bad field #", "timeout"]));
    assert_eq!(each(&letters["letters"]["rows"], "/replayed"), json!([true, false, false]));

    // Two records and a marker.
    let groups = browser.until("topic/groups?name=orders", |page| page["rows"][0]["lag"] == 2)?;
    assert_eq!(each(&groups["rows"], "/id"), json!(["../a b"]));
    let preview = json!({"id": "../a b", "topic": "orders", "preview": true, "to": "99", "partitions": [1]});
    assert_eq!(
        browser.post("group/reset", &preview)?["changes"],
        json!([{"partition": 1, "before": 0, "after": 3}])
    );
    assert_eq!(browser.get("group?id=../a+b")?["lag"], 2);
    browser.post("group/reset", &json!({"id": "../a b", "topic": "orders", "preview": false, "offsets": [{"partition": 1, "offset": 2}]}))?;
    assert_eq!(browser.get("group?id=../a+b")?["lag"], 0);
    for _ in 0..3 {
        browser.post("records/produce", &json!({"topic": "orders", "partition": 1}))?;
    }
    let groups = browser.get("groups?sort=lag&desc=true")?;
    // The other two hold the replay's progress.
    assert_eq!((&groups["rows"][0]["id"], &groups["total"]), (&json!("../a b"), &json!(3)));
    browser.post("group/delete", &json!({"id": "../a b", "confirm": "../a b"}))?;
    assert_eq!(browser.open("group?id=../a+b")?.failure()?, "404 NOT_FOUND");

    let page = browser.get("topics?q=ORD&sort=partitions&desc=true&limit=1")?;
    assert_eq!(
        (&page["total"], each(&page["rows"], "/name"), &page["rows"][0]["offsets"]),
        (&json!(2), json!(["orders"]), &json!(6))
    );
    assert!(page["rows"][0]["sizeBytes"].as_i64() > Some(0), "{page}");
    let retention = |value| json!({"name": "scratch", "settings": {"retention.ms": value}});
    assert_eq!(browser.try_post("topic/settings", &retention("soon"))?.failure()?, "400 INVALID_CONFIG");
    browser.post("topic/settings", &retention("7200000"))?;
    browser.post("topic/partitions", &json!({"name": "scratch", "count": 4}))?;
    browser.post("topic/delete", &json!({"name": "scratch", "confirm": "scratch"}))?;
    let deleted = browser.get("deleted-topics")?;
    browser.post("topic/restore", &json!({"id": deleted["rows"][0]["id"]}))?;
    assert_eq!(browser.get("topic?name=scratch")?["partitions"], 4);
    assert!(browser.get("topic/settings?name=scratch")?.to_string().contains("7200000"));
    for bad in [json!({"name": "a", "partitions": 0}), json!({"name": "a", "partition": 1})] {
        assert_eq!(browser.try_post("topic/create", &bad)?.failure()?, "400 BAD_REQUEST");
    }

    browser
        .post("quota/set", &json!({"entity": "users/billing", "rates": {"producer_byte_rate": 1_000_000}}))?;
    assert_eq!(
        browser.get("quotas")?["rows"],
        json!([{"entity": "users/billing", "rates": {"producer_byte_rate": 1e6}}])
    );
    let cluster = browser.get("cluster")?;
    assert_eq!(
        (&cluster["topics"], &cluster["partitions"], &cluster["controllers"][0]["role"]),
        (&json!(3), &json!(7), &json!("leader"))
    );
    assert!(browser.get("health")?["causes"].is_array());
    let shards = browser.get("shards")?;
    assert_eq!(shards["group"]["shards"][0]["owner"], stage.node.addresses().grpc.to_string());
    let traffic = browser.until("traffic", |traffic| traffic["points"][0].is_object())?;
    let point = &traffic["points"][0];
    assert!(point["recordsIn"].as_f64() > Some(0.0) && point["produceP99Ms"].as_f64() > Some(0.0), "{point}");
    Ok(())
}
