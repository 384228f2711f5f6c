//! The objects by which a restore keeps its cut from expiring.

use semel_model::Timestamp;

use crate::{Bucket, backup::Error};

const HOLDS: &str = "backup/holds/";

/// Keeps a cut and all later ones. Everything is in its key, so one listing reads them all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The cut's number.
    pub number: u64,
    /// When it lapses.
    pub until: Timestamp,
    /// Of the restore.
    pub id: u64,
}

impl Hold {
    /// Of its object.
    #[must_use]
    pub fn key(&self) -> String {
        format!("{HOLDS}{:012}_{}_{:016x}", self.number, self.until.0, self.id)
    }

    fn parse(key: &str) -> Option<Self> {
        let mut fields = key.strip_prefix(HOLDS)?.split('_');
        let hold = Self {
            number: fields.next()?.parse().ok()?,
            until: Timestamp(fields.next()?.parse().ok()?),
            id: u64::from_str_radix(fields.next()?, 16).ok()?,
        };
        (hold.key() == key).then_some(hold)
    }

    /// All holds, lapsed or not.
    pub async fn list(bucket: &Bucket) -> Result<Vec<Self>, Error> {
        Ok(bucket.list(HOLDS).await?.iter().filter_map(|one| Self::parse(&one.key)).collect())
    }

    /// Stores it.
    pub async fn write(&self, bucket: &Bucket) -> Result<(), crate::Error> {
        bucket.put(&self.key(), vec!["A restore keeps this cut from expiring.\n".into()]).await
    }
}
