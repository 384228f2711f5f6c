//! The I/O of a cutover, which the broker and the simulator implement.

use std::{collections::BTreeMap, future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use semel_metadata::{
    ClusterImage,
    mirror::{Mirror, MirrorChange},
};
use semel_model::{MetadataIndex, Offset, TopicPartition};

use crate::{
    Now, Report,
    catalog::{
        Side,
        groups::{CopyMode, Ends, Groups, GroupsCopied},
    },
    proof::{Observation, SourceEnd},
};

/// The result of a call to either cluster. Every failure ends the attempt, and its text is only shown.
pub type CallResult<T> = Result<T, String>;

/// Both clusters of one mirror.
#[expect(async_fn_in_trait, reason = "the broker's futures have to be `Send`, and the simulator's cannot be")]
pub trait Shell {
    /// The mirror's name.
    fn name(&self) -> &str;
    /// This cluster's current metadata.
    fn image(&self) -> Arc<ClusterImage>;
    /// The current time.
    fn now(&self) -> Now;
    /// Waits for `span`.
    async fn sleep(&self, span: Duration);
    /// Changes the mirror if it still has `revision`. Returns the index of the change, once [`image`](Self::image) has it.
    async fn change(&self, revision: MetadataIndex, change: MirrorChange) -> CallResult<MetadataIndex>;

    /// The reports of this cluster's leaders that answer, each made after its broker has applied `image`.
    async fn reports(&self, image: &ClusterImage) -> BTreeMap<TopicPartition, Report>;
    /// The same for another mirror.
    async fn reports_of(&self, image: &ClusterImage, mirror: &str) -> BTreeMap<TopicPartition, Report>;
    /// The ends of the source's partitions whose leaders answer.
    async fn source_ends(&self, image: &ClusterImage) -> CallResult<BTreeMap<TopicPartition, SourceEnd>>;
    /// Their log start offsets.
    async fn source_starts(&self, image: &ClusterImage) -> CallResult<BTreeMap<TopicPartition, Offset>>;
    /// The ids of the transactions that are ongoing or completing with a mirrored partition.
    async fn open_transactions(&self, side: Side) -> CallResult<Vec<String>>;
    /// The mirror's groups, with their offsets.
    async fn groups(&self, side: Side, mirror: &Mirror) -> CallResult<Groups>;

    /// Commits the groups' offsets, clamped to `ends`.
    async fn copy_groups(
        &mut self,
        to: Side,
        groups: &Groups,
        ends: &Ends,
        mode: CopyMode,
    ) -> CallResult<GroupsCopied>;
    /// Waits until no other mirror of the source is copying groups' offsets. None begins to before the result is dropped.
    async fn turn(&self) -> Box<dyn Send>;
    /// Stores the owners of the groups whose offsets were copied. If the move fails, they change again once a group runs.
    async fn hand_over(&mut self, to: Side, groups: &Groups) -> CallResult<()>;
    /// Copies the ACLs and schemas as they are at this call, or later.
    async fn copy_acls_and_schemas(&mut self, mirror: &Mirror) -> CallResult<()>;
    /// Creates the topics and partitions that the destination lacks. Returns the problems of single topics.
    async fn copy_topics(&mut self, mirror: &Mirror) -> CallResult<Vec<String>>;

    /// Shuts producers out of the source's topics, where that is possible. Returns those topics, sorted.
    async fn raise_fence(&self, is_dry_run: bool) -> CallResult<Vec<String>>;
    /// Lets them in again, as far as the mirror's phase needs it.
    async fn settle_fence(&self) -> CallResult<()>;

    /// Encodes the evidence of a move, as [`Mirror::evidence`] stores it.
    fn evidence(
        &self,
        mirror: &Mirror,
        image: &ClusterImage,
        observed: &Observation,
        basis: Basis,
    ) -> Vec<u8>;
    /// For each partition in `evidence`, the higher of its two ends.
    fn ends_in(&self, evidence: &[u8]) -> Ends;
}

/// What a move rests on, besides its last observation.
#[derive(Debug)]
pub enum Basis {
    /// The proof has held.
    Proven {
        /// For how long nothing had moved when the logs were closed.
        quiet: Duration,
        /// About log start offsets and group offsets.
        warnings: Vec<String>,
        /// The groups with members in the cluster that is left.
        active_groups: Vec<String>,
        /// The topics that the source lets no producer write to, sorted.
        fenced: Vec<String>,
    },
    /// The operator has forced it.
    Forced,
}

/// `None` if `work` takes longer than `span`.
pub(super) async fn timeout<T>(
    shell: &impl Shell,
    span: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let (mut work, mut timer) = (pin!(work), pin!(shell.sleep(span)));
    poll_fn(|context| match work.as_mut().poll(context) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending => timer.as_mut().poll(context).map(|()| None),
    })
    .await
}
