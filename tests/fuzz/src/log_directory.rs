//! The files that Semel adds to Kafka's layout of a log directory, and the names that carry data.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use semel_env::{Disk as _, sim::SimDisk};
use semel_log::{
    Config, CopyState, DirectoryId, Identity, Known, ListedLog, LogDir, NotedEnd, Opened, PartitionLog,
    PartitionName,
    keys::{KeyBudget, KeyIndex, KeyLimits, KeyStart},
};
use semel_model::{
    BrokerId, Completeness, LeaderEpoch, Millis, Offset, PartitionIndex, TopicId, TopicPartition,
};
use semel_record::{
    BatchBuilder, RecordHeader,
    idempotency::{IDEMPOTENCY_KEY, KeyedRecord, key_digest},
};

use crate::{
    Check,
    input::{Input, Section, fields, text, with_crc},
    log::{DIR, Log, NOW, add, new_disk, read_all, write},
    record::reseal_all,
};

pub(crate) const CHECKS: &[Check] = &[directory, partition, key_transfer];

const ROOT: &str = "/data";
const ID: TopicPartition =
    TopicPartition { topic: TopicId::from_bytes([1; 16]), partition: PartitionIndex(0) };
const NO_FAULTS: &str = "the disk has no faults";
const SECTOR_BYTES: usize = 512;
const PAGE_BYTES: usize = 4096;

/// The manifest, the journal, and the notes beside them.
fn directory(data: &[u8]) -> Option<()> {
    let disk = disk_of(data)?;
    let notes = |dir: &LogDir<SimDisk>| {
        (dir.retention(), dir.metadata_seen(), dir.noted_end(ID), dir.logs_aside().ok())
    };
    let (dir, opened) = open_dir(&disk)?;
    let _ = (dir.trashed_logs(), dir.remove_truncated_before(NOW), dir.noted_known(&name()));
    let before = notes(&dir);
    drop(dir);
    disk.kill();
    disk.set_capacity(None);
    let (dir, again) = open_dir(&disk).expect("a directory that was opened can be opened again");
    assert_eq!(notes(&dir), before);
    assert_eq!(again.log_starts, opened.log_starts);
    Some(())
}

/// Seals, digests, and the index of idempotency keys.
fn partition(data: &[u8]) -> Option<()> {
    let mut log = open_log(&disk_of(data)?)?;
    let _ = log.copy_state();
    read_all(&log, log.log_start_offset(), 300, Some(Offset(i64::MIN)));
    if let Ok(Some(scrub)) = log.scrub(Offset::ZERO) {
        let _ = scrub.run(&mut |_| true);
    }
    let keys = open_keys(&mut log)?;
    let _ = keys.scrub(&mut |_| true);
    let found = find_key(&keys);
    let _ = (log.repair_keys(NOW), keys.seal(NOW), keys.merge(NOW, &mut || true));
    found
}

/// A section for each chunk of a leader's keys, without checksums and padding.
fn key_transfer(data: &[u8]) -> Option<()> {
    let (mut input, mut log) = (Input::new(data), open_log(&new_disk())?);
    let keys = open_keys(&mut log)?;
    let (mut import, head) = (keys.import(), input.section()?.bytes);
    let (clock, manifest) = head.split_at_checked(8)?;
    import.write(&[clock, &with_crc(manifest)].concat(), NOW).ok()?;
    while let Some(Section { base, mut bytes, .. }) = input.section() {
        bytes.resize(PAGE_BYTES, 0);
        seal_page(&mut bytes, base.into(), manifest);
        import.write(&bytes, NOW).ok()?;
    }
    log.install_keys(import, LeaderEpoch(1), NOW).ok()?;
    find_key(&keys)
}

fn find_key(keys: &KeyIndex<SimDisk>) -> Option<()> {
    let found = keys.find(&[KeyedRecord { offset_delta: 0, key: key_digest(b"0"), content: 0 }], NOW).ok()?;
    assert!(found.len() <= 1);
    found.first().map(drop)
}

