//! Every replica of a mirror forgets the source's producers, and keeps those that come after the cutover.

use std::sync::Arc;

use semel_env::sim::SimDisk;
use semel_log::{DirectoryId, Identity, LogDir, PartitionName};
use semel_metadata::{ClusterImage, Partition, Record, mirror::Phase, testing};
use semel_model::{
    BrokerEpoch, BrokerId, LeaderEpoch, MetadataIndex, Offset, PartitionIndex, ProducerEpoch, ProducerId,
    Sequence, Timestamp, TopicId, TopicName, TopicPartition,
};
use semel_partition::{Acks, AppendContext, Config, Error, Verdict, Verifications};
use semel_record::{Batch, BatchBuilder};
use semel_store::{ClosedLog, Opening, Refusal, Store};

const ID: TopicPartition =
    TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(0) };
const ME: BrokerId = BrokerId(1);
const OTHER: BrokerId = BrokerId(2);
const NOW: Timestamp = Timestamp(1000);
const CUT: Offset = Offset(2);

/// The source's producers 1 and 2 write offsets 0 and 1. After the cut, this cluster's producer 1 writes offset 2.
fn batch(offset: i64) -> Batch {
    let mut builder = BatchBuilder::new().producer(ProducerId(1 + offset % 2), ProducerEpoch(0), Sequence(0));
    builder.push(NOW, None, Some(b"v"), &[]);
    builder.build().unwrap().stamped(Offset(offset), LeaderEpoch(i32::from(offset >= CUT.0)))
}

fn image(phase: Phase, leader: BrokerId, epoch: i32) -> ClusterImage {
    let mirror = testing::mirror_of("source", phase);
    let topic = testing::mirrored_topic("m", phase, &[CUT]);
    let partition = Partition { replicas: [ME, OTHER].into(), ..testing::in_sync(&[leader], epoch) };
    let mut image = ClusterImage::new();
    for record in [
        Record::Mirror("m".into(), Some(Arc::new(mirror))),
        testing::topic_created("t", ID.topic),
        Record::PartitionState(partition.to_state(ID)),
        Record::MirroredTopic(ID.topic, Arc::new(topic)),
    ] {
        image.apply(MetadataIndex(1), &record);
    }
    image
}

fn directory() -> LogDir<SimDisk> {
    let identity =
        Identity { cluster_id: None, node_id: ME, new_directory_id: DirectoryId::from_bytes([9; 16]) };
    LogDir::open(SimDisk::new(1), std::path::PathBuf::from("/data"), &identity).unwrap().0
}

fn open(dir: &LogDir<SimDisk>, mut closed: ClosedLog, image: &ClusterImage) -> Store<SimDisk> {
    (closed.topic_id, closed.history.mirror) = (Some(ID.topic), image.mirror_role(ID));
    let name = PartitionName { topic: TopicName::new("t").unwrap(), partition: ID.partition };
    let opening = Opening {
        broker: ME,
        name: &name,
        id: ID,
        log: semel_log::Config::default(),
        replica: Config::default(),
        monotonic: NOW,
    };
    let (mut store, _) = closed.open(dir, opening, NOW).unwrap();
    apply(&mut store, image);
    store
}

fn apply(store: &mut Store<SimDisk>, image: &ClusterImage) {
    store.replica.take_role(image.partition(ID).unwrap(), &mut Verifications::<()>::default(), NOW);
    store.follow_recovery(ID, BrokerEpoch(1), image, false);
}

fn copy(store: &mut Store<SimDisk>, offset: i64) -> Result<(), Refusal> {
    store.append_mirrored((LeaderEpoch(0), Phase::Copying), &[batch(offset)], NOW, &mut |store, to| {
        store.write(to).unwrap();
        Ok(())
    })
}

/// For the first batches of producers 1 and 2: the offset that each would be taken to repeat.
fn duplicates(store: &Store<SimDisk>) -> [Result<Option<Offset>, Error>; 2] {
    [0, 1].map(|offset| {
        store.replica.check_append(&batch(offset).header, &AppendContext::client(Acks::All)).map(|verdict| {
            match verdict {
                Verdict::Duplicate { base_offset, .. } => Some(base_offset),
                Verdict::Append { .. } => None,
            }
        })
    })
}

