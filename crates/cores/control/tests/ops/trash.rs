//! Deleted topics that can be restored.

use semel_control::{
    Config, Error, Request,
    ops::{
        delete_topics::{DeleteTopics, TopicRef},
        trash::{EmptyTrash, RestoreTopic},
    },
};
use semel_metadata::DirectoryId;
use semel_model::{Millis, Timestamp, TopicId};

use super::bench::Bench;

pub(crate) fn delete(bench: &mut Bench, name: &str) -> TopicId {
    let id = bench.first(name).topic;
    bench.ask(Request::TrashTopics(DeleteTopics { topics: vec![TopicRef::Id(id)] }, Millis(1000))).unwrap();
    id
}

pub(crate) fn restore(bench: &mut Bench, id: TopicId) -> Result<(), Error> {
    bench.ask(Request::RestoreTopic(RestoreTopic { id, replace: None })).map(drop)
}

#[test]
fn a_topic_comes_back_under_a_new_leadership_until_its_time_is_over() {
    let mut bench = Bench::with_brokers(2);
    bench.topic_on("t", &[1, 2]);
    bench.set("t", "retention.ms", "5");
    let id = delete(&mut bench, "t");
    assert!(bench.image().topic_by_name("t").is_none());
    bench.fence(1);
    bench.now = Timestamp(999);
    bench.ask(Request::EmptyTrash(EmptyTrash)).unwrap();
    restore(&mut bench, id).unwrap();
    bench.rejoin(2, semel_model::Completeness::Complete);
    assert_eq!((bench.first("t").topic, bench.state("t").as_str()), (id, "2 2 [2]"));
    assert_eq!(bench.image().topic_configs("t").get("retention.ms").map(|value| &**value), Some("5"));
    assert!(matches!(restore(&mut bench, id), Err(Error::UnknownTopicId(_))));

    delete(&mut bench, "t");
    bench.now = Timestamp(1999);
    bench.ask(Request::EmptyTrash(EmptyTrash)).unwrap();
    assert!(matches!(restore(&mut bench, id), Err(Error::UnknownTopicId(_))));
}

#[test]
fn a_replica_that_lost_its_disk_meanwhile_does_not_lead() {
    let start = |bench: &mut Bench, id, disk| {
        let mut registration = Bench::registration(id, disk);
        (registration.broker.directories, registration.earlier_life_is_gone) =
            ([DirectoryId([disk; 16])].into(), true);
        bench.ask(Request::RegisterBroker(registration)).unwrap();
        bench.heartbeat(id, |_| {}).unwrap();
    };
    let mut bench = Bench::with_brokers(0);
    start(&mut bench, 1, 11);
    start(&mut bench, 2, 12);
    bench.topic_on("both", &[1, 2]);
    bench.topic_on("alone", &[1, 2]);
    assert_eq!(bench.isr("alone", &[1]), "ok");
    let [both, alone] = ["both", "alone"].map(|name| delete(&mut bench, name));
    start(&mut bench, 1, 13);
    restore(&mut bench, both).unwrap();
    restore(&mut bench, alone).unwrap();
    bench.rejoin(2, semel_model::Completeness::Complete);
    assert_eq!([bench.state("both"), bench.state("alone")], ["2 2 [2]", "- 1 [1]"]);
}

#[test]
fn the_trash_holds_no_more_partitions_than_the_cluster_may() {
    let mut bench = Bench::with_config(Config { partitions_max: 2, ..Config::default() });
    bench.start(1);
    let ids = [1, 2, 3].map(|now| {
        bench.now = Timestamp(now);
        bench.topic_on("t", &[1]);
        delete(&mut bench, "t")
    });
    assert_eq!(ids.map(|id| bench.image().trashed(id).is_some()), [false, true, true]);
    restore(&mut bench, ids[1]).unwrap();
    assert!(matches!(restore(&mut bench, ids[2]), Err(Error::TopicAlreadyExists(_))));
}
