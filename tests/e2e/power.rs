//! Real power cuts: each process has ext4 in a loop file of its own, and all lose what they had not synced at the same moment.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use semel_kafka_wire::messages::describe_configs::DescribeConfigsResource;
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_model::TopicId;
use semel_tests::disk::SmallDisk;
use semel_tests::load::{append, keyed, set};
use semel_tests::programs::Programs;
use semel_tests::requests;
use semel_tests::rng::Rng;
use semel_tests::routed::Place;
use semel_tests::site::{Shape, Site};
use semel_tests::typed::{Client, READ_COMMITTED};

const LIMIT: Duration = Duration::from_secs(120);
/// What each new topic's `retention.ms` is changed to.
const RETENTION: &str = "123456789012";

#[test]
fn a_node_loses_nothing_that_it_acknowledged() -> Result<()> {
    cut_power(Shape::Node, 6, |_| Ok(()))
}

#[test]
fn a_cluster_loses_nothing_when_every_machine_goes_at_once() -> Result<()> {
    cut_power(Shape::Cluster, 3, |_| Ok(()))
}

#[test]
fn long_power_cuts_of_a_node() -> Result<()> {
    cut_power(Shape::Node, 100, |_| Ok(()))
}

/// A snapshot of hundreds of kilobytes, and thousands of entries.
#[test]
fn long_power_cuts_of_a_cluster_with_large_metadata() -> Result<()> {
    cut_power(Shape::Cluster, 100, |site| {
        let mut client = Client::open(site.kafka()[0])?;
        for number in 0..4200 {
            let topic = format!("large-{}", number % 1500);
            if number < 1500 {
                create(&mut client, &topic)?;
            }
            client.set_configs(2, &topic, &[("retention.bytes", &(1_000_000_000 + number).to_string())])?;
        }
        Ok(())
    })
}

/// A topic whose creation was acknowledged, and whether a change of it was too.
type Made = (String, TopicId, bool);

fn cut_power(shape: Shape, cuts: u32, prepare: fn(&Site) -> Result<()>) -> Result<()> {
    let mut site = Site::planned(shape, Programs::default(), &[])?;
    let disks: Result<Vec<_>> = site.data_dirs().iter().map(|dir| SmallDisk::mount(dir, 1024)).collect();
    let Some(disks) =
        disks?.into_iter().map(|disk| disk.filter(SmallDisk::can_be_slow)).collect::<Option<Vec<_>>>()
    else {
        println!("SKIPPED: this test needs ext4 in loop files");
        return Ok(());
    };
    site.start()?;
    prepare(&site)?;
    let plan = append::Plan { databases: 2, clients: 1, partitions: 2, isolation: READ_COMMITTED, seed: 1 };
    for topic in plan.topics("lists").iter().map(String::as_str).chain(["plain"]) {
        site.create_topic(topic, plan.partitions, "")?;
    }
    site.create_topic("orders", 1, &format!("--set {}", keyed::KEYS_ON))?;
    let brokers = site.kafka();
    let services = keyed::Load::start(&brokers, "orders", cuts.into());
    let (writers, transactions) =
        (set::Load::start(&brokers, "plain", 2), append::Load::start(&brokers, "lists", plan));
    let (mut rng, mut made) = (Rng::new(cuts.into()), Vec::new());
    for cut in 0..=cuts {
        writers.await_more(20, LIMIT).with_context(|| format!("after {cut} cuts"))?;
        transactions.await_more(5, LIMIT).with_context(|| format!("after {cut} cuts"))?;
        services.await_more(10, LIMIT).with_context(|| format!("after {cut} cuts"))?;
        check_topics(&site, &made).with_context(|| format!("after {cut} cuts"))?;
        if cut == cuts {
            break;
        }
        let has_begun = AtomicBool::new(false);
        made.extend(thread::scope(|scope| {
            let admin = scope.spawn(|| make_topics(brokers[0], cut, &has_begun));
            let begun = semel_tests::wait::until("a topic", LIMIT, || {
                Ok(has_begun.load(Ordering::Relaxed).then_some(()))
            });
            // The random moment.
            thread::sleep(Duration::from_micros(rng.below(300_000)));
            let cut = site.pause().and_then(|()| disks.iter().try_for_each(SmallDisk::cut_power));
            site.kill().and(cut).and(begun)?;
            admin.join().map_err(|_| anyhow!("making topics had panicked"))
        })?);
        disks.iter().try_for_each(SmallDisk::restore_power)?;
        site.start().with_context(|| format!("starting after cut {cut}"))?;
    }
    let (written, transacted) = (writers.finish()?, transactions.finish()?);
    println!(
        "{} topics, {} records, {}, {:?}",
        made.len(),
        written.check(&brokers)?,
        services.finish()?.check(&brokers)?,
        transacted.check(&brokers)?
    );
    site.stop()
}

/// Makes and changes topics until the broker is gone.
fn make_topics(broker: SocketAddr, round: u32, has_begun: &AtomicBool) -> Vec<Made> {
    let mut made = Vec::new();
    let Ok(mut client) = Client::open(broker) else { return made };
    for name in (0..30).map(|number| format!("made-{round}-{number}")) {
        let Ok(id) = create(&mut client, &name) else { continue };
        let is_changed = client.set_configs(2, &name, &[("retention.ms", RETENTION)]).is_ok();
        made.push((name, id, is_changed));
        has_begun.store(true, Ordering::Relaxed);
    }
    made
}

fn create(client: &mut Client, name: &str) -> Result<TopicId> {
    let topics = vec![requests::new_topic(name, 1, 1)];
    let created = client
        .ask(7, m::CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() })?
        .topics
        .remove(0);
    ensure!(created.error_code == E::None, "{created:?}");
    Ok(created.topic_id)
}

fn check_topics(site: &Site, made: &[Made]) -> Result<()> {
    let resource = |(name, ..): &Made| DescribeConfigsResource {
        resource_type: 2,
        resource_name: name.as_str().into(),
        configuration_keys: Some(vec!["retention.ms".into()]),
    };
    let (topics, settings) = site.ask(&Place::Anyone, |client| {
        let topics = client.ask(12, m::MetadataRequest { topics: None, ..Default::default() })?.topics;
        let request = m::DescribeConfigsRequest {
            resources: made.iter().map(resource).collect(),
            ..Default::default()
        };
        Ok((E::None, (topics, client.ask(4, request)?.results)))
    })?;
    for ((name, id, is_changed), settings) in made.iter().zip(settings) {
        ensure!(topics.iter().any(|topic| topic.topic_id == *id), "topic {name} is lost");
        ensure!(
            !is_changed || settings.configs[0].value.as_deref() == Some(RETENTION),
            "the change of {name} is lost"
        );
    }
    Ok(())
}
