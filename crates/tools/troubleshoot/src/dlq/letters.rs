//! Reading the dead letters of a topic.

use std::{fmt, str::FromStr};

use semel_client::{Cluster, DeadLetter, Error, Header, Isolation, NewRecord, ReadOptions, Reader, v1};
use semel_model::{Offset, PartitionIndex, Timestamp};

use crate::dlq::share;

/// Where a dead letter lies in its topic: `PARTITION/OFFSET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The partition of the dead-letter topic.
    pub partition: i32,
    /// The offset in it.
    pub offset: i64,
}

/// A text that names no place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected PARTITION/OFFSET, such as 0/17")]
pub struct PlaceError;

impl FromStr for Place {
    type Err = PlaceError;

    fn from_str(text: &str) -> Result<Self, PlaceError> {
        let (partition, offset) = text.split_once('/').ok_or(PlaceError)?;
        match (partition.trim().parse(), offset.trim().parse()) {
            (Ok(partition), Ok(offset)) if partition >= 0 && offset >= 0 => Ok(Self { partition, offset }),
            _ => Err(PlaceError),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.partition, self.offset)
    }
}

/// A letter as it lies there.
pub struct Found {
    /// Where it lies.
    pub place: Place,
    /// When it became one.
    pub died: Option<Timestamp>,
    /// The record, its source and its error.
    pub letter: DeadLetter,
    /// Whether it is a share group's letter that only says where its record is. It can't be replayed.
    pub lacks_copy: bool,
}

/// What a partition had when the work began: nothing that comes later is looked at, so that what dies again does not go round.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    /// The partition of the dead-letter topic.
    pub partition: PartitionIndex,
    /// Inclusive.
    pub from: Offset,
    /// Exclusive.
    pub until: Offset,
}

impl Span {
    /// Of each partition, as committed readers see it.
    pub async fn all(cluster: &Cluster, topic: &str) -> Result<Vec<Self>, Error> {
        let count = i32::try_from(cluster.topic(topic).await?.partitions.len()).unwrap_or(i32::MAX);
        let mut spans = Vec::new();
        for partition in (0..count).map(PartitionIndex) {
            let log = cluster.offsets(topic, partition, Isolation::ReadCommitted).await?;
            spans.push(Self { partition, from: log.start, until: log.end });
        }
        Ok(spans)
    }
}

/// The letters of one partition, in order.
pub struct Letters {
    partition: i32,
    reader: Reader,
    ready: std::vec::IntoIter<v1::Record>,
    /// Records that are no dead letters.
    pub others: i64,
}

impl Letters {
    /// Begins to read.
    #[must_use]
    pub fn read(cluster: &Cluster, topic: &str, span: Span) -> Self {
        let options = ReadOptions {
            until: Some(span.until),
            stop_at_end: true,
            isolation: Isolation::ReadCommitted,
            ..ReadOptions::new(topic, span.partition, span.from)
        };
        let reader = cluster.read(options);
        Self { partition: span.partition.get(), reader, ready: Vec::new().into_iter(), others: 0 }
    }

    /// `None`: that was all.
    pub async fn next(&mut self) -> Result<Option<Found>, Error> {
        loop {
            for record in self.ready.by_ref() {
                let place = Place { partition: self.partition, offset: record.offset };
                let died = record.timestamp_ms.map(Timestamp);
                let record = owned(record);
                let is_shares = share::is_letter(&record);
                let lacks_copy = is_shares && record.key.is_none() && record.value.is_none();
                match if is_shares { share::read(record) } else { DeadLetter::read(record) } {
                    Some(letter) => return Ok(Some(Found { place, died, letter, lacks_copy })),
                    None => self.others += 1,
                }
            }
            match self.reader.next().await.transpose()? {
                Some(answer) => self.ready = answer.records.unwrap_or_default().records.into_iter(),
                None => return Ok(None),
            }
        }
    }
}

pub(crate) fn owned(record: v1::Record) -> NewRecord {
    let headers = record.headers.into_iter();
    NewRecord {
        key: record.key,
        value: record.value,
        headers: headers.map(|header| Header { key: header.key.into(), value: header.value }).collect(),
        timestamp: record.timestamp_ms.map(Timestamp),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_read_as_they_are_written() {
        let place = Place { partition: 3, offset: 17 };
        assert_eq!(place.to_string().parse(), Ok(place));
        for bad in ["", "3", "3-17", "/17", "-1/17", "3/-17", "3/x"] {
            assert_eq!(bad.parse::<Place>(), Err(PlaceError), "{bad}");
        }
    }
}
