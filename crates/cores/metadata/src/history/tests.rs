use super::*;
use crate::Record;

/// Goes on to `until` under a new leadership.
fn led(mut image: ClusterImage, id: u64, until: u64) -> ClusterImage {
    let (epoch, since) = (ControllerEpoch(image.controller_epoch().0 + 1), image.index().next());
    image.apply(since.next(), &Record::Leadership(Leadership { epoch, id, since }));
    image.advance(MetadataIndex(until), epoch);
    image
}

fn seen(image: &ClusterImage) -> Seen {
    let mut seen = Seen::default();
    seen.advance(image, &[]);
    seen
}

#[test]
fn a_backup_is_told_from_the_original_whatever_its_index_and_epoch() {
    let backup = led(ClusterImage::new(), 11, 10);
    let mut same_leader = backup.clone();
    same_leader.advance(MetadataIndex(11), ControllerEpoch(1));
    for original in [same_leader, led(backup.clone(), 22, 20)] {
        let seen = seen(&original);
        assert_eq!(lineage(&original, &seen), Lineage::Continued);
        assert_eq!(lineage(&led(original, 33, 30), &seen), Lineage::Continued);
        assert_eq!(lineage(&backup, &seen), Lineage::Behind);
        let mut starting = backup.clone();
        starting.advance(MetadataIndex(11), ControllerEpoch(2));
        assert_eq!(lineage(&starting, &seen), Lineage::Behind);
        assert_eq!(lineage(&led(backup.clone(), 44, 20), &seen), Lineage::Forked);
        assert_eq!(lineage(&led(led(backup.clone(), 44, 20), 55, 900), &seen), Lineage::Forked);
    }
    assert_eq!(lineage(&led(backup.clone(), 44, 20), &seen(&backup)), Lineage::Continued);
}

#[test]
fn a_recovery_covers_only_what_was_seen_before_it() {
    let backup = led(ClusterImage::new(), 11, 10);
    let mut recovered = led(backup.clone(), 33, 1000);
    let restore = Restore {
        index: MetadataIndex(1000),
        first_epoch: 100,
        first_producer_id: ProducerId(100),
        brokers: BTreeSet::new(),
        brokers_as_of: MetadataIndex(10),
        inventoried: BTreeSet::new(),
        absent: [].into(),
        unregistered: BTreeSet::new(),
    };
    recovered.apply(MetadataIndex(1000), &Record::Restore(restore));
    assert_eq!(lineage(&recovered, &seen(&led(backup, 22, 20))), Lineage::Restored);
    let later = seen(&led(recovered.clone(), 44, 1010));
    assert_eq!(lineage(&led(recovered.clone(), 55, 1020), &later), Lineage::Forked);
    let rebuilt =
        ClusterImage::from_records(recovered.index(), recovered.controller_epoch(), recovered.records());
    assert_eq!(rebuilt, recovered);
}

#[test]
fn a_node_that_was_away_for_longer_than_is_kept_follows() {
    let first = led(ClusterImage::new(), 1, 10);
    let last = (2..1100).fold(first.clone(), |image, id| led(image, id, id * 10));
    assert_eq!(lineage(&last, &seen(&first)), Lineage::Continued);
}

#[test]
fn what_was_seen_is_stored_with_the_index_last() {
    let brokers = [BrokerId(0), BrokerId(7)].into();
    let seen =
        Seen { index: MetadataIndex(9), leadership: u64::MAX, epoch_max: 3, next_producer_id: 5, brokers };
    assert_eq!(seen.to_numbers(), [u64::MAX, 3, 5, 0, 7, 9]);
    assert_eq!(Seen::from_numbers(&seen.to_numbers()), Some(seen));
    assert_eq!(Seen::from_numbers(&[9]).map(|seen| seen.index), Some(MetadataIndex(9)));
}