/// Each section has a path and the bytes at position `base` of that file, so padding takes no room in an input.
fn disk_of(data: &[u8]) -> Option<SimDisk> {
    let (mut input, mut files) = (Input::new(data), BTreeMap::<String, (Vec<u8>, bool)>::new());
    while let Some(section) = input.section() {
        let [path, bytes] = fields(&section.bytes);
        let is_name = |name: &str| !matches!(name, "" | "." | "..") && name.len() < 200;
        let path = text(path).filter(|path| path.split('/').all(is_name))?;
        let (file, repair) = files.entry(path.to_owned()).or_default();
        file.resize(section.base.into(), 0);
        file.extend(bytes);
        *repair = section.repair;
    }
    let key_manifest = files.get("t-0/semel-keys").map(|(bytes, _)| bytes.clone()).unwrap_or_default();
    let disk = new_disk();
    for (path, (mut bytes, repair)) in files {
        if repair {
            seal_file(&path, &mut bytes, &key_manifest);
        }
        let path = Path::new(ROOT).join(path);
        disk.create_dir_all(path.parent()?).ok()?;
        disk.open(&path, semel_env::Open::Truncate).ok()?;
        write(&disk, &path, &bytes);
    }
    // A journal may write far behind the end of a segment, and the simulated disk has no sparse files.
    disk.set_capacity(Some(disk.used() + (256 << 10)));
    Some(disk)
}

/// Makes a file's checksums fit, as far as it has its format.
fn seal_file(path: &str, bytes: &mut Vec<u8>, key_manifest: &[u8]) -> Option<()> {
    match path {
        "semel-checkpoint-0" | "semel-checkpoint-1" | "t-0/semel-keys" => seal_end(bytes, 0),
        "semel-synced" => bytes.chunks_mut(64).for_each(|entry| seal_end(entry, 0)),
        "semel-ends" | "semel-retention" => {
            let (_, rest) = text(bytes)?.split_once('\n')?;
            *bytes = format!("{}\n{rest}", crc32c::crc32c(rest.as_bytes())).into();
        }
        "semel-journal-0" | "semel-journal-1" => {
            seal_end(bytes.get_mut(..32)?, 0);
            let mut start = SECTOR_BYTES;
            while bytes.get(start..start + 8)? == &bytes[20..28] {
                let end = start + 16 + u32::from_be_bytes(*bytes.get(start + 12..)?.first_chunk()?) as usize;
                let crc = crc32c::crc32c(bytes.get(start + 12..end)?);
                bytes[start + 8..start + 12].copy_from_slice(&crc.to_be_bytes());
                start = end.next_multiple_of(SECTOR_BYTES);
            }
        }
        _ if path.ends_with(".keys") => {
            (0..)
                .zip(bytes.chunks_mut(PAGE_BYTES))
                .for_each(|(number, page)| seal_page(page, number, key_manifest));
        }
        _ if path.ends_with(".log") => reseal_all(bytes),
        _ => {}
    }
    Some(())
}

/// Seals a page of the manifest's first run.
fn seal_page(page: &mut [u8], number: u64, key_manifest: &[u8]) {
    let salt = key_manifest.get(56..64).unwrap_or_default();
    seal_end(page, crc32c::crc32c(&[salt, &number.to_be_bytes()].concat()));
}

fn seal_end(bytes: &mut [u8], initial_crc: u32) {
    if let Some((content, crc)) = bytes.split_last_chunk_mut() {
        *crc = crc32c::crc32c_append(initial_crc, content).to_be_bytes();
    }
}

fn name() -> PartitionName {
    PartitionName::parse("t-0").expect("the name is valid")
}

fn open_dir(disk: &SimDisk) -> Option<(LogDir<SimDisk>, Opened)> {
    let identity = Identity {
        cluster_id: None,
        node_id: BrokerId(1),
        new_directory_id: DirectoryId::from_bytes([7; 16]),
    };
    LogDir::open(disk.clone(), ROOT.into(), &identity).ok()
}

fn open_log(disk: &SimDisk) -> Option<Log> {
    let config = Config { segment_bytes: 200, decompressed_bytes_max: 1 << 20, ..Config::default() };
    let known = Known { recovery_point: None, log_start_offset: Offset::ZERO, clean: false };
    let (mut log, _) = PartitionLog::open(
        disk.clone(),
        DIR.into(),
        config,
        semel_log::OpenOptions { known, is_start_exact: false },
        NOW,
    )
    .ok()?;
    log.enable_seals();
    Some(log)
}

fn open_keys(log: &mut Log) -> Option<Arc<KeyIndex<SimDisk>>> {
    let budget = Arc::new(KeyBudget::new(KeyLimits { memory_bytes: 1 << 20, disk_bytes: 1 << 20 }, 1));
    log.keep_keys(Some(Millis(60_000)), KeyStart { leads: true, indexes: 1 }, &budget, NOW).ok()?;
    log.keys().cloned()
}

