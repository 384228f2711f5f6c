use proptest::prelude::*;
use semel_env::sim::SimDisk;

use super::*;

type Values = BTreeMap<Key, Bytes>;

const DIR: &str = "/c";

fn fresh(seed: u64) -> (SimDisk, RaftStore<SimDisk>) {
    let disk = SimDisk::new(seed);
    disk.create_dir_durably(Path::new(DIR)).unwrap();
    (disk.clone(), RaftStore::create(disk, Path::new(DIR), Values::new()).unwrap())
}

fn open(disk: &SimDisk) -> Result<RaftStore<SimDisk>, Error> {
    RaftStore::open(disk.clone(), Path::new(DIR), false)
}

fn path() -> PathBuf {
    Path::new(DIR).join(FILE_NAME)
}

fn contents(store: &RaftStore<SimDisk>) -> Values {
    let named = [Key::HardState, Key::ConfState, Key::Truncated, Key::Snapshot, Key::Unadmitted];
    let named = named.into_iter().filter_map(|key| Some((key, store.get(key).unwrap()?)));
    let entries = store.entries(0..u64::MAX, u64::MAX).unwrap();
    named.chain(entries.into_iter().map(|(index, value)| (Key::Entry(index), value))).collect()
}

fn put(store: &mut RaftStore<SimDisk>, key: Key, value: &[u8]) {
    store
        .write(Batch { put: vec![(key, Bytes::copy_from_slice(value))], sync: true, remove: Vec::new() })
        .unwrap();
}

#[derive(Clone, Debug)]
enum Step {
    Write(Batch),
    /// One operation of the disk fails, after so many more.
    Fail(u64),
    /// Every one does.
    Halt(u64),
    Kill,
    PowerCut,
}

fn step() -> impl Strategy<Value = Step> {
    let key = prop_oneof![
        12 => (0..12_u64).prop_map(Key::Entry),
        3 => prop::sample::select(vec![Key::HardState, Key::ConfState, Key::Truncated, Key::Unadmitted]),
        1 => Just(Key::Snapshot),
    ];
    let value = (any::<u8>(), prop_oneof![0..40_usize, 0..9000_usize]);
    let put = prop::collection::vec((key, value.prop_map(|(byte, length)| vec![byte; length].into())), 0..4);
    let remove = prop::collection::vec((0..12_u64, 0..12_u64).prop_map(|(start, end)| start..end), 0..2);
    prop_oneof![
        12 => (remove, put, any::<bool>()).prop_map(|(remove, put, sync)| Step::Write(Batch { remove, put, sync })),
        1 => (0..8_u64).prop_map(Step::Fail),
        1 => (0..8_u64).prop_map(Step::Halt),
        1 => Just(Step::Kill),
        2 => Just(Step::PowerCut),
    ]
}

proptest! {
    #[test]
    fn a_restart_finds_the_last_synced_batch_or_a_later_one(
        seed: u64,
        steps in prop::collection::vec(step(), 1..60),
        halts in prop::collection::vec((0..8_u64, any::<bool>()), 60),
    ) {
        let (disk, mut store) = fresh(seed);
        // After each batch from the last synced one on.
        let mut states = vec![Values::new()];
        for (step, (halt, is_interrupted)) in steps.into_iter().chain([Step::PowerCut]).zip(halts) {
            match step {
                Step::Fail(skip) => { disk.fail_after(skip); continue }
                Step::Halt(skip) => { disk.halt_after(skip); continue }
                Step::Write(batch) => {
                    let mut state = states.last().unwrap().clone();
                    state.retain(|key, _| !batch.remove.iter().any(|range| matches!(key, Key::Entry(index) if range.contains(index))));
                    state.extend(batch.put.iter().cloned());
                    states.push(state.clone());
                    let is_synced = batch.sync;
                    if store.write(batch).is_ok() {
                        prop_assert_eq!(contents(&store), state.clone());
                        if is_synced {
                            states = vec![state];
                        }
                        continue;
                    }
                    prop_assert!(matches!(store.write(Batch::default()), Err(Error::Failed)));
                    disk.kill();
                }
                Step::Kill => disk.kill(),
                Step::PowerCut => disk.crash(),
            }
            if is_interrupted {
                disk.halt_after(halt);
                drop(open(&disk));
                disk.crash();
            }
            store = open(&disk).unwrap();
            let found = contents(&store);
            prop_assert!(states.contains(&found));
            // A controller acts on what it finds, so that must be durable now.
            states = vec![found];
        }
    }
}

#[test]
fn damage_to_any_synced_batch_is_refused_and_left_as_it_is() {
    let (disk, mut store) = fresh(1);
    put(&mut store, Key::Snapshot, b"snapshot");
    put(&mut store, Key::Entry(1), b"one");
    put(&mut store, Key::Entry(2), b"two");
    put(&mut store, Key::HardState, b"commit");
    for position in 0..disk.file_len(&path()).unwrap() {
        disk.rot(&path(), position, 0x10).unwrap();
        let error = open(&disk).unwrap_err();
        assert!(
            matches!(error, Error::Damaged { position: at, .. } if at <= position),
            "{position}: {error}"
        );
        disk.rot(&path(), position, 0x10).unwrap();
    }
    assert_eq!(contents(&open(&disk).unwrap()).len(), 4);
}

