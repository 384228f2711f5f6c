//! Windows, and the bounds of memory and disk.

use super::*;

#[test]
fn a_key_expires_with_the_longest_window_since_its_append() {
    let mut node = Node::new(1, AMPLE, Millis(1000));
    let set_window = |node: &mut Node, window| {
        node.window = Millis(window);
        node.store.keep_keys(1, node.window, &node.budget, node.now).unwrap();
    };
    node.append([0]);
    set_window(&mut node, 2000);
    node.append([1]);
    set_window(&mut node, 100);
    node.append([2]);
    node.restart();
    for (after, expected) in [
        (99, [Some(0), Some(1), Some(2)]),
        (100, [Some(0), Some(1), None]),
        (1999, [Some(0), Some(1), None]),
        (2000, [None; 3]),
    ] {
        node.now = START.plus(Millis(after));
        assert_eq!(node.find(0..3), expected, "after {after} ms");
    }
}

#[test]
fn turning_keys_off_removes_them() {
    let mut node = Node::new(1, AMPLE, DAY);
    node.fill(2, 10);
    node.store.drop_keys().unwrap();
    assert_eq!((node.runs(), node.budget.disk_bytes(), node.find([0])), (Vec::new(), 0, vec![None]));
    node.store.resume_keys(&node.budget, node.now).unwrap();
    assert!(node.store.log.keys().is_none());
}

#[test]
fn keys_beyond_the_memory_are_found_on_disk() {
    let limits = KeyLimits { memory_bytes: 32 << 10, ..AMPLE };
    let mut node = Node::new(1, limits, DAY);
    let (mut runs_max, mut merges) = (0, 0);
    for first in (0..20_000).step_by(50) {
        node.append(first..first + 50);
        // The bound may be passed by the growth for one batch.
        assert!(node.budget.memory_bytes() <= 2 * limits.memory_bytes, "{}", node.budget.memory_bytes());
        merges += u32::from(node.keys().merge(node.now, &mut || true).unwrap());
        runs_max = runs_max.max(node.keys().stats().runs);
    }
    assert!(merges > 10 && runs_max < 16, "{merges} merges, {runs_max} runs");
    assert!(node.keys().stats().filter_bytes > limits.memory_bytes);
    node.assert_has_exactly(20_000);
}

#[test]
fn filters_are_wider_only_while_memory_is_plenty() {
    let mut node = Node::new(1, KeyLimits { memory_bytes: 128 << 10, ..AMPLE }, DAY);
    let mut bytes_per_key = Vec::new();
    for first in (0..3000).step_by(500) {
        let before = node.keys().stats().filter_bytes;
        node.append(first..first + 500);
        node.keys().seal(node.now).unwrap();
        bytes_per_key.push((node.keys().stats().filter_bytes - before) / 500);
        if first == 1000 {
            node.budget.set_limits(KeyLimits { memory_bytes: 60 << 10, ..AMPLE });
        }
    }
    assert_eq!(bytes_per_key, [4, 4, 4, 2, 2, 2]);
    node.restart();
    node.assert_has_exactly(3000);
}

#[test]
fn a_transaction_may_be_larger_than_the_memory() {
    for (outcome, expected) in [(Outcome::Commit, Some(7)), (Outcome::Abort, None)] {
        let mut node = Node::new(1, KeyLimits { memory_bytes: 0, ..AMPLE }, DAY);
        for first in (0..600).step_by(100) {
            node.copy(batch(first..first + 100, Some(ProducerId(9)), node.now)).unwrap();
        }
        node.restart();
        let found = node.store.find_keys(&[keyed(7)], node.now).unwrap();
        assert_eq!(found[0].open_transaction, Some(ProducerId(9)));
        node.copy(marker(ProducerId(9), outcome, node.now)).unwrap();
        node.delete_all_records();
        node.restart();
        assert_eq!(node.find([7]), [expected]);
        assert!(node.keys().merge(node.now, &mut || true).unwrap());
        assert_eq!((node.find([7]), node.keys().stats().keys), (vec![expected], expected.map_or(0, |_| 600)));
    }
}

