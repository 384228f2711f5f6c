//! What a tiered partition's log uploads, keeps and gives up, and what a replica that copies only its tail knows of producers.

use semel_env::{Disk as _, sim::SimDisk};
use semel_kafka_wire::ErrorCode;
use semel_log::{Known, PartitionLog, decode_snapshot, encode_snapshot};
use semel_metadata::{
    ClusterImage, Partition, Record, recovery::PartitionRecovery, testing, tier::TierPointer,
};
use semel_model::{
    BrokerId, CoordinatorEpoch, LeaderEpoch, MetadataIndex, Millis, Offset, PartitionIndex, ProducerEpoch,
    ProducerId, Sequence, Timestamp, TopicId, TopicPartition,
};
use semel_partition::{Acks, AppendContext, Config, Isolation, ServedBy, Verifications, tiered::TierMode};
use semel_record::{Batch, BatchBuilder, EndTransactionMarker, Outcome, control::end_txn_marker};
use semel_store::{
    Store,
    read::{FetchError, ReadSpec},
};

const ID: TopicPartition =
    TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(0) };
const ME: BrokerId = BrokerId(1);
const OTHER: BrokerId = BrokerId(2);
const PRODUCER: ProducerId = ProducerId(5);
const NOW: Timestamp = Timestamp(1000);
/// Local retention has passed by then.
const LATER: Timestamp = Timestamp(2000);

fn state(leader: BrokerId, epoch: i32) -> Partition {
    Partition { replicas: [ME, OTHER].into(), ..testing::in_sync(&[leader], epoch) }
}

fn take_role(store: &mut Store<SimDisk>, leader: BrokerId, epoch: i32) {
    store.replica.take_role(&state(leader, epoch), &mut Verifications::<()>::default(), NOW).outcome.unwrap();
}

/// The replica on `broker`, while [`ME`] leads in epoch 1.
fn open(disk: &SimDisk, broker: BrokerId) -> Store<SimDisk> {
    disk.create_dir_all("/t-0".as_ref()).unwrap();
    disk.sync_dir("/".as_ref()).unwrap();
    let config = semel_log::Config { retention_ms: Some(Millis(100)), ..semel_log::Config::default() };
    let (log, _) = PartitionLog::open(
        disk.clone(),
        "/t-0".into(),
        config,
        semel_log::OpenOptions { known: Known::default(), is_start_exact: false },
        NOW,
    )
    .unwrap();
    let mut store = Store::open(
        semel_metadata::mirror::MirrorRole::NONE,
        broker,
        Config { transaction_verification: false, ..Config::default() },
        log,
        Offset::ZERO,
        NOW,
    )
    .unwrap();
    store.replica.tier.mode = TierMode::Copying;
    take_role(&mut store, ME, 1);
    store
}

fn batch(mut builder: BatchBuilder) -> Batch {
    builder.push(NOW, None, Some(b"v"), &[]);
    builder.build().unwrap()
}

fn transactional(epoch: i16, sequence: i32) -> Batch {
    batch(BatchBuilder::new().producer(PRODUCER, ProducerEpoch(epoch), Sequence(sequence)).transactional())
}

/// Each batch gets a segment of its own, and is committed.
fn write(store: &mut Store<SimDisk>, batch: &Batch, marker: Option<&EndTransactionMarker>) {
    store.log.roll(NOW, &|| store.replica.snapshot_rows()).unwrap();
    store
        .write(semel_store::ToWrite {
            awaits_commit: true,
            batch,
            marker,
            base_offset: store.log.log_end_offset(),
            leader_epoch: LeaderEpoch(1),
            now: NOW,
            keys: None,
        })
        .unwrap();
    let ticket = store.flush_ticket().unwrap();
    ticket.sync().unwrap();
    store.flushed(&ticket);
}

fn fence(store: &mut Store<SimDisk>) {
    let marker = EndTransactionMarker { outcome: Outcome::Abort, coordinator_epoch: CoordinatorEpoch(3) };
    write(store, &end_txn_marker(marker, PRODUCER, ProducerEpoch(1), NOW), Some(&marker));
}

fn leader(records: usize) -> Store<SimDisk> {
    let mut store = open(&SimDisk::new(1), ME);
    (0..records).for_each(|_| write(&mut store, &batch(BatchBuilder::new()), None));
    store
}