#[test]
fn a_file_that_ends_inside_its_snapshot_is_refused() {
    let (disk, mut store) = fresh(1);
    put(&mut store, Key::Snapshot, b"snapshot");
    for length in (0..disk.file_len(&path()).unwrap()).rev() {
        disk.open(&path(), Open::Write).unwrap().set_len(length).unwrap();
        assert!(matches!(open(&disk), Err(Error::Damaged { .. })), "{length}");
    }
}

#[test]
fn a_file_that_was_cut_short_or_put_back_is_refused_until_it_is_recovered() {
    let (disk, mut store) = fresh(1);
    put(&mut store, Key::Entry(1), b"one");
    let older = disk.read(&path(), u64::MAX).unwrap();
    store = open(&disk).unwrap();
    put(&mut store, Key::Entry(2), b"two");
    disk.crash_losing_all();
    for length in (0..disk.file_len(&path()).unwrap()).rev() {
        disk.open(&path(), Open::Write).unwrap().set_len(length).unwrap();
        assert!(matches!(open(&disk), Err(Error::Damaged { .. })), "{length}");
    }
    disk.write_atomic(&path(), &older).unwrap();
    let mut store = RaftStore::open(disk.clone(), Path::new(DIR), true).unwrap();
    assert!(matches!(open(&disk), Err(Error::Damaged { .. })), "a look at it accepts nothing");
    put(&mut store, Key::Snapshot, b"recovered");
    assert_eq!(contents(&open(&disk).unwrap()).len(), 2);
}

#[test]
fn damage_to_either_file_of_an_open_store_is_repaired() {
    let faults: [fn(&SimDisk, &Path, &[u8]); 4] = [
        |disk, path, _| disk.rot(path, disk.file_len(path).unwrap() - 1, 1).unwrap(),
        |disk, path, _| disk.open(path, Open::Write).unwrap().set_len(5).unwrap(),
        |disk, path, _| disk.remove_file(path).unwrap(),
        |disk, path, older| disk.write_atomic(path, older).unwrap(),
    ];
    for (fault, name) in faults.iter().flat_map(|fault| [FILE_NAME, "raft.synced"].map(|name| (fault, name)))
    {
        let ((disk, mut store), hurt) = (fresh(1), Path::new(DIR).join(name));
        put(&mut store, Key::Entry(1), &vec![7; 1_500_000]);
        let older = disk.read(&hurt, u64::MAX).unwrap();
        put(&mut store, Key::Entry(2), b"two");
        fault(&disk, &hurt, &older);
        while !store.scrub().unwrap() {}
        assert_eq!(SyncedMark::read(disk.clone(), Path::new(DIR)).number(), 2);
        put(&mut store, Key::Entry(3), b"three");
        disk.crash_losing_all();
        assert_eq!(contents(&open(&disk).unwrap()).len(), 3);
    }
}

#[test]
fn a_failed_append_goes_to_a_new_file() {
    let (disk, mut store) = fresh(1);
    put(&mut store, Key::Entry(1), b"one");
    disk.fail_after(1);
    put(&mut store, Key::Entry(2), b"two");
    disk.crash_losing_all();
    assert_eq!(contents(&open(&disk).unwrap()).len(), 2);
}

#[test]
fn a_snapshot_gives_back_the_room_of_what_it_replaces() {
    let (disk, mut store) = fresh(1);
    (1..=6).for_each(|index| put(&mut store, Key::Entry(index), &vec![7; 600_000]));
    let mut batch = Batch { put: vec![(Key::Snapshot, "snapshot".into())], sync: true, remove: Vec::new() };
    batch.remove.push(1..3);
    store.write(batch).unwrap();
    assert!((2_400_000..2_401_000).contains(&disk.used()), "{}", disk.used());
    disk.crash_losing_all();
    let store = open(&disk).unwrap();
    let indexes =
        |range, bytes| Vec::from_iter(store.entries(range, bytes).unwrap().iter().map(|entry| entry.0));
    assert_eq!(indexes(0..6, u64::MAX), [3, 4, 5]);
    assert_eq!((indexes(4..9, 1), indexes(4..9, 1_200_000)), (vec![4], vec![4, 5]));
}

#[test]
fn a_later_format_is_refused_by_name() {
    let (disk, _) = fresh(1);
    let fields = [&b"SEMELRFT"[..], &3_u32.to_be_bytes(), &24_u64.to_be_bytes()].concat();
    disk.write_atomic(&path(), &[&fields[..], &crc32c::crc32c(&fields).to_be_bytes()].concat()).unwrap();
    assert!(matches!(open(&disk), Err(Error::Version { version: 3, .. })));
}
