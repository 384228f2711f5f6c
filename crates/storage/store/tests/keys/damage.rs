//! Damage is never taken for a key that is not there.

use semel_partition::fetcher::KeysEnd;

use super::*;

const KEYS: u64 = 600;

/// Three runs of one page of filter and three of entries, and ways to damage what is on disk.
const DAMAGES: [fn(&Node); 6] = [
    |node| node.disk.rot(&node.runs()[1], 100, 0xff).unwrap(),
    |node| node.disk.rot(&node.runs()[1], 2 * 4096 + 3, 1).unwrap(),
    |node| node.disk.remove_file(&node.runs()[1]).unwrap(),
    |node| {
        node.disk.write_atomic(&node.runs()[1], &node.disk.read(&node.runs()[0], 1 << 20).unwrap()).unwrap()
    },
    |node| node.disk.rot(&node.store.log.dir().join("semel-keys"), 20, 1).unwrap(),
    |node| node.disk.remove_file(&node.store.log.dir().join("semel-keys")).unwrap(),
];

fn damaged(damage: fn(&Node), has_records: bool) -> Node {
    let mut node = Node::new(1, AMPLE, DAY);
    node.fill(3, KEYS / 3);
    if !has_records {
        node.store.log.roll(node.now, &Vec::new).unwrap();
        node.delete_all_records();
        node.store.log.enforce_retention(node.now, node.end(), &Vec::new).unwrap();
    }
    node.store.close().unwrap();
    damage(&node);
    node.disk.sync_dir(DIR.as_ref()).unwrap();
    node.power_cut();
    node
}

#[test]
fn a_lookup_finds_the_key_or_fails() {
    for (number, damage) in DAMAGES.into_iter().enumerate() {
        let mut node = damaged(damage, false);
        let found = (0..KEYS).filter_map(|key| node.store.find_keys(&[keyed(key)], node.now).ok());
        assert!(
            found.inspect(|originals| assert_eq!(originals.len(), 1, "damage {number}")).count() > 0
                || number >= 4
        );
        assert_eq!(node.store.keys_end(), KeysEnd::Missing, "damage {number}");
        assert!(!node.store.repair_keys(node.now).unwrap());

        node.keys().record_damage().unwrap();
        node.power_cut();
        assert!(node.keys().is_damaged());
        node.now = node.now.plus(DAY);
        assert_eq!(node.find([250]), [None]);
        node.keys().expire(node.now).unwrap();
        assert_eq!(node.store.keys_end(), KeysEnd::At(node.end()));
    }
}

#[test]
fn a_scrub_finds_damage_and_the_log_mends_it() {
    for (number, damage) in DAMAGES.into_iter().enumerate() {
        let mut node = damaged(damage, true);
        let _ = node.keys().scrub(&mut |_| true);
        assert!(node.keys().is_damaged(), "damage {number}");
        assert!(node.store.repair_keys(node.now).unwrap());
        node.restart();
        node.keys().scrub(&mut |_| true).unwrap();
        assert_eq!(node.store.keys_end(), KeysEnd::At(node.end()));
        node.assert_has_exactly(KEYS);
    }
}

#[test]
fn a_scrub_finds_or_mends_what_the_next_start_would_meet() {
    for (number, damage) in DAMAGES.into_iter().enumerate() {
        let mut node = Node::new(1, AMPLE, DAY);
        node.fill(3, KEYS / 3);
        damage(&node);
        let _ = node.keys().scrub(&mut |_| true);
        assert_eq!(node.keys().is_damaged(), number < 4, "damage {number}");
        if number >= 4 {
            node.power_cut();
            assert!(!node.keys().is_damaged(), "damage {number}");
        }
    }
}

#[test]
fn an_older_manifest_is_damage() {
    older_manifest(|node| node.fill(1, 10));
    older_manifest(|node| node.copy(marker(ProducerId(9), Outcome::Abort, node.now)).unwrap());
}

fn older_manifest(since: fn(&mut Node)) {
    let mut node = Node::new(1, AMPLE, DAY);
    let path = node.store.log.dir().join("semel-keys");
    node.fill(1, 10);
    node.copy(batch([100], Some(ProducerId(9)), node.now)).unwrap();
    node.keys().seal(node.now).unwrap();
    let older = node.disk.read(&path, 1 << 20).unwrap();
    since(&mut node);
    node.store.log.roll(node.now, &Vec::new).unwrap();
    node.delete_all_records();
    node.store.log.enforce_retention(node.now, node.end(), &Vec::new).unwrap();
    node.store.close().unwrap();
    let newer = node.disk.read(&path, 1 << 20).unwrap();
    node.disk.write_atomic(&path, &older).unwrap();
    node.power_cut();
    assert!(node.store.find_keys(&[keyed(100)], node.now).is_err());

    node.disk.write_atomic(&path, &newer).unwrap();
    node.power_cut();
    assert_eq!(node.find([5]), [Some(5)]);
}

