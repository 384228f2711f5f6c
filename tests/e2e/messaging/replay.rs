//! Dead-letter records are listed and replayed by the CLI and the console.

use anyhow::{Result, ensure};
use semel_proto::v1::{Header, PublishRecord};
use semel_tests::node::Dev;
use semel_tests::{tools, wait};
use serde_json::json;

use super::FEW_SHARDS;
use super::stubs::{LIMIT, Stubs, record, subscription};
use crate::console::browser::{Browser, each};

/// A node on which group `g` has given up the records `a` and `b` of topic `in`, and has written them to `in.dead`.
struct Stage {
    node: Dev,
    stubs: Stubs,
}

impl Stage {
    fn start() -> Result<Self> {
        let node = Dev::start_with(&FEW_SHARDS)?;
        let stubs = Stubs::new(node.addresses().grpc, None)?;
        ["in", "in.dead"].into_iter().try_for_each(|topic| stubs.create(topic, (1, 1), &[]))?;
        for (offset, value, cause) in [("0", "a", "no stock"), ("1", "b", "wrong address")] {
            let fields = [
                ("topic", "in"),
                ("partition", "0"),
                ("offset", offset),
                ("group", "g"),
                ("error", cause),
                ("cause", cause),
                ("attempts", "1"),
            ];
            let headers = fields.map(|(name, value)| Header {
                key: format!("semel.dead-letter.{name}"),
                value: Some(value.into()),
            });
            let keyed = |topic| PublishRecord { key_text: Some(value.to_owned()), ..record(topic, value) };
            stubs.publish(
                vec![keyed("in"), PublishRecord { headers: headers.into(), ..keyed("in.dead") }],
                false,
            )?;
        }
        wait::until("a coordinator", LIMIT, || Ok(stubs.commit("g", "in", 2).ok()))?;
        Ok(Self { node, stubs })
    }

    fn semel(&self, words: &str) -> Result<String> {
        tools::run(self.node.command(words.split(' '))?, None, LIMIT)?.ok()
    }

    /// The committed values, sorted.
    fn values(&self, topic: &str) -> Result<String> {
        Ok(self.stubs.values(topic, 1)?.join(" "))
    }
}

#[test]
fn the_cli_and_the_console_list_and_replay_dead_letters() -> Result<()> {
    let mut stage = Stage::start()?;
    let mut browser = Browser::of(stage.node.process()?)?;
    let page = browser.until("dead-letters?topic=in.dead", |page| page["letters"]["total"] == 2)?;
    assert_eq!(each(&page["summary"], "/cause"), json!(["no stock", "wrong address"]));
    assert_eq!(browser.get("dead-letter-topics")?["topics"], json!(["in.dead"]));
    let listed = stage.semel("dlq list in.dead")?;
    ensure!(listed.contains("no stock") && listed.contains("wrong address"), "{listed}");

    let mut replay = json!({"topic": "in.dead", "from": "in", "group": "g", "cause": "no stock", "exact": true, "preview": true});
    replay["ends"] = browser.post("dead-letters/replay", &replay)?["ends"].take();
    replay["preview"] = false.into();
    assert_eq!(browser.post("dead-letters/replay", &replay)?["replayed"], 1);
    stage.semel("dlq replay in.dead")?;
    assert_eq!(stage.values("in")?, "a a b b");
    Ok(())
}

#[test]
fn a_replay_repeats_or_overwrites_work_only_if_it_is_forced() -> Result<()> {
    let mut stage = Stage::start()?;
    let mut other = stage.stubs.subscribe(subscription("other", "in"))?;
    other.until_records(2)?;
    other.ack(&other.records[1], Vec::new());
    other.until(|other| !other.committed.is_empty())?;
    stage.semel("queue create jobs --topic in")?;
    stage.stubs.create("retry", (1, 1), &[])?;
    stage.stubs.create("table", (1, 1), &[("cleanup.policy", "compact")])?;
    let mut browser = Browser::of(stage.node.process()?)?;
    let mut request = json!({"topic": "in.dead", "preview": true});
    browser.until("dead-letters?topic=in.dead", |page| page["letters"]["total"] == 2)?;

    let risks =
        ["group other receives records of topic in again", "queue jobs receives records of topic in again"];
    for (words, said) in [
        ("dlq replay in.dead", &risks[..]),
        ("dlq replay in.dead --group g --dry-run", &risks),
        ("dlq replay in.dead --to table", &["compacted"]),
        ("dlq replay in.dead --to in.dead", &["is the dead-letter topic"]),
    ] {
        let output = tools::run(stage.node.command(words.split(' '))?, None, LIMIT)?;
        let has_all = said.iter().chain(&["--force"]).all(|text| output.stderr.contains(text));
        ensure!(output.code == Some(1) && has_all, "{words}: {output:?}");
    }
    for (force, replayed) in [(false, 0), (true, 2)] {
        request["force"] = force.into();
        let preview = browser.post("dead-letters/replay", &request)?;
        let expected = [json!(replayed), json!(2 - replayed), json!(risks)];
        assert_eq!(["replayed", "withheld", "risks"].map(|field| preview[field].clone()), expected);
    }

    stage.semel("dlq replay in.dead --letter 0/0 --to retry")?;
    stage.semel("dlq replay in.dead --force")?;
    other.until_records(3)?;
    assert_eq!([stage.values("in")?, stage.values("retry")?], ["a b b", "a"]);
    Ok(())
}
