use clap::Parser;
use semel_bucket::backup::{CutManifest, PartitionCopy};
use semel_metadata::{Configs, config::FileOwner, testing};
use semel_model::{LeaderEpoch, PartitionIndex};

use super::*;

const CUT_TIME: i64 = 1_800_000_000_000;
const TOPIC: TopicId = TopicId::from_bytes([7; 16]);

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    arguments: RestoreArgs,
}

fn set(resource: ConfigResource, name: &str, value: &str) -> Record {
    Record::ConfigChange { resource, key: name.into(), value: Some(value.into()) }
}

/// Has the topic `t` with twelve empty partitions on three brokers.
fn cut(number: u64, records: &[Record]) -> LoadedCut {
    let (mut image, mut partitions) = (ClusterImage::new(), BTreeMap::new());
    let mut apply = |record: &Record| image.apply(MetadataIndex(9), record);
    apply(&testing::topic_created("t", TOPIC));
    for partition in (0..12).map(|index| TopicPartition { topic: TOPIC, partition: PartitionIndex(index) }) {
        let (replicas, leader_epoch, at) = ([1, 2, 3].map(BrokerId), LeaderEpoch(4), Offset::ZERO);
        let state = PartitionState { leader_epoch, ..testing::in_sync(&replicas, 0).to_state(partition) };
        apply(&Record::PartitionState(state));
        let copy = PartitionCopy {
            start: at,
            local_start: at,
            end: at,
            last_stable_offset: at,
            last_epoch: LeaderEpoch::NONE,
            leader_epoch,
            origin: (leader_epoch, at),
            open_before_start: Vec::new(),
            log: Vec::new(),
            key_files: Vec::new(),
        };
        partitions.insert(partition, copy);
    }
    records.iter().for_each(apply);
    let name = CutName { number, time: Timestamp(CUT_TIME), id: number, parent: 0, is_complete: true };
    LoadedCut { cut: CutManifest { name, cluster_id: "old".into(), image: Vec::new(), partitions }, image }
}

fn plan_with(flags: &str, age_ms: i64, data: &LoadedCut, users: &LoadedCut) -> Result<Plan> {
    let Cli { arguments } =
        Cli::try_parse_from(format!("restore --from file:///b --to d {flags}").split_whitespace())?;
    let attempt =
        Attempt { name: arguments.name.clone().unwrap_or_default(), time: Timestamp(CUT_TIME + age_ms) };
    Plan::new(&arguments, Layout::new(&arguments)?, attempt, data, users)
}

fn plan(flags: &str, records: &[Record]) -> Plan {
    plan_with(flags, 0, &cut(1, records), &cut(1, records)).unwrap()
}

fn text(configs: &Configs) -> String {
    joined(configs.iter().map(|(name, value)| format!("{name}={value}")), " ")
}

#[test]
fn nodes_get_one_cluster_id_exactly_if_their_plans_agree() {
    let id = |flags: &str, data, users: LoadedCut| {
        plan_with(flags, 0, &cut(data, &[]), &users).unwrap().cluster_id
    };
    let flags = "--brokers 1,2 --name a --node broker-1";
    let first = id(flags, 1, cut(2, &[]));
    assert_eq!(id("--brokers 2,1 --name a --node controller-1", 1, cut(3, &[])), first);
    assert_ne!(id(flags, 2, cut(2, &[])), first);
    assert_ne!(id(flags, 1, cut(3, &[set(ConfigResource::User("new".into()), "SCRAM-SHA-256", "x")])), first);
    for more in ["--brokers 3", "--controllers 1,2", "--offset-gap 1", "--replication-factor 1"] {
        assert_ne!(id(&format!("{flags} {more}"), 1, cut(2, &[])), first, "{more}");
    }
}

#[test]
fn two_restores_of_one_cut_share_no_producer_ids() {
    let [one, other] = ["a", "b"].map(|name| {
        plan(&format!("--brokers 1 --node broker-1 --name {name}"), &[]).image.next_producer_id().0
    });
    assert!(one.abs_diff(other) > 1 << 30 && one.max(other) < 1 << 52, "{one} {other}");
}

#[test]
fn a_later_restore_begins_beyond_what_an_earlier_one_has_written() {
    const HOUR: i64 = 3_600_000;
    let gap = |flags, age_ms| plan_with(flags, age_ms, &cut(1, &[]), &cut(1, &[])).unwrap().offset_gap;
    assert_eq!(gap("", 2 * HOUR) - gap("", HOUR), 3_600 * 10_000);
    assert_eq!([-HOUR, 0, 9_000 * HOUR].map(|age| gap("", age)), [1_000_000_000, 1_000_000_000, GAP_MAX]);
    assert_eq!(gap("--offset-gap 0", HOUR), 0);
}

#[test]
fn replicas_are_spread_over_brokers_and_racks() {
    let (plan, mut held) = (plan("--brokers 0:a,1:a,2:b,3:b,4:c,5:c", &[]), [0; 6]);
    for (_, replicas) in plan.partitions.iter().map(|saved| plan.placed(saved)) {
        assert_eq!(replicas.iter().map(|id| 1 << (id.0 / 2)).sum::<i32>(), 0b111, "{replicas:?}");
        for id in replicas {
            held[id.0 as usize] += 1;
        }
    }
    assert_eq!(held, [6; 6]);
}