fn pointer(start: i64, end: i64) -> TierPointer {
    TierPointer { end: Offset(end), ..TierPointer::empty(Offset(start), MetadataIndex::ZERO) }
}

/// Returns the local and the public start.
fn enforce_retention(Store { replica, log }: &mut Store<SimDisk>) -> (i64, i64) {
    log.enforce_retention(LATER, replica.retention_bound(LATER, Millis(1)), &|| replica.snapshot_rows())
        .unwrap();
    replica.log_start_moved(log.log_start_offset());
    (log.log_start_offset().0, replica.earliest_offset().0)
}

#[test]
fn local_records_go_only_after_their_upload_counts() {
    for (mode, uploaded, is_stale, starts) in [
        (TierMode::Copying, None, false, (0, 0)),
        (TierMode::Copying, Some(pointer(1, 3)), false, (3, 1)),
        (TierMode::Copying, Some(pointer(1, 3)), true, (0, 1)),
        (TierMode::ReadOnly, Some(pointer(1, 3)), false, (3, 1)),
        (TierMode::ReadOnly, Some(pointer(3, 3)), false, (5, 5)),
        (TierMode::ReadOnly, None, true, (0, 0)),
        (TierMode::Off, Some(pointer(1, 3)), false, (3, 1)),
        (TierMode::Off, None, true, (5, 5)),
    ] {
        let mut store = leader(5);
        store.replica.tier = semel_partition::tiered::TierState { mode, pointer: uploaded, is_stale };
        assert_eq!(enforce_retention(&mut store), starts, "{:?}", store.replica.tier);
    }
}

#[test]
fn a_tiered_offset_is_never_out_of_range() {
    let reads = |store: &mut Store<SimDisk>| {
        [0, 1, 3].map(|offset| {
            let spec = ReadSpec {
                offset: Offset(offset),
                max_bytes: 1,
                isolation: Isolation::ReadCommitted,
                at_least_one: true,
                leader_epoch: None,
                served_by: ServedBy::AnyReplica,
                is_proven: true,
            };
            match store.find(&spec, false).map(|(read, _)| read) {
                Ok(read) => format!("local, starts at {}", read.log_start_offset),
                Err(FetchError::Tiered(_)) => "tiered".to_owned(),
                Err(error) => format!("{:?}", error.code()),
            }
        })
    };
    let mut store = leader(5);
    store.replica.tier.pointer = Some(pointer(1, 3));
    enforce_retention(&mut store);
    assert_eq!(reads(&mut store), ["OffsetOutOfRange", "tiered", "local, starts at 1"]);
    (store.replica.tier.pointer, store.replica.tier.is_stale) = (None, true);
    assert_eq!(reads(&mut store), ["tiered", "tiered", "local, starts at 0"]);
    store.replica.tier.is_stale = false;
    take_role(&mut store, OTHER, 2);
    assert_eq!(reads(&mut store)[1], "NotLeaderOrFollower");
    store.replica.tier.pointer = Some(pointer(4, 4));
    assert_eq!(reads(&mut store)[2], "OffsetOutOfRange");
}

#[test]
fn closed_and_decided_records_are_uploaded() {
    let due = |store: &mut Store<SimDisk>, now, lag| {
        store.due_for_upload(now, lag).map(|due| due.start.0..due.end.0).unwrap()
    };
    let mut store = leader(3);
    assert_eq!(due(&mut store, LATER, None), 0..2, "no roll while uploads are behind");
    assert_eq!(due(&mut store, NOW, Some((Some(Millis(50)), None))), 0..0);
    assert_eq!(due(&mut store, LATER, Some((Some(Millis(50)), None))), 0..2);
    let two_batches = store.log.bytes_from(Offset(1));
    assert_eq!(due(&mut store, NOW, Some((None, Some(two_batches)))), 0..1);
    store.replica.tier.pointer = Some(pointer(0, 2));
    assert_eq!([NOW, LATER].map(|now| due(&mut store, now, None)), [2..2, 2..3]);
    write(&mut store, &transactional(0, 0), None);
    assert_eq!(store.upload_bound(), Offset(3));
    fence(&mut store);
    assert_eq!(store.upload_bound(), Offset(5));
}

