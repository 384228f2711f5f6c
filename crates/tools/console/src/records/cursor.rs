//! Positions and cursors, as they are written in a URL.

use std::{collections::BTreeMap, fmt, str::FromStr};

use semel_client::Timestamp;

use crate::error::{Failure, Result};

/// A place in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    Earliest,
    Latest,
    Offset(i64),
    /// So many offsets before the end.
    Last(i64),
    Time(Timestamp),
}

/// An offset in each partition, and the direction in which to go on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) is_backward: bool,
    pub(crate) offsets: BTreeMap<i32, i64>,
}

impl FromStr for Position {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self> {
        let number = |text: &str| semel_model::input::integer(text).ok().filter(|number| *number >= 0);
        let position = match text.trim() {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            text => match (text.strip_prefix('-'), text.strip_prefix('@')) {
                (Some(count), _) => number(count).map(Self::Last),
                (_, Some(time)) => number(time).map(|time| Self::Time(Timestamp(time))),
                _ => number(text).map(Self::Offset),
            },
        };
        position.ok_or_else(|| {
            Failure::bad_request("the position must be earliest, latest, an offset, -N or @MILLISECONDS")
        })
    }
}

/// `f_0.17_1.4`: forward or backward, then each partition with its offset.
impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_backward { "b" } else { "f" })?;
        self.offsets.iter().try_for_each(|(partition, offset)| write!(f, "_{partition}.{offset}"))
    }
}

impl FromStr for Cursor {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self> {
        let mut parts = text.split('_');
        let direction = parts.next().filter(|direction| matches!(*direction, "f" | "b"));
        let entry = |part: &str| {
            let (partition, offset) = part.split_once('.')?;
            Some((partition.parse().ok()?, offset.parse().ok()?))
        };
        let cursor = direction.zip(parts.map(entry).collect());
        let (direction, offsets) =
            cursor.ok_or_else(|| Failure::bad_request("the cursor in the URL is invalid"))?;
        Ok(Self { is_backward: direction == "b", offsets })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_and_cursors_are_read_or_refused() {
        for (text, position) in
            [("42", Position::Offset(42)), ("-5", Position::Last(5)), ("@7", Position::Time(Timestamp(7)))]
        {
            assert_eq!(text.parse().ok(), Some(position));
        }
        for bad in ["", "soon", "--5", "@-1", "99999999999999999999"] {
            assert!(bad.parse::<Position>().is_err(), "{bad}");
        }
        let cursor = Cursor { is_backward: true, offsets: BTreeMap::from([(0, 17), (3, 0)]) };
        assert_eq!(cursor.to_string().parse().ok(), Some(cursor));
        for bad in ["", "x_0.1", "f_0", "f_0.x"] {
            assert!(bad.parse::<Cursor>().is_err(), "{bad}");
        }
    }
}