#[test]
fn impossible_layouts_are_refused() {
    for (flags, why) in [
        ("--brokers 1,1:a", "broker-1 is listed twice"),
        ("--brokers 1 --name a --node controller-2", "not among"),
        ("--replication-factor 2", "larger than the number of brokers"),
        ("--brokers 1 --name ../a --node broker-1", "letters, digits"),
    ] {
        let error = plan_with(flags, 0, &cut(1, &[]), &cut(1, &[])).err().unwrap().to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn settings_fit_fewer_brokers_and_outlast_the_old_files() {
    let settings = Configs::unit("semel.idempotency.keys".into(), "true".into());
    let plan = plan(
        "--brokers 1,2",
        &[
            set(ConfigResource::Cluster, "min.insync.replicas", "3"),
            set(ConfigResource::Broker(BrokerId(1)), "log.retention.ms", "-1"),
            Record::FileSettings { owner: FileOwner::Controller, settings },
        ],
    );
    assert_eq!(text(plan.image.cluster_configs()), "min.insync.replicas=2");
    assert_eq!(
        text(plan.image.topic_configs("t")),
        "min.insync.replicas=2 retention.ms=-1 semel.idempotency.keys=true"
    );
}

#[test]
fn size_retention_is_suspended_only_for_a_compacted_topic() {
    for (policy, limit) in [("compact,delete", "-1"), ("compact", "9"), ("delete", "9")] {
        let of_topic = |name, value| set(ConfigResource::Topic(TopicName::new("t").unwrap()), name, value);
        let plan = plan("", &[of_topic("cleanup.policy", policy), of_topic("retention.bytes", "9")]);
        assert_eq!(
            text(plan.image.topic_configs("t")),
            format!("cleanup.policy={policy} retention.bytes={limit}")
        );
    }
}

#[test]
fn a_pause_of_retention_goes_on() {
    let restore = Record::Restore(semel_metadata::history::Restore {
        index: MetadataIndex(5),
        first_epoch: 4,
        first_producer_id: semel_model::ProducerId(1),
        brokers: [BrokerId(4)].into(),
        brokers_as_of: MetadataIndex(1),
        inventoried: [].into(),
        absent: [].into(),
        unregistered: [].into(),
    });
    for (policy, expected) in
        [("delete", "retention.ms=-1"), ("compact", "min.compaction.lag.ms=9223372036854775807")]
    {
        let of_topic = set(ConfigResource::Topic(TopicName::new("t").unwrap()), "cleanup.policy", policy);
        let plan = plan("", &[of_topic, restore.clone()]);
        assert_eq!(text(plan.image.topic_configs("t")), format!("cleanup.policy={policy} {expected}"));
    }
}

#[test]
fn retention_is_suspended_for_a_cut_that_is_named_or_old() {
    for (flags, hours, expected) in [
        ("", 1, ""),
        ("", 24, "retention.ms=-1"),
        ("--cut 1", 0, "retention.ms=-1"),
        ("--keep-retention", 999, ""),
    ] {
        let plan = plan_with(flags, hours * 3_600_000, &cut(1, &[]), &cut(1, &[])).unwrap();
        assert_eq!(text(plan.image.topic_configs("t")), expected, "{flags} {hours}");
    }
}

#[test]
fn what_has_aged_during_the_restore_is_suspended_at_its_end() {
    let policy = set(ConfigResource::Topic(TopicName::new("t").unwrap()), "cleanup.policy", "compact,delete");
    let (mut plan, Cli { arguments }) =
        (plan("", &[policy]), Cli::parse_from("restore --from f --to d".split(' ')));
    for (hours, expected) in
        [(2, &[][..]), (3, &["min.compaction.lag.ms"]), (17, &["min.compaction.lag.ms", "retention.ms"])]
    {
        plan.suspend_for_age(&arguments, Timestamp(CUT_TIME + hours * 3_600_000));
        assert_eq!(plan.suspended.values().flat_map(BTreeMap::keys).copied().collect::<Vec<_>>(), expected);
    }
}

#[test]
fn no_mirror_resumes() {
    for (phase, expected) in [
        (Phase::Promoting, Some((Phase::Copying, true))),
        (Phase::CopyingBack, None),
        (Phase::RollingBack, None),
    ] {
        let mirror = testing::mirror_of("kafka", phase);
        let topic = MirroredTopic {
            source_id: TOPIC,
            cut_epoch: LeaderEpoch(2),
            ..testing::mirrored_topic("m", phase, &[Offset::ZERO; 12])
        };
        let image = plan(
            "",
            &[Record::Mirror("m".into(), Some(mirror.into())), Record::MirroredTopic(TOPIC, topic.into())],
        )
        .image;
        assert_eq!(image.mirror("m").map(|mirror| (mirror.phase, mirror.spec.paused)), expected);
        assert_eq!(image.read_only_phase(TOPIC).is_some(), expected.is_some());
    }
}