#[test]
fn a_leader_without_the_uploaded_records_goes_on_behind_them() {
    for (elected, end, last_epoch, is_unclean, log) in [
        (ME, 3, 1, true, 0..5),
        (ME, 5, 1, true, 0..5),
        (ME, 6, 1, false, 6..6),
        (ME, 3, 2, true, 3..3),
        (ME, 3, 2, false, 0..5),
        (ME, 3, -1, true, 0..5),
        (OTHER, 6, 2, true, 0..5),
    ] {
        let (mut store, mut image) = (leader(5), ClusterImage::new());
        take_role(&mut store, OTHER, 2);
        let recovery = PartitionRecovery {
            unclean_epoch: is_unclean.then_some(LeaderEpoch(3)),
            ..PartitionRecovery::default()
        };
        for record in [
            testing::topic_created("t", ID.topic),
            Record::PartitionState(state(elected, 3).to_state(ID)),
            Record::PartitionRecovery { partition: ID, recovery },
            Record::Tier(ID, Some(TierPointer { last_epoch: LeaderEpoch(last_epoch), ..pointer(0, end) })),
        ] {
            image.apply(MetadataIndex(1), &record);
        }
        store.follow_tier(ID, &image);
        if store.must_yield_to_tier(ID, &image) {
            store.yield_to(image.tier(ID).unwrap(), NOW).unwrap();
        }
        assert_eq!(
            store.log.log_start_offset().0..store.log.log_end_offset().0,
            log,
            "{end} of epoch {last_epoch}"
        );
        assert!(!store.must_yield_to_tier(ID, &image) && store.check_invariants().is_ok());
        assert_eq!(store.replica.earliest_offset(), Offset::ZERO);
    }
}

#[test]
fn a_replay_replaces_the_producers_of_a_divergent_tail_with_the_uploaded_ones() {
    let of =
        |producer| batch(BatchBuilder::new().producer(ProducerId(producer), ProducerEpoch(0), Sequence(0)));
    // Producer 10 + n wrote offset n here. In the objects, producers 22 and 23 wrote offsets 2 and 3.
    let uploaded = [(10, 1), (11, 1), (22, 2), (23, 2)]
        .map(|(producer, epoch)| of(producer).stamped(Offset(producer % 10), LeaderEpoch(epoch)).bytes);
    for (own, from, continues, earliest, known) in [
        (0, 0, false, 0, &[10, 11, 22, 23][..]),
        (6, 1, false, 0, &[10, 11, 22, 23]),
        (3, 2, true, 0, &[10, 11, 22, 23]),
        (3, 3, false, 0, &[23]),
        (1, 2, false, 0, &[22, 23]),
        (1, 2, false, 2, &[10, 22, 23]),
        (6, 2, false, 2, &[10, 11, 22, 23]),
    ] {
        let disk = SimDisk::new(1);
        let mut store = open(&disk, ME);
        (0..own).for_each(|offset| write(&mut store, &of(10 + offset), None));
        take_role(&mut store, OTHER, 2);
        store.replay_tiered(&uploaded[from..].concat().into(), continues, Offset(earliest), NOW).unwrap();
        drop(store);
        disk.crash_losing_all();
        let store = open(&disk, ME);
        let producers: Vec<_> = store.replica.active_producers().map(|one| one.producer_id.0).collect();
        assert_eq!(
            (store.log.log_end_offset().0, &producers[..]),
            (4, known),
            "{own} of its own, from {from}"
        );
    }
}

/// Returns whether the follower has learnt anything.
fn tell_producers(leader: &Store<SimDisk>, follower: &mut Store<SimDisk>) -> bool {
    let rows = leader.replica.producers_for(OTHER, Offset::ZERO, follower.log.log_end_offset());
    follower.replica.learn_producers(LeaderEpoch(1), &decode_snapshot(&encode_snapshot(&rows)).unwrap(), NOW)
}