#[test]
fn at_the_bound_of_the_disk_new_keys_are_refused_until_others_expire() {
    let mut node = Node::new(1, KeyLimits { disk_bytes: 50_000, ..AMPLE }, Millis(1000));
    node.append(0..999);
    assert_eq!(node.keys().admit(), Ok(()));
    node.append([999]);
    assert_eq!(node.keys().admit().unwrap_err().limit_bytes, 50_000);
    assert!(!node.keys().is_seal_due(node.now));
    node.assert_has_exactly(1000);
    node.now = START.plus(Millis(1000));
    assert!(node.keys().is_seal_due(node.now));
    node.keys().seal(node.now).unwrap();
    assert_eq!(node.keys().admit(), Ok(()));
}

#[test]
fn on_a_full_disk_only_records_with_sealed_keys_are_deleted() {
    let mut node = Node::new(1, AMPLE, DAY);
    node.fill(1, 100);
    node.append(100..200);
    node.disk.set_capacity(Some(node.disk.used()));
    assert!(node.keys().seal(node.now).unwrap_err().is_disk_full());
    node.delete_all_records();
    assert_eq!((node.store.log.log_start_offset(), node.runs().len()), (Offset(100), 1));
    node.assert_has_exactly(200);

    node.disk.set_capacity(None);
    node.delete_all_records();
    assert_eq!(node.store.log.log_start_offset(), Offset(200));
    node.restart();
    node.assert_has_exactly(200);
}

#[test]
fn on_a_full_disk_a_deletion_goes_as_far_as_keys_are_sealed_and_keys_can_be_turned_off() {
    let mut node = Node::new(1, AMPLE, DAY);
    node.fill(1, 100);
    node.append(100..200);
    node.disk.set_capacity(Some(node.disk.used()));
    assert!(node.store.log.delete_before(node.end(), node.end()).is_err());
    assert_eq!(node.store.log.log_start_offset(), Offset(100));
    node.store.drop_keys().unwrap();
    assert!(node.store.log.delete_before(node.end(), node.end()).unwrap());
}

#[test]
fn a_released_index_takes_nothing_of_the_budget_and_keeps_its_files() {
    let mut node = Node::new(1, AMPLE, DAY);
    node.fill(2, 100);
    node.append(200..300);
    node.store.log.flush().unwrap();
    node.keys().release();
    assert_eq!((node.budget.memory_bytes(), node.budget.disk_bytes()), (0, 0));
    assert_eq!(node.store.log.deletable_end(node.end()), Offset(200));
    node.power_cut();
    node.assert_has_exactly(300);
}

#[test]
fn appends_and_lookups_go_on_while_other_threads_seal_and_merge() {
    let mut node = Node::new(1, AMPLE, DAY);
    let (keys, is_done) = (node.keys(), std::sync::atomic::AtomicBool::new(false));
    let goes_on = || !is_done.load(std::sync::atomic::Ordering::Relaxed);
    let missed = std::thread::scope(|scope| {
        scope.spawn(|| (0..2000).take_while(|_| goes_on()).for_each(|_| keys.seal(START).unwrap()));
        scope.spawn(|| {
            (0..200_000).take_while(|_| goes_on()).for_each(|_| _ = keys.merge(START, &mut || true).unwrap())
        });
        let missed = (0..5000).find(|key| {
            node.append([*key]);
            let earlier = [*key, key.saturating_sub(3), key / 2];
            node.find(earlier) != earlier.map(|key| Some(key.cast_signed()))
        });
        is_done.store(true, std::sync::atomic::Ordering::Relaxed);
        missed
    });
    assert_eq!(missed, None);
    node.restart();
    node.assert_has_exactly(5000);
}
