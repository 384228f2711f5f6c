//! Keys go to another replica, and to another directory.

use semel_log::{DirectoryId, Identity, LogDir, PartitionName, Relocation, keys::KeyStart};
use semel_model::TopicId;
use semel_partition::fetcher::KeysEnd;

use super::*;

/// A leader whose log has lost the records of its 700 keys, of which 100 are not sealed.
fn leader() -> Node {
    let mut leader = Node::new(1, AMPLE, DAY);
    leader.fill(2, 300);
    leader.delete_all_records();
    leader.append(600..700);
    leader
}

fn chunks(leader: &Node) -> Vec<Bytes> {
    let mut export = leader.keys().export();
    std::iter::from_fn(|| export.next_chunk(8192, leader.now).unwrap()).collect()
}

fn import(node: &mut Node, chunks: &[Bytes]) -> Option<()> {
    let mut import = node.keys().import();
    chunks.iter().try_for_each(|chunk| import.write(chunk, node.now)).ok()?;
    node.store.install_keys(import, node.now).ok()
}

fn follower_at(offset: i64, seed: u64) -> Node {
    let mut node = Node::new(seed, AMPLE, DAY);
    node.append([5000]);
    node.store.start_over(Offset(offset), node.now).unwrap();
    node
}

#[test]
fn a_follower_gets_the_keys_whose_records_are_gone() {
    let (leader, mut node) = (leader(), follower_at(600, 2));
    assert_eq!(leader.keys().removed_below(), Offset(600));
    node.power_cut();
    assert_eq!((node.store.keys_end(), node.find([5000])), (KeysEnd::Missing, vec![None]));
    // Its clock is ahead by more than the window.
    node.now = START.plus(DAY).plus(DAY);
    import(&mut node, &chunks(&leader)).unwrap();
    assert_eq!(node.store.keys_end(), KeysEnd::At(Offset(700)));
    node.store.start_over(Offset(650), node.now).unwrap();
    node.append(650..700);
    node.append(700..710);
    node.restart();
    assert_eq!((node.keys().stats().keys, node.keys().removed_below()), (710, Offset(700)));
    node.assert_has_exactly(710);
}

#[test]
fn keys_beyond_the_log_hold_only_under_the_leader_that_sent_them() {
    let ends: [fn(&mut Node); 2] = [|node| follow(&mut node.store, 1), Node::restart];
    for end_of_leadership in ends {
        let mut node = follower_at(600, 2);
        import(&mut node, &chunks(&leader())).unwrap();
        node.append(600..620);
        end_of_leadership(&mut node);
        assert_eq!(node.store.keys_end(), KeysEnd::At(Offset(620)));
        node.append([9000]);
        node.assert_has_exactly(620);
        assert_eq!(node.find([9000]), [Some(620)]);
    }
}

#[test]
fn a_copy_that_is_damaged_or_incomplete_is_refused() {
    let (good, mut node) = (chunks(&leader()), follower_at(600, 2));
    for at in 0..good.len() {
        let (mut flipped, mut short) = (good.clone(), good.clone());
        flipped[at] = good[at].iter().enumerate().map(|(at, byte)| byte ^ u8::from(at == 30)).collect();
        short.remove(at);
        assert_eq!((import(&mut node, &flipped), import(&mut node, &short)), (None, None), "chunk {at}");
    }
    assert_eq!((node.store.keys_end(), node.runs()), (KeysEnd::Missing, Vec::new()));
}

#[test]
fn after_a_power_cut_a_copy_is_whole_or_missing() {
    let chunks = chunks(&leader());
    for operations in 0..1000 {
        let mut node = follower_at(600, operations);
        node.disk.halt_after(operations);
        let is_done = import(&mut node, &chunks).is_some();
        node.power_cut();
        if is_done || node.store.keys_end() != KeysEnd::Missing {
            node.assert_has_exactly(600);
        }
        if is_done {
            return;
        }
    }
    panic!("the copy does not end");
}

#[test]
fn a_follower_that_hears_late_of_keys_has_the_latest_and_asks_for_the_rest() {
    let mut node = Node::new(1, AMPLE, DAY);
    node.store.drop_keys().unwrap();
    node.append(0..10);
    node.store.keep_keys(1, DAY, &node.budget, node.now).unwrap();
    assert_eq!(node.store.keys_end(), KeysEnd::Missing);
    node.assert_has_exactly(10);
}

#[test]
fn a_leader_that_hears_late_of_keys_reads_its_share_of_the_log_and_writes_nothing() {
    for (indexes, first) in [(1, Some(0)), (100_000, None)] {
        let mut node = Node::new(1, AMPLE, DAY);
        node.store.drop_keys().unwrap();
        (0..20).for_each(|batch| node.append(batch * 100..(batch + 1) * 100));
        let (start, used) = (KeyStart { leads: true, indexes }, node.disk.used());
        node.store.log.keep_keys(Some(DAY), start, &node.budget, node.now).unwrap();
        assert_eq!((node.find([0, 1999]), node.disk.used()), (vec![first, Some(1999)], used));
        assert!(!node.keys().is_missing_keys());
    }
}

#[test]
fn an_index_that_is_sealed_is_sent_without_a_write() {
    let leader = leader();
    leader.keys().seal(leader.now).unwrap();
    leader.disk.set_capacity(Some(leader.disk.used()));
    assert!(chunks(&leader).len() > 1);
}

#[test]
fn keys_move_with_their_log() {
    let disk = SimDisk::new(1);
    let identity = Identity {
        cluster_id: None,
        node_id: BrokerId(1),
        new_directory_id: DirectoryId::from_bytes([7; 16]),
    };
    let [from, to] =
        ["/data", "/other"].map(|path| LogDir::open(disk.clone(), path.into(), &identity).unwrap().0);
    let (name, budget) = (PartitionName::parse("t-0").unwrap(), Arc::new(KeyBudget::new(AMPLE, 1)));
    from.create_partition(&name, TopicId::from_bytes([1; 16])).unwrap();
    let mut node =
        Node { store: open(&disk, DIR, &budget, DAY, START), disk, budget, window: DAY, now: START };
    node.fill(5, 100);
    node.delete_all_records();

    let mut relocation = Relocation::new(&to, name);
    let copied = relocation.copy(&node.store.log.segments_to_copy(), &mut |_| true).unwrap();
    assert_eq!(copied, node.store.log.size_in_bytes() + node.budget.disk_bytes());
    assert!(node.keys().merge(node.now, &mut || true).unwrap());
    node.append(500..510);
    let old = relocation.switch(&mut node.store.log, &from, &[], 1, node.now).unwrap();
    from.remove_doomed(&old).unwrap();
    node.fill(1, 10);
    node.assert_has_exactly(520);

    node.store.close().unwrap();
    node.disk.crash_losing_all();
    node.store = open(&node.disk, "/other/t-0", &node.budget, DAY, node.now);
    assert_eq!(node.runs().len(), 3);
    node.assert_has_exactly(520);
}
