//! The stored state of coordinators and controllers.

#[allow(dead_code)]
#[path = "../../../crates/tools/offline/src/import/batches.rs"]
pub(crate) mod batches;
#[allow(dead_code)]
#[path = "../../../crates/tools/offline/src/import/kraft.rs"]
mod kraft;

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use semel_control::log_store::{Key, LogStore as _};
use semel_env::sim::SimDisk;
use semel_metadata::{ClusterImage, retention::Retentions};
use semel_model::{CoordinatorEpoch, MetadataIndex, ProducerEpoch, ProducerId};
use semel_proto::metadata::{decode_batch, decode_image, encode_batch, encode_image};
use semel_raft_store::RaftStore;
use semel_record::BatchBuilder;
use semel_rsm::{Entry, Stored};

use crate::{
    Check,
    input::{Input, Section, text, with_crc},
    log::{NOW, new_disk, write},
};

pub(crate) const CHECKS: &[Check] = &[
    |data| coordinator(semel_group::Group::new(Arc::default()), data),
    |data| coordinator(semel_txn::Transactions::new(Arc::default()), data),
    metadata_batch,
    metadata_image,
    raft_log,
    retentions,
    kraft_records,
];

/// A section for each record: `base` is the length of its key, and the value follows the key.
fn coordinator<M: Stored>(mut state: M, data: &[u8]) -> Option<()> {
    let (mut input, mut reloaded) = (Input::new(data), state.clone());
    let reread = |record: &M::Record| {
        let written = M::encode(record);
        let again = M::decode(written.clone()).expect("a written record can be read")?;
        assert_eq!(M::encode(&again), written);
        Some(again)
    };
    while let Some(section) = input.section() {
        let record = M::decode(entry(section)).ok()??;
        reread(&record);
        state.apply(&record);
    }
    let _ = state.effects();
    state.snapshot().iter().filter_map(reread).for_each(|record| reloaded.apply(&record));
    let [before, after] =
        [state, reloaded].map(|state| state.snapshot().iter().map(M::encode).collect::<Vec<_>>());
    assert_eq!(before, after, "a checkpoint changed the state");
    Some(())
}

fn entry(Section { kind, base, bytes: mut key, .. }: Section) -> Entry {
    let value = Some(key.split_off(key.len().min(base.into()))).filter(|value| !value.is_empty());
    let (producer_id, producer_epoch) = (ProducerId((kind / 4).into()), ProducerEpoch(0));
    match kind % 4 {
        0 => Entry::Plain { key, value },
        1 => Entry::InTransaction { producer_id, producer_epoch, key, value },
        end => Entry::Marker {
            producer_id,
            producer_epoch,
            coordinator_epoch: CoordinatorEpoch(0),
            committed: end == 2,
        },
    }
}

fn metadata_batch(data: &[u8]) -> Option<()> {
    let records = decode_batch(Bytes::copy_from_slice(data)).ok()?;
    assert_eq!(decode_batch(encode_batch(&records)).expect("written records can be read"), records);
    let mut image = ClusterImage::new();
    (1..).zip(&records).for_each(|(index, record)| image.apply(MetadataIndex(index), record));
    decode_image(encode_image(&image)).expect("a written image can be read");
    Some(())
}

fn metadata_image(data: &[u8]) -> Option<()> {
    let image = decode_image(Bytes::copy_from_slice(data)).ok()?;
    assert_eq!(
        decode_image(encode_image(&image)).expect("a written image can be read").index(),
        image.index()
    );
    Some(())
}

/// The number in `raft.synced` (u8), the base end (u16), then sections. One that asks for checksums becomes a frame whose
/// synced end is `base`; any other goes into `raft.log` as it is.
fn raft_log(data: &[u8]) -> Option<()> {
    let (mut input, disk, dir) = (Input::new(data), new_disk(), Path::new("/data"));
    write(&disk, &dir.join("raft.synced"), &with_crc(&u64::from(input.u8()).to_be_bytes()));
    let mut file = with_crc(&[&b"SEMELRFT\0\0\0\x02"[..], &u64::from(input.u16()).to_be_bytes()].concat());
    while let Some(Section { repair, base, bytes, .. }) = input.section() {
        if repair {
            let numbers = [file.len() as u64, base.into(), bytes.len() as u64].map(u64::to_be_bytes);
            file.extend(with_crc(&[numbers.as_flattened(), &crc32c::crc32c(&bytes).to_be_bytes()].concat()));
        }
        file.extend(bytes);
    }
    write(&disk, &dir.join(semel_raft_store::FILE_NAME), &file);
    let contents = |store: RaftStore<SimDisk>| {
        let keys = [Key::HardState, Key::ConfState, Key::Truncated, Key::Snapshot, Key::Unadmitted];
        (keys.map(|key| store.get(key).ok()), store.entries(0..u64::MAX, u64::MAX).ok())
    };
    let before = contents(RaftStore::open(disk.clone(), dir, false).ok()?);
    disk.crash_losing_all();
    assert_eq!(
        contents(RaftStore::open(disk, dir, false).expect("a store that was opened can be opened again")),
        before
    );
    Some(())
}

fn retentions(data: &[u8]) -> Option<()> {
    let (mut read, mut again) = (Retentions::default(), Retentions::default());
    // A carriage return at the end of the last value would be read back as part of the line's end.
    read.merge(&text(data)?.replace('\r', ""));
    again.merge(&read.to_string());
    assert_eq!(again, read);
    (read != Retentions::default()).then_some(())
}

/// A section for each record of Kafka's metadata log, as `semel import` reads it.
fn kraft_records(data: &[u8]) -> Option<()> {
    let (mut input, mut batch, mut log) =
        (Input::new(data), BatchBuilder::new(), kraft::MetadataLog::default());
    while let Some(section) = input.section() {
        batch.push(NOW, None, Some(&section.bytes), &[]);
    }
    log.apply_batch(&batch.build().ok()?, 0).ok()?;
    for (id, (_, partitions)) in &log.metadata.topics {
        assert!(partitions.iter().all(|(index, one)| (one.topic_id, one.partition) == (*id, *index)));
    }
    Some(())
}