/// The seeds, from a directory as this code writes it.
pub(crate) fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let disk = new_disk();
    let (dir, _) = open_dir(&disk).expect(NO_FAULTS);
    dir.create_partition(&name(), ID.topic).expect(NO_FAULTS);
    write_notes(&dir);
    let mut log = open_log(&disk).expect(NO_FAULTS);
    let keys = open_keys(&mut log).expect(NO_FAULTS);
    dir.journal().enable(1 << 20, 1);
    log.attach(dir.journal(), ID);
    for key in ["0", "1", "2"] {
        let mut batch = BatchBuilder::new();
        batch.push(
            NOW,
            None,
            Some(b"v"),
            &[RecordHeader { key: IDEMPOTENCY_KEY.into(), value: Some(key.into()) }],
        );
        add(&mut log, &batch.build().expect("one record makes a batch"), 1);
        dir.journal().commit(log.journal_ticket(dir.journal()).as_slice()).expect(NO_FAULTS);
    }
    let mut directory = vec![b'a'];
    write_sections(&disk, "", &mut directory, &|path| !path.contains("keys") && !path.ends_with("index"));

    let (mut transfer, mut export, mut chunks) = (vec![b'c'], keys.export(), 0_u16);
    while let Some(chunk) = export.next_chunk(PAGE_BYTES, NOW).expect(NO_FAULTS) {
        let bytes = chunk[..(chunk.len() - 4).min(200)].to_vec();
        Section { kind: 0, repair: true, base: chunks.saturating_sub(1), bytes }.write(&mut transfer);
        chunks += 1;
    }

    log.set_copy_state(CopyState { leader_epoch: LeaderEpoch(1), is_whole: true }).expect(NO_FAULTS);
    log.close(&[]).expect(NO_FAULTS);
    let mut partition = vec![b'b'];
    write_sections(&disk, "t-0/", &mut partition, &|_| true);
    vec![("directory", directory), ("partition", partition), ("key-transfer", transfer)]
}

fn write_notes(dir: &LogDir<SimDisk>) {
    let (other, other_id) =
        (PartitionName { partition: PartitionIndex(1), ..name() }, TopicId::from_bytes([2; 16]));
    dir.create_partition(&other, other_id).expect(NO_FAULTS);
    dir.trash_partition(&other, other_id).expect(NO_FAULTS);
    dir.note_known(&name(), Some(Known::default())).expect(NO_FAULTS);
    dir.write_retention("text").expect(NO_FAULTS);
    dir.write_metadata_seen(&[3, 4]).expect(NO_FAULTS);
    dir.note_end(ID, NotedEnd::Lost(Offset(2)));
    let listed = ListedLog {
        topic_id: Some(ID.topic),
        log_start_offset: Offset::ZERO,
        recovery_point: Some(Offset::ZERO),
        high_watermark: Offset::ZERO,
        cleaned_to: Offset::ZERO,
        tip: None,
        completeness: Completeness::Unverified,
    };
    dir.enable_manifest();
    dir.note_syncs();
    dir.update_manifest(|logs| logs.insert(name(), listed) != Some(listed)).expect(NO_FAULTS);
}

/// Appends the wanted files below `prefix` in the layout of [`disk_of`].
fn write_sections(disk: &SimDisk, prefix: &str, input: &mut Vec<u8>, is_wanted: &dyn Fn(&str) -> bool) {
    for entry in disk.read_dir(&Path::new(ROOT).join(prefix)).expect(NO_FAULTS) {
        let path = format!("{prefix}{}", entry.name);
        if entry.is_dir {
            write_sections(disk, &format!("{path}/"), input, is_wanted);
        } else if is_wanted(&path) {
            let mut file = disk.read(&Path::new(ROOT).join(&path), 1 << 20).expect(NO_FAULTS);
            // The rest of a journal is preallocated space.
            file.truncate(2 * PAGE_BYTES);
            for start in (0..file.len().max(1)).step_by(256) {
                let part = &file[start..file.len().min(start + 256)];
                if start + 256 >= file.len() || part.iter().any(|byte| *byte != 0) {
                    let bytes = [path.as_bytes(), b"\x1e", part].concat();
                    Section { kind: 0, repair: true, base: start as u16, bytes }.write(input);
                }
            }
        }
    }
}