#[test]
fn retries_of_removed_batches_are_recognised_after_a_restart() {
    let sent = |sequence| {
        let mut builder = BatchBuilder::new().producer(PRODUCER, ProducerEpoch(0), Sequence(sequence));
        builder.push(NOW, Some(b"k"), Some(b"v"), &[]);
        builder.build().unwrap()
    };
    let answers = |store: &Store<SimDisk>| {
        let context = AppendContext::client(Acks::All);
        [2, 3, 4, 5, 6].map(|sequence| store.replica.check_append(&sent(sequence).header, &context).unwrap())
    };
    for deleted in [Some(4), Some(7), None] {
        let disks = [(ME, SimDisk::new(1)), (OTHER, SimDisk::new(2))];
        let [mut leader, mut follower] = disks.each_ref().map(|(broker, disk)| open(disk, *broker));
        (0..7).for_each(|sequence| write(&mut leader, &sent(sequence), None));
        let expected = answers(&leader);
        if let Some(end) = deleted {
            leader.replica.tier.pointer = Some(pointer(0, end));
            follower.start_over(Offset(enforce_retention(&mut leader).0), NOW).unwrap();
        } else {
            let cleanup_policy = semel_log::CleanupPolicy { delete: false, compact: true };
            leader.log.set_config(semel_log::Config { cleanup_policy, ..semel_log::Config::default() });
            let plan = leader.plan_compaction(LATER, 1 << 12, [1, 2], true).unwrap().unwrap();
            leader.log.install_cleaned(plan.run(&mut || true).unwrap()).unwrap();
        }
        if tell_producers(&leader, &mut follower) {
            follower.log.snapshot_producers(&follower.replica.snapshot_rows()).unwrap();
        }
        while follower.log.log_end_offset() < Offset(7) {
            let read = leader.read_for_follower(follower.log.log_end_offset(), 1).unwrap();
            follower.replicate(&read.read().unwrap(), NOW).unwrap();
        }
        drop((leader, follower));
        for (broker, disk) in disks {
            disk.kill();
            let mut store = open(&disk, broker);
            take_role(&mut store, broker, 2);
            assert_eq!(answers(&store), expected, "broker {broker}, deleted below {deleted:?}");
        }
    }
}

#[test]
fn a_producer_stays_fenced_at_a_replica_that_never_had_the_marker() {
    let (mut leader, disk) = (leader(0), SimDisk::new(2));
    let mut follower = open(&disk, OTHER);
    write(&mut leader, &transactional(0, 0), None);
    fence(&mut leader);
    assert!(!tell_producers(&leader, &mut follower), "the marker is still in the log");
    leader.replica.tier.pointer = Some(pointer(0, 2));
    follower.start_over(Offset(enforce_retention(&mut leader).0), NOW).unwrap();
    assert_eq!([(); 2].map(|()| tell_producers(&leader, &mut follower)), [true, false]);
    follower.log.snapshot_producers(&follower.replica.snapshot_rows()).unwrap();
    drop(follower);
    disk.kill();

    let mut follower = open(&disk, OTHER);
    take_role(&mut follower, OTHER, 2);
    let codes = [(0, 0), (0, 1), (1, 0)].map(|(epoch, sequence)| {
        follower
            .replica
            .check_append(&transactional(epoch, sequence).header, &AppendContext::client(Acks::All))
            .err()
            .map(|error| error.code())
    });
    assert_eq!(codes, [Some(ErrorCode::InvalidProducerEpoch), Some(ErrorCode::InvalidProducerEpoch), None]);
}

#[test]
fn a_fence_that_comes_before_its_marker_does_not_hide_the_abort() {
    for told_at in [1, 2] {
        let (mut leader, mut follower) = (leader(1), open(&SimDisk::new(2), OTHER));
        write(&mut leader, &transactional(0, 0), None);
        fence(&mut leader);
        leader.delete_records(Offset(1)).unwrap();
        // A snapshot does not say where a marker is.
        leader.replica.reload(&leader.replica.snapshot_rows(), NOW);
        follower.start_over(Offset(1), NOW).unwrap();
        for offset in 1..3 {
            if offset == told_at {
                assert_eq!(tell_producers(&leader, &mut follower), told_at == 1);
            }
            follower
                .replicate(&leader.read_for_follower(Offset(offset), 1).unwrap().read().unwrap(), NOW)
                .unwrap();
        }
        assert_eq!(follower.log.aborted_transactions(Offset(1), Offset(3), 9).unwrap().len(), 1);
        assert_eq!(follower.replica.snapshot_rows(), leader.replica.snapshot_rows());
    }
}
