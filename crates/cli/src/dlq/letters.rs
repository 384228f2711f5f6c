//! Reading the dead letters of a topic.

use std::{fmt, str::FromStr};

use semel_client::{Cluster, DeadLetter, Header, Isolation, NewRecord, ReadOptions, Reader, v1};
use semel_model::{Offset, PartitionIndex, Timestamp};

use crate::{failure::Failure, position::Position};

/// Where a dead letter lies in its topic: `PARTITION/OFFSET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

/// A text that names no place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is not PARTITION/OFFSET, as 0/17 is")]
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
pub(super) struct Found {
    pub(super) place: Place,
    /// When it became one.
    pub(super) died: Option<Timestamp>,
    pub(super) letter: DeadLetter,
}

/// What a partition had when the command began: nothing that comes later is looked at, so that what dies again does not go round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) partition: PartitionIndex,
    pub(super) from: Offset,
    /// Exclusive.
    pub(super) until: Offset,
}

impl Span {
    /// Of each partition, as committed readers see it.
    pub(super) async fn all(cluster: &Cluster, topic: &str) -> Result<Vec<Self>, Failure> {
        let count = i32::try_from(cluster.topic(topic).await?.partitions.len()).unwrap_or(i32::MAX);
        let mut spans = Vec::new();
        for partition in (0..count).map(PartitionIndex) {
            let find = async |position: Position| {
                position.resolve(cluster, topic, partition, Isolation::ReadCommitted).await
            };
            let (from, until) = (find(Position::Beginning).await?, find(Position::End).await?);
            spans.push(Self { partition, from, until });
        }
        Ok(spans)
    }
}

/// The letters of one partition, in order.
pub(super) struct Letters {
    partition: i32,
    reader: Reader,
    ready: std::vec::IntoIter<v1::Record>,
    /// Records that are no dead letters.
    pub(super) others: i64,
}

impl Letters {
    pub(super) fn read(cluster: &Cluster, topic: &str, span: Span) -> Self {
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
    pub(super) async fn next(&mut self) -> Result<Option<Found>, Failure> {
        loop {
            for record in self.ready.by_ref() {
                let place = Place { partition: self.partition, offset: record.offset };
                let died = record.timestamp_ms.map(Timestamp);
                match DeadLetter::read(owned(record)) {
                    Some(letter) => return Ok(Some(Found { place, died, letter })),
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

fn owned(record: v1::Record) -> NewRecord {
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
