//! The read index: how a node learns that its metadata was current at some moment after it asked.
//!
//! The leading controller answers a heartbeat only when a majority has confirmed its leadership, and names the committed index. A node
//! that has applied that index knows every leader and lease of that moment. One heartbeat serves all requests made before it was sent.

use std::{collections::VecDeque, time::Duration};

use semel_model::MetadataIndex;

/// How long a fetch waits for a read index.
pub const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(1);

/// One node's requests for a read index, and the heartbeats that serve them.
#[derive(Clone, Debug, Default)]
pub struct ReadIndex {
    last_request: ReadIndexRequest,
    /// For each unanswered heartbeat, the last request made before it was sent.
    in_flight: VecDeque<ReadIndexRequest>,
    /// The last request that was served, and the committed index in that response.
    served: Option<(ReadIndexRequest, MetadataIndex)>,
}

/// A request for a read index; later ones are greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadIndexRequest(u64);

impl ReadIndex {
    /// Makes a request. The caller has a heartbeat sent at once.
    pub const fn request(&mut self) -> ReadIndexRequest {
        self.last_request.0 += 1;
        self.last_request
    }

    /// Notes that a heartbeat is sent.
    pub fn heartbeat_sent(&mut self) {
        self.in_flight.push_back(self.last_request);
    }

    /// Notes the response to the oldest heartbeat.
    pub fn heartbeat_answered(&mut self, committed: MetadataIndex) {
        if let Some(request) = self.in_flight.pop_front() {
            self.served = Some((request, committed));
        }
    }

    /// Notes that the heartbeat stream has ended. The next heartbeat serves every request that is still open.
    pub fn stream_ended(&mut self) {
        self.in_flight.clear();
    }

    /// An index that was the committed one at some moment after `request` was made; `None` until a response has named one.
    #[must_use]
    pub fn index_for(&self, request: ReadIndexRequest) -> Option<MetadataIndex> {
        self.served.filter(|(served, _)| *served >= request).map(|(_, committed)| committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_heartbeat_sent_after_a_request_serves_it() {
        let mut index = ReadIndex::default();
        index.heartbeat_sent();
        let (first, second) = (index.request(), index.request());
        index.heartbeat_sent();
        let third = index.request();
        let served =
            |index: &ReadIndex| [first, second, third].map(|request| index.index_for(request).map(|at| at.0));
        index.heartbeat_answered(MetadataIndex(4));
        assert_eq!(served(&index), [None; 3]);
        index.heartbeat_answered(MetadataIndex(5));
        assert_eq!(served(&index), [Some(5), Some(5), None]);

        index.heartbeat_sent();
        index.stream_ended();
        index.heartbeat_answered(MetadataIndex(6));
        assert_eq!(index.index_for(third), None);
        index.heartbeat_sent();
        index.heartbeat_answered(MetadataIndex(7));
        assert_eq!(served(&index), [Some(7); 3]);
    }
}
