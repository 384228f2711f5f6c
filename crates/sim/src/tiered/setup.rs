//! What a seed makes of the cluster and of its tiering.

use std::time::Duration;

use semel_control::{
    Request,
    ops::{
        alter_configs::{AlterConfigs, AlterResource, ConfigOperation, ResourceRef},
        create_topics::{CreateTopics, NewTopic},
        file_settings::RecordFile,
    },
};
use semel_metadata::{Configs, config::FileOwner};
use semel_model::{Millis, TopicPartition};
use semel_partition::Durability;

use crate::{
    Flaw,
    cluster::{Cluster, SINK, SOURCE},
    controller::Controller,
    nemesis::Fault,
    random::Random,
    settings::Settings,
};

const ARCHIVE: &str = "archive";

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    /// `remote.log.manager.task.interval.ms`.
    pub(super) interval: Duration,
    pub(super) object_bytes: u32,
    local_retention: (Millis, u64),
    /// Of the archive.
    pub(super) retention: Option<Millis>,
    /// How many of a thousand requests to the archive are DeleteRecords.
    pub(super) deletions: u64,
    pub(super) has_unclean_elections: bool,
    /// Whether most of the time only one broker can be reached.
    pub(super) isolates_in_turns: bool,
    /// In how many of a thousand steps a leader takes its list for lost.
    pub(super) lost_lists: u64,
}

pub(super) fn draw(seed: u64, flaw: Option<Flaw>, keeps_history: bool) -> (Cluster, Plan) {
    let (mut random, seconds, millis) = (Random::new(seed), Duration::from_secs, Duration::from_millis);
    let mut settings = Settings::draw(&mut random);
    (settings.segment_bytes, settings.journal_bytes) = (4 << 10, random.pick(&[0, 32 << 10]));
    (settings.pace, settings.duration) =
        (millis(random.pick(&[200, 1000])), random.between(seconds(20), seconds(90)));
    // The reference has one clock by which records expire.
    settings.faults.retain(|(fault, _)| *fault != Fault::SetClock);
    let mut plan = Plan {
        interval: millis(random.pick(&[300, 1500])),
        object_bytes: random.pick(&[1, 700, 4096, 4096]),
        local_retention: (Millis(random.pick(&[1, 5000])), random.pick(&[0, 0, 8000])),
        retention: random.pick(&[None, Some(Millis(8000)), Some(Millis(30_000))]),
        deletions: random.pick(&[0, 3, 20]),
        has_unclean_elections: true,
        isolates_in_turns: flaw.is_some() || seed % 4 == 1,
        lost_lists: random.pick(&[0, 50]),
    };
    if plan.isolates_in_turns {
        // Leaders that upload alone, and are then replaced by a replica that was away.
        (settings.brokers, settings.coordinators, settings.partitions) = (3, 0, 1);
        (settings.session_timeout, settings.heartbeat, settings.lag_max) =
            (seconds(3), millis(500), Millis(1000));
        settings.tasks.truncate(1);
        settings.faults.truncate(2);
        settings.faults.push((Fault::PowerCut, seconds(5)));
        settings.faults.iter_mut().for_each(|(_, every)| *every *= 4);
        (settings.durability, settings.duration) = (Durability::Fsync, settings.duration * 2 / 3);
    } else if seed % 4 == 3 {
        // Together with restored metadata, DeleteRecords and unclean elections can need an operator's decision.
        (settings.controllers, plan.deletions, plan.has_unclean_elections) = (1, 0, false);
        settings.faults.iter_mut().for_each(|(_, every)| *every *= 4);
        settings.faults.push((Fault::RestoreBackup, seconds(6)));
    } else {
        settings.faults.extend(
            [Fault::Reassign, Fault::KillBroker].map(|fault| (fault, random.spread(seconds(3), seconds(40)))),
        );
    }
    let bucket_faults = random.pick(&[0, 4, 30]);
    let mut cluster = Cluster::with_settings(seed, random, settings, flaw, keeps_history);
    cluster.world.bucket.faults = bucket_faults;
    cluster.world.history.note(Duration::ZERO, None, None, || format!("{plan:?}"));
    (cluster, plan)
}

/// Starts the cluster, its clients and its faults. Returns the partitions of the source.
pub(super) fn start(cluster: &mut Cluster, plan: &Plan) -> Option<Vec<TopicPartition>> {
    cluster.start_servers();
    let sources = cluster.create_topics()?;
    let names = &[ARCHIVE, SOURCE, SINK][..if cluster.world.settings.coordinators > 0 { 3 } else { 2 }];
    let requests = requests(cluster, plan, names);
    let enable = |cluster: &mut Cluster| {
        let image =
            cluster.controllers.iter().find_map(Controller::image).ok_or("no controller runs")?.clone();
        if names.iter().any(|name| !image.topic_configs(name).contains_key("remote.storage.enable")) {
            requests.iter().for_each(|request| cluster.ask_controllers(request));
            return Err("not all topics are tiered".to_owned());
        }
        cluster.name_topics(&image);
        let partitions =
            names.iter().filter_map(|name| image.topic_by_name(name)).flat_map(|topic| topic.iter());
        cluster.world.truth.tiered.logs = partitions.map(|(id, _)| (id, Default::default())).collect();
        cluster.world.truth.tiered.archive = image.topic_by_name(ARCHIVE).map(|topic| topic.id);
        Ok(())
    };
    cluster.settle(enable, "topics can be tiered");
    cluster.world.settings.duration += cluster.world.now;
    cluster.begin_clients(&sources);
    cluster.begin_faults();
    Some(sources)
}

fn requests(cluster: &Cluster, plan: &Plan, names: &[&str]) -> Vec<Request> {
    let files = cluster.brokers.iter().map(|broker| {
        let settings = Configs::unit("semel.object.store.url".into(), "s3://simulated".into());
        Request::RecordFile(RecordFile { owner: FileOwner::Broker(broker.id), settings })
    });
    let archive = NewTopic {
        name: ARCHIVE.to_owned(),
        partitions: Some(2),
        replication_factor: Some(cluster.world.settings.replication_factor),
        configs: [("min.insync.replicas", "1"), ("semel.durability", "fsync")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..NewTopic::default()
    };
    let (age, bytes) = plan.local_retention;
    let changes = [
        ("remote.storage.enable", "true".to_owned()),
        ("local.retention.ms", age.0.to_string()),
        ("local.retention.bytes", bytes.to_string()),
    ]
    .map(|(name, value)| (name.to_owned(), ConfigOperation::Set(value)));
    let resources = names.iter().map(|name| AlterResource {
        resource: ResourceRef::Topic((*name).to_owned()),
        changes: changes.to_vec(),
        replace: false,
    });
    let create = Request::CreateTopics(CreateTopics { topics: vec![archive], validate_only: false });
    files
        .chain([
            create,
            Request::AlterConfigs(AlterConfigs { resources: resources.collect(), validate_only: false }),
        ])
        .collect()
}