#[test]
fn a_leader_forgets_them_at_the_cutover() {
    let dir = directory();
    let mut store = open(&dir, ClosedLog::NEW, &image(Phase::Copying, ME, 0));
    assert!(copy(&mut store, 1).is_err(), "a gap");
    (0..CUT.0).for_each(|offset| copy(&mut store, offset).unwrap());
    assert_eq!(duplicates(&store), [Err(Error::Mirrored(Phase::Copying)); 2]);
    apply(&mut store, &image(Phase::Promoting, ME, 0));
    assert!(copy(&mut store, CUT.0).is_err(), "the log stands still");
    apply(&mut store, &image(Phase::Promoted, ME, 1));
    assert_eq!(duplicates(&store), [Ok(None); 2]);
    store
        .write(semel_store::ToWrite {
            awaits_commit: true,
            batch: &batch(CUT.0),
            marker: None,
            base_offset: CUT,
            leader_epoch: LeaderEpoch(1),
            now: NOW,
            keys: None,
        })
        .unwrap();
    apply(&mut store, &image(Phase::CopyingBack, ME, 1));
    assert_eq!(duplicates(&store), [Ok(Some(CUT)), Ok(None)]);
}

#[test]
fn the_sources_history_takes_no_room_in_the_producer_table() {
    let dir = directory();
    let mut store = open(&dir, ClosedLog::NEW, &image(Phase::Copying, ME, 0));
    copy(&mut store, 0).unwrap();
    assert_eq!(store.replica.active_producers().len(), 0);
}

#[test]
fn retries_are_recognised_below_the_cut_after_an_unclean_election() {
    let dir = directory();
    let mut store = open(&dir, ClosedLog::NEW, &image(Phase::Promoted, ME, 2));
    (0..CUT.0).for_each(|at| {
        _ = store
            .write(semel_store::ToWrite {
                awaits_commit: true,
                batch: &batch(at),
                marker: None,
                base_offset: Offset(at),
                leader_epoch: LeaderEpoch(2),
                now: NOW,
                keys: None,
            })
            .unwrap()
    });
    assert_eq!(duplicates(&store), [Ok(Some(Offset(0))), Ok(Some(Offset(1)))]);
}

#[test]
fn a_follower_forgets_them_wherever_it_is_when_it_hears_of_the_cutover() {
    for hears_at in 0..=CUT.0 {
        let dir = directory();
        let mut store = open(&dir, ClosedLog::NEW, &image(Phase::Copying, OTHER, 0));
        (0..hears_at).for_each(|offset| store.replicate(&batch(offset).bytes, NOW).unwrap());
        apply(&mut store, &image(Phase::Promoted, OTHER, 1));
        (hears_at..=CUT.0).for_each(|offset| store.replicate(&batch(offset).bytes, NOW).unwrap());
        apply(&mut store, &image(Phase::Promoted, ME, 2));
        assert_eq!(duplicates(&store), [Ok(Some(CUT)), Ok(None)], "at offset {hears_at}");
    }
}

#[test]
fn neither_a_snapshot_nor_the_log_brings_them_back() {
    // A broker may start with metadata from before the cutover.
    for opened_in in [image(Phase::Copying, OTHER, 0), image(Phase::Promoted, OTHER, 1)] {
        for (is_written, is_clean) in [(false, false), (false, true), (true, false), (true, true)] {
            let dir = directory();
            let mut store = open(&dir, ClosedLog::NEW, &image(Phase::Copying, ME, 0));
            (0..CUT.0).for_each(|offset| copy(&mut store, offset).unwrap());
            if is_written {
                apply(&mut store, &image(Phase::Promoted, ME, 1));
                store
                    .write(semel_store::ToWrite {
                        awaits_commit: true,
                        batch: &batch(CUT.0),
                        marker: None,
                        base_offset: CUT,
                        leader_epoch: LeaderEpoch(1),
                        now: NOW,
                        keys: None,
                    })
                    .unwrap();
            }
            let ticket = store.flush_ticket().unwrap();
            store.synced(&dir, &ticket, ticket.sync()).unwrap();
            if is_clean {
                store.close().unwrap();
            }
            let closed = store.after_failure();
            drop(store);
            let mut store = open(&dir, closed, &opened_in);
            apply(&mut store, &image(Phase::Promoted, ME, 2));
            assert_eq!(
                duplicates(&store),
                [Ok(is_written.then_some(CUT)), Ok(None)],
                "written: {is_written}, clean: {is_clean}"
            );
        }
    }
}
