//! The name of an object, which describes it.

use std::fmt;

use semel_metadata::tier::TierPointer;
use semel_model::{LeaderEpoch, Offset, Timestamp, TopicPartition};

use crate::tier::list::PAGE_ENTRIES;

/// The directory of all tiered objects, under the cluster's prefix.
pub const ROOT: &str = "tiered";

/// What an object holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The list that a pointer names.
    Manifest,
    /// A part of such a list.
    Page,
    /// Records.
    Batches,
}

/// The move of a pointer that an object was uploaded for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// Of the leader that uploaded it.
    pub leader_epoch: LeaderEpoch,
    /// Of the pointer after the move.
    pub sequence: u64,
}

/// An object. The entry of a list sums up those that it lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// What it holds.
    pub kind: Kind,
    /// Inclusive.
    pub start: Offset,
    /// Exclusive.
    pub end: Offset,
    /// Who uploaded it.
    pub stamp: Stamp,
    /// Of its last batch.
    pub last_epoch: LeaderEpoch,
    /// Of its records.
    pub max_timestamp: Timestamp,
    /// When the age of its first object counts from: that of the upload if the records' times are missing or in the future.
    pub aged_from: Timestamp,
    /// Of its batches.
    pub bytes: u64,
    /// Of the object itself.
    pub size: u32,
    /// The object's CRC-32C.
    pub checksum: u32,
}

/// Where a partition's objects are.
#[must_use]
pub fn directory(id: TopicPartition) -> String {
    format!("{ROOT}/{}/{}", id.topic, id.partition)
}

impl Kind {
    const fn extension(self) -> &'static str {
        match self {
            Self::Manifest => "manifest",
            Self::Page => "page",
            Self::Batches => "batches",
        }
    }
}

impl Entry {
    /// Reads a name or a key; `None` if it is not one of a tiered object.
    #[must_use]
    pub fn parse(key: &str) -> Option<Self> {
        let name = key.rsplit('/').next()?;
        let (fields, extension) = name.split_once('.')?;
        let mut fields = fields.split('_');
        let entry = Self {
            kind: [Kind::Manifest, Kind::Page, Kind::Batches]
                .into_iter()
                .find(|kind| kind.extension() == extension)?,
            start: Offset(fields.next()?.parse().ok()?),
            end: Offset(fields.next()?.parse().ok()?),
            stamp: Stamp {
                leader_epoch: LeaderEpoch(fields.next()?.parse().ok()?),
                sequence: fields.next()?.parse().ok()?,
            },
            last_epoch: LeaderEpoch(fields.next()?.parse().ok()?),
            max_timestamp: Timestamp(fields.next()?.parse().ok()?),
            aged_from: Timestamp(fields.next()?.parse().ok()?),
            bytes: fields.next()?.parse().ok()?,
            size: fields.next()?.parse().ok()?,
            checksum: u32::from_str_radix(fields.next()?, 16).ok()?,
        };
        // No checksum covers a name, and lists add these numbers up.
        let bytes_max = match entry.kind {
            Kind::Batches => u64::from(u32::MAX),
            Kind::Page => u64::from(u32::MAX) * PAGE_ENTRIES as u64,
            Kind::Manifest => u64::MAX,
        };
        (entry.bytes <= bytes_max && entry.to_string() == name).then_some(entry)
    }

    /// The manifest that a pointer names.
    pub fn manifest_of(pointer: &TierPointer) -> Result<Option<Self>, String> {
        let parse = |name| Self::parse(name).ok_or_else(|| format!("{name:?} is not the name of a manifest"));
        pointer.manifest.as_deref().map(parse).transpose()
    }

    /// Whether its name allows that `pointer` leads to it.
    pub(crate) fn may_belong_to(&self, pointer: &TierPointer) -> bool {
        self.stamp.sequence <= pointer.sequence
            && (self.end != pointer.end || self.last_epoch == pointer.last_epoch)
    }

    /// Its key under the cluster's prefix.
    #[must_use]
    pub fn key(&self, id: TopicPartition) -> String {
        format!("{}/{self}", directory(id))
    }

    /// How much to download at the most. Another object in its place fits, so that this is told from a store that fails.
    #[must_use]
    pub fn download_limit(&self) -> u64 {
        u64::from(self.size) + (16 << 20)
    }

    /// Errors: `bytes` are not this object's.
    pub fn verify(&self, bytes: &[u8]) -> Result<(), String> {
        if bytes.len() != self.size as usize {
            Err(format!("it has {} bytes instead of {}", bytes.len(), self.size))
        } else if crc32c::crc32c(bytes) == self.checksum {
            Ok(())
        } else {
            Err("its checksum is wrong".to_owned())
        }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, start, end, stamp, last_epoch, max_timestamp, aged_from, bytes, size, checksum } =
            self;
        write!(f, "{:020}_{}_{}_{}_", start.0, end.0, stamp.leader_epoch.0, stamp.sequence)?;
        write!(
            f,
            "{}_{}_{}_{bytes}_{size}_{checksum:08x}.{}",
            last_epoch.0,
            max_timestamp.0,
            aged_from.0,
            kind.extension()
        )
    }
}