#[test]
fn a_run_that_begins_inside_a_batch_is_mended() {
    let mut node = Node::new(1, AMPLE, DAY);
    node.append([7, 7, 8]);
    node.keys().seal(node.now).unwrap();
    node.disk.rot(&node.runs()[0], 4096, 1).unwrap();
    assert!(node.store.find_keys(&[keyed(8)], node.now).is_err());
    assert!(node.store.repair_keys(node.now).unwrap());
    assert_eq!(node.find([7, 8]), [Some(1), Some(2)]);
}

#[test]
fn a_merge_does_not_hide_damage() {
    let mut node = Node::new(1, AMPLE, DAY);
    node.fill(5, 200);
    node.disk.rot(&node.runs()[1], 2 * 4096, 1).unwrap();
    assert!(node.keys().merge(node.now, &mut || true).is_err());
    assert!(node.keys().is_damaged() && node.runs().len() == 5);
}

#[test]
fn a_damaged_index_is_refused_before_any_of_it_is_sent() {
    let node = damaged(DAMAGES[2], false);
    assert!(node.keys().export().next_chunk(8192, node.now).is_err());
}

#[test]
fn a_power_cut_while_keys_are_turned_on_or_off_is_no_damage() {
    for operations in 0..1000 {
        let mut node = Node::new(operations, AMPLE, DAY);
        node.store.drop_keys().unwrap();
        node.append(0..10);
        node.store.log.flush().unwrap();
        node.disk.halt_after(operations);
        let is_done = node.store.keep_keys(1, DAY, &node.budget, node.now).is_ok()
            && node.keys().seal(node.now).is_ok()
            && node.store.drop_keys().is_ok();
        node.power_cut();
        assert!(!node.keys().is_damaged(), "after {operations} operations");
        if is_done {
            return;
        }
    }
    panic!("it does not end");
}

#[test]
fn a_damaged_marker_does_not_leave_its_keys_to_the_next_transaction() {
    let producer = ProducerId(9);
    for (first, second, expected) in [
        (Outcome::Abort, Outcome::Commit, [None, Some(3)]),
        (Outcome::Commit, Outcome::Abort, [Some(1), None]),
    ] {
        let mut node = Node::new(1, AMPLE, DAY);
        node.fill(1, 1);
        node.copy(batch([1], Some(producer), node.now)).unwrap();
        node.copy(marker(producer, first, node.now)).unwrap();
        let marker_end = node.store.log.size_in_bytes();
        node.copy(batch([3], Some(producer), node.now)).unwrap();
        node.copy(marker(producer, second, node.now)).unwrap();
        node.disk.rot(&node.store.log.dir().join(format!("{:020}.log", 0)), marker_end - 2, 0xff).unwrap();
        node.disk.rot(&node.runs()[0], 4096, 1).unwrap();
        assert!(node.keys().scrub(&mut |_| true).is_err());
        assert!(node.store.repair_keys(node.now).unwrap());
        assert_eq!(node.find([1, 3]), expected, "{first:?}");
    }
}

/// An index that an earlier build wrote must be read the same.
#[test]
fn the_format_does_not_change() {
    // A filter's size is the writer's choice: with no memory to spare it is the least.
    let mut node = Node::new(1, KeyLimits { memory_bytes: 0, ..AMPLE }, DAY);
    node.fill(1, 100);
    for (producer, outcome) in [(7, None), (8, Some(Outcome::Abort))] {
        node.copy(batch([producer + 100], Some(ProducerId(producer.cast_signed())), node.now)).unwrap();
        node.keys().seal(node.now).unwrap();
        outcome.inspect(|outcome| node.copy(marker(ProducerId(8), *outcome, node.now)).unwrap());
    }
    node.keys().seal(node.now).unwrap();
    let files = node.runs().into_iter().chain([node.store.log.dir().join("semel-keys")]);
    let bytes: Vec<u8> = files.flat_map(|path| node.disk.read(&path, 1 << 20).unwrap()).collect();
    assert_eq!(
        (bytes.len(), key_digest(&bytes)),
        (29_044, 44_721_278_976_308_397_544_329_824_896_506_412_876)
    );
}
