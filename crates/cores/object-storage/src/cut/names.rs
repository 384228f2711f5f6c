//! The keys of a backup's objects, under the cluster's prefix.

use semel_model::Timestamp;

/// The prefix of the cuts' own objects.
pub const CUTS: &str = "backup/cuts/";
/// The prefix of the data objects.
pub const DATA: &str = "backup/data/";

/// All that a listing tells of a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CutName {
    /// Higher than its parent's.
    pub number: u64,
    /// Just before commits were paused: it has every transaction that had committed by then.
    pub time: Timestamp,
    /// Random and not 0, as two brokers may use one number.
    pub id: u64,
    /// The id of the cut that it continues, or 0.
    pub parent: u64,
    /// If not, it cannot be restored, and only saves the progress of the uploads.
    pub is_complete: bool,
}

/// The name of a data object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId {
    /// The number of the cut for which it was written.
    pub cut: u64,
    /// Random.
    pub id: u64,
}

impl CutName {
    /// Of its object.
    #[must_use]
    pub fn key(&self) -> String {
        let Self { number, time: Timestamp(time), id, parent, is_complete } = *self;
        let kind = if is_complete { "cut" } else { "partial" };
        format!("{CUTS}{number:012}_{time}_{id:016x}_{parent:016x}.{kind}")
    }

    /// The inverse of [`key`](Self::key).
    #[must_use]
    pub fn parse(key: &str) -> Option<Self> {
        let mut fields = key.strip_prefix(CUTS)?.split(['_', '.']);
        let name = Self {
            number: fields.next()?.parse().ok()?,
            time: Timestamp(fields.next()?.parse().ok()?),
            id: u64::from_str_radix(fields.next()?, 16).ok()?,
            parent: u64::from_str_radix(fields.next()?, 16).ok()?,
            is_complete: fields.next()? == "cut",
        };
        (name.key() == key).then_some(name)
    }
}

impl ObjectId {
    /// Of the object.
    #[must_use]
    pub fn key(&self) -> String {
        format!("{DATA}{:012}_{:016x}", self.cut, self.id)
    }

    /// The inverse of [`key`](Self::key).
    #[must_use]
    pub fn parse(key: &str) -> Option<Self> {
        let (cut, id) = key.strip_prefix(DATA)?.split_once('_')?;
        let object = Self { cut: cut.parse().ok()?, id: u64::from_str_radix(id, 16).ok()? };
        (object.key() == key).then_some(object)
    }
}
