//! What differs between Subscribe and Process.

use std::sync::Arc;

use futures::future::BoxFuture;
use semel_model::{Offset, TopicPartition};
use semel_proto::v1::{self, Error};
use tokio::time::Instant;

use super::{End, member::Member, reader::Page, readers::Readers};
use crate::{admission::Memory, call::Call, codec::Measured};

/// A commit that has failed.
pub(crate) struct CommitError {
    pub(super) error: Error,
    /// Whether it may have taken effect all the same.
    pub(super) is_uncertain: bool,
}

pub(super) type Commit = BoxFuture<'static, Result<(), CommitError>>;

/// What every response can carry.
#[derive(Default)]
pub(crate) struct Notices {
    pub(super) committed: Vec<v1::RecordPosition>,
    pub(super) assignment: Option<v1::GroupAssignment>,
}

/// The way in which a stream delivers records and takes their acknowledgements.
pub(crate) trait Mode: Sized + Send + 'static {
    type Request: Measured + 'static;
    type Response: prost::Message + Default + PartialEq + 'static;

    /// Whether [`abandon`](Self::abandon) does anything.
    const COUNTS_FAILURES: bool = false;

    /// Checks a stream's first request.
    fn open(
        call: Call,
        first: Self::Request,
    ) -> impl Future<Output = Result<(Self, Arc<Member>), Error>> + Send;

    /// Whether another request should be read.
    fn has_room(&self) -> bool;
    fn take_request(&mut self, request: Self::Request, memory: Memory) -> Result<(), Error>;

    /// Sees each page before its records are delivered.
    fn fetched(&mut self, page: &Page);
    /// Returns whether there is something to send.
    fn prepare(&mut self, readers: &mut Readers) -> bool;
    /// When there may be, without any other event.
    fn next_retry(&self) -> Option<Instant> {
        None
    }
    /// Without `readers` it is the last response, which delivers nothing.
    fn response(&mut self, readers: Option<&mut Readers>, notices: Notices) -> Self::Response;
    fn awaits_acknowledgement(&self) -> bool;
    /// Errors: the caller has timed out.
    fn tick(&mut self, readers: &mut Readers) -> Result<(), Error>;
    /// The caller has crashed, cancelled the call, timed out, or sent a bad request.
    fn abandon(&mut self) {}

    /// Whether the next commit may wait briefly, to cover more acknowledgements.
    fn can_commit_later(&self) -> bool {
        false
    }
    /// Called only while no commit runs.
    fn begin_commit(&mut self) -> Option<Commit>;
    /// Returns the last committed record of each partition.
    fn committed(&mut self) -> Vec<(TopicPartition, Offset)>;
    fn commit_failed(&mut self, failure: CommitError) -> Result<(), End>;

    fn revoke(&mut self, _: TopicPartition) {}
    /// Whether a revoked partition can go to another member now.
    fn release(&mut self, of: TopicPartition) -> bool;
}
