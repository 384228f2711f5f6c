//! The id of a server-sent event, from which a stream resumes.
//!
//! ```text
//! 3q2-7wAAQACAAAAAAAAAAQ:41        one partition: its log id, and the last offset that was read
//! 3q2-7wAAQACAAAAAAAAAAQ.42.0.17   a whole topic: its log id, and the next offset of each partition
//! 41                               only in a request: an offset of whichever topic has the name
//! ```

use std::fmt;

use hyper::HeaderMap;
use semel_model::TopicId;

use crate::rest::{
    parameters::{Parameters, single_header},
    problem::Problem,
};

/// With more, an id could exceed the 8 KiB that proxies commonly allow for a header.
pub(crate) const PARTITIONS_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EventId {
    /// `None` if a request gives only an offset.
    pub(crate) log_id: Option<TopicId>,
    /// Whether it has the form for a whole topic.
    pub(crate) is_of_topic: bool,
    /// Not empty.
    pub(crate) next_offsets: Vec<i64>,
}

impl EventId {
    /// Where a request resumes. The header comes first: `EventSource` adds it to the URL that it was opened with.
    pub(crate) fn of_request(headers: &HeaderMap, parameters: &Parameters) -> Result<Option<Self>, Problem> {
        let header = single_header(headers, "Last-Event-ID")?;
        let Some(text) =
            [header, parameters.text("last_event_id")?].into_iter().flatten().find(|id| !id.is_empty())
        else {
            return Ok(None);
        };
        Self::parse(text)
            .map(Some)
            .ok_or_else(|| Problem::invalid("Last-Event-ID must be the id of an event"))
    }

    fn parse(text: &str) -> Option<Self> {
        let after = |last: &str| Some(vec![last.parse::<i64>().ok()?.checked_add(1)?]);
        let (log_id, next_offsets) = match (text.split_once('.'), text.split_once(':')) {
            (None, None) => (None, after(text)?),
            (None, Some((id, last))) => (Some(TopicId::parse(id)?), after(last)?),
            (Some((id, offsets)), _) => (
                Some(TopicId::parse(id)?),
                offsets.split('.').map(|one| one.parse().ok()).collect::<Option<_>>()?,
            ),
        };
        let is_valid = next_offsets.len() <= PARTITIONS_MAX && next_offsets.iter().all(|offset| *offset >= 0);
        is_valid.then_some(Self { log_id, is_of_topic: text.contains('.'), next_offsets })
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(log_id) = self.log_id else { return write!(f, "{}", self.next_offsets[0] - 1) };
        if !self.is_of_topic {
            return write!(f, "{log_id}:{}", self.next_offsets[0] - 1);
        }
        write!(f, "{log_id}")?;
        self.next_offsets.iter().try_for_each(|offset| write!(f, ".{offset}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: &str = "3q2-7wAAQACAAAAAAAAAAQ";

    #[test]
    fn an_id_is_read_as_it_was_written_and_fits_a_header() {
        let longest = TOPIC.to_owned() + &format!(".{}", i64::MAX).repeat(PARTITIONS_MAX);
        assert!(longest.len() < 6 << 10);
        for text in ["-1", "41", &format!("{TOPIC}:-1"), &format!("{TOPIC}.42.0.17"), &longest] {
            assert_eq!(EventId::parse(text).unwrap().to_string(), text);
        }
        let malformed = [format!("{TOPIC}."), format!("{TOPIC}.1.-1"), longest + ".0", i64::MAX.to_string()];
        for text in ["-2", "x", "1.2", TOPIC].into_iter().chain(malformed.iter().map(String::as_str)) {
            assert_eq!(EventId::parse(text), None, "{text}");
        }
    }
}
