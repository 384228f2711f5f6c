//! Where in a partition: `beginning`, `end`, `42`, `-10`, `-1h`, `@2026-11-29T21:00Z`.

mod syntax;

use semel_client::{At, Cluster, Error, Isolation, OffsetQuery};
use semel_model::{Offset, PartitionIndex, Timestamp};

pub(crate) use self::syntax::Position;
use crate::{
    failure::Failure,
    output::{Io, span},
    time,
};

impl Position {
    /// With a time ago fixed at `now`, so that it is the same in every partition.
    pub(crate) fn at(self, now: Timestamp) -> Self {
        match self {
            Self::Ago(ms) => Self::Time(earlier(now, ms)),
            other => other,
        }
    }

    /// As [`Self::at`], for the end of what is deleted. Errors: its unit is only inferred.
    pub(crate) fn for_deletion(self, now: Timestamp) -> Result<Self, Failure> {
        let Self::InferredTime(time, unit) = self else { return Ok(self.at(now)) };
        let time = time::format(time);
        Err(Failure::advised(
            format!(
                "a number after @ is in milliseconds, but this one looks like {unit}; nothing was deleted"
            ),
            format!("if you mean {time}, write --before @{time}"),
        ))
    }

    /// The time that it names outright.
    pub(crate) fn time(self) -> Option<Timestamp> {
        match self {
            Self::Time(time) | Self::InferredTime(time, _) => Some(time),
            Self::Beginning | Self::End | Self::Offset(_) | Self::Last(_) | Self::Ago(_) => None,
        }
    }

    /// Says on standard error which time was understood, if it names one.
    pub(crate) fn announce(self, now: Timestamp, io: &mut Io) {
        let Some(time) = self.time() else { return };
        let distance = match now.get().saturating_sub(time.get()) {
            ago @ 0.. => format!("{} ago", span(ago)),
            ahead => format!("{} from now", span(ahead.saturating_neg())),
        };
        let unit = match self {
            Self::InferredTime(_, unit) => format!("; the number was read as {unit} since 1970"),
            _ => String::new(),
        };
        io.tell_line(&format!("time: {} ({distance}){unit}", time::format(time)));
    }

    /// As [`Self::at`], for a command that only reads: a time is announced only if its unit was inferred.
    pub(crate) fn for_reading(self, now: Timestamp, io: &mut Io) -> Self {
        if matches!(self, Self::InferredTime(..)) {
            self.announce(now, io);
        }
        self.at(now)
    }

    /// The offset it is in a partition now.
    pub(crate) async fn resolve(
        self,
        cluster: &Cluster,
        topic: &str,
        partition: PartitionIndex,
        isolation: Isolation,
    ) -> Result<Offset, Error> {
        let find = async |at: At| {
            let query = OffsetQuery { topic: topic.to_owned(), partition, at };
            Ok::<_, Error>(cluster.find_offset(&query, isolation).await?.offset)
        };
        let known = |offset: Option<Offset>| offset.unwrap_or(Offset::ZERO);
        let since = async |time| match find(At::Time(time)).await? {
            Some(offset) => Ok(offset),
            // Nothing is that late: what comes next will be.
            None => Ok(known(find(At::Latest).await?)),
        };
        match self {
            Self::Offset(offset) => Ok(offset),
            Self::Beginning => Ok(known(find(At::Earliest).await?)),
            Self::End => Ok(known(find(At::Latest).await?)),
            Self::Last(back) => {
                let (start, end) = (known(find(At::Earliest).await?), known(find(At::Latest).await?));
                Ok(end.plus(-back).max(start))
            }
            Self::Time(time) | Self::InferredTime(time, _) => since(time).await,
            Self::Ago(ms) => since(earlier(cluster.now(), ms)).await,
        }
    }
}

/// Not before 1970: Kafka gives negative times other meanings.
fn earlier(now: Timestamp, ms: i64) -> Timestamp {
    Timestamp(now.get().saturating_sub(ms).max(0))
}

#[cfg(test)]
mod tests {
    use super::{syntax::PositionError, *};

    #[test]
    fn positions_are_read() {
        for (text, position) in [
            ("beginning", Position::Beginning),
            ("end", Position::End),
            ("0", Position::Offset(Offset(0))),
            ("42", Position::Offset(Offset(42))),
            ("-10", Position::Last(10)),
            ("-0", Position::Last(0)),
            ("@1700000000000", Position::Time(Timestamp(1_700_000_000_000))),
            ("s@1970-01-02", Position::Time(Timestamp(86_400_000))),
            ("EARLIEST", Position::Beginning),
            ("Latest", Position::End),
            ("1_000", Position::Offset(Offset(1000))),
            ("-1h", Position::Ago(3_600_000)),
            ("@-20m", Position::Ago(1_200_000)),
            ("7d ago", Position::Ago(604_800_000)),
            ("now", Position::Ago(0)),
            ("1970-01-02T00:00Z", Position::Time(Timestamp(86_400_000))),
            ("@1700000000", Position::InferredTime(Timestamp(1_700_000_000_000), "seconds")),
        ] {
            assert_eq!(text.parse(), Ok(position), "{text}");
        }
        for bad in [
            "",
            "middle",
            "@",
            "@yesterday",
            "1.5",
            "--3",
            "90s",
            "1h",
            "-3M",
            "-1.5",
            "-9223372036854775808",
        ] {
            assert_eq!(bad.parse::<Position>(), Err(PositionError), "{bad}");
        }
    }
}
