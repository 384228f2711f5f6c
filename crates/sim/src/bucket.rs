//! The object store: the node after the clients. It loses nothing, but a caller often cannot know what it has done.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;

use crate::world::{Event, NodeId, World};

/// After which a caller gives up.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Bucket {
    pub(crate) objects: BTreeMap<String, Bytes>,
    /// How many of a thousand requests are late. As many are refused, and as many lose their response.
    pub(crate) faults: u64,
    away_until: Duration,
    requests: BTreeMap<u64, (BucketCall, BucketRequest)>,
    /// With the time of their arrival.
    responses: BTreeMap<u64, (Duration, BucketResponse)>,
}

#[derive(Clone, Debug)]
pub(crate) enum BucketRequest {
    Put(String, Bytes),
    Get(String),
    /// The objects whose keys have this prefix.
    List(String),
    Delete(Vec<String>),
}

/// The objects that were asked for, as far as they exist.
pub(crate) type BucketResponse = Result<BTreeMap<String, Bytes>, String>;

/// A request that was sent. It may take effect whether or not its caller still waits, or lives.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BucketCall {
    number: u64,
    from: NodeId,
    deadline: Duration,
}

impl World {
    fn bucket_node(&self) -> NodeId {
        NodeId(self.settings.nodes() as u8)
    }

    pub(crate) fn call_bucket(&mut self, from: NodeId, request: BucketRequest) -> BucketCall {
        let call = BucketCall { number: self.number(), from, deadline: self.now + TIMEOUT };
        let mut arrival = self.now + self.latency(from, self.bucket_node());
        if self.goes_wrong(self.bucket.faults) {
            arrival += self.random.spread(TIMEOUT / 4, TIMEOUT * 8);
        }
        self.bucket.requests.insert(call.number, (call, request));
        self.schedule(arrival, Event::Bucket(call.number));
        call
    }

    /// `None` while the caller has to wait.
    pub(crate) fn bucket_response(&mut self, call: BucketCall) -> Option<BucketResponse> {
        if self.bucket.responses.get(&call.number).is_some_and(|(at, _)| *at <= self.now) {
            return self.bucket.responses.remove(&call.number).map(|(_, response)| response);
        }
        (call.deadline <= self.now).then(|| Err("the bucket did not answer".to_owned()))
    }

    pub(crate) fn serve_bucket(&mut self, number: u64) {
        let Some((call, request)) = self.bucket.requests.remove(&number) else { return };
        let (me, faults) = (self.bucket_node(), self.bucket.faults);
        if self.goes_wrong(faults / 4) {
            self.bucket.away_until = self.now + self.random.spread(TIMEOUT / 4, TIMEOUT * 8);
        }
        if self.now < self.bucket.away_until || self.is_blocked(call.from, me) {
            return;
        }
        let response = if self.goes_wrong(faults) {
            Err("the bucket refused".to_owned())
        } else {
            Ok(self.apply_to_bucket(request))
        };
        let arrival = self.now + self.latency(me, call.from);
        if !self.goes_wrong(faults) && !self.is_blocked(me, call.from) && arrival <= call.deadline {
            self.bucket.responses.insert(number, (arrival, response));
        }
    }

    fn apply_to_bucket(&mut self, request: BucketRequest) -> BTreeMap<String, Bytes> {
        let (objects, mut found) = (&mut self.bucket.objects, BTreeMap::new());
        match request {
            BucketRequest::Put(key, bytes) => {
                self.history.note(self.now, None, None, || format!("bucket: stored {key}"));
                if objects.insert(key.clone(), bytes.clone()).is_some_and(|before| before != bytes) {
                    self.truth.fail("an object never changes", None, key);
                }
            }
            BucketRequest::Get(key) => found.extend(objects.get(&key).cloned().map(|bytes| (key, bytes))),
            BucketRequest::List(prefix) => {
                let listed = objects.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
                found.extend(listed.map(|(key, bytes)| (key.clone(), bytes.clone())));
            }
            BucketRequest::Delete(keys) => {
                self.history.note(self.now, None, None, || format!("bucket: deleted {keys:?}"));
                objects.retain(|key, _| !keys.contains(key));
            }
        }
        found
    }
}
