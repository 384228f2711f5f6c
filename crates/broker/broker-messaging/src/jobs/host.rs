//! What the loop of a queue's owner needs of this broker.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_broker_ops::QueueLog;
use semel_env::{Entropy as _, RealEntropy};
use semel_messaging::queue::{
    Fetch, Fetched, Loader, Position, Queue, Read, SourcePartition, SourceRecord, Transaction, Write,
    driver::{Host, HostError, TransactionError, Trouble},
};
use semel_metadata::{
    ClusterImage,
    config::topic::{CLEANUP_POLICY, RETENTION_MS},
    queue::QueuePolicy,
    version::SAFE_DEFAULTS,
};
use semel_model::{Offset, Timestamp};
use semel_proto::v1::{Error, ErrorCode};
use semel_runtime::budget::Permit;

use super::{
    commit::{Outputs, commit},
    owner::{Owner, Serving},
    reader::{Content, offload, unreadable, visible},
    recovery, start,
};
use crate::{
    error::{classify, is_transient},
    queue_state,
};

/// Of one read of jobs' records.
const READ_BYTES: usize = 128 << 10;

/// One leadership of a queue's state topic.
pub(super) struct Leadership {
    pub(super) owner: Arc<Owner>,
    pub(super) log: QueueLog,
    pub(super) memory: Mutex<Permit>,
}

/// A failed request.
pub(super) struct Failed(pub(super) Box<Error>);

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self(Box::new(error))
    }
}

impl HostError for Failed {
    fn text(&self) -> String {
        self.0.message.clone()
    }

    fn refuses_outputs(&self) -> bool {
        classify(&self.0).output_fault().is_some() || self.0.error_code() == ErrorCode::PolicyViolation
    }

    fn is_transient(&self) -> bool {
        is_transient(&self.0) && self.0.error_code() != ErrorCode::CorruptMessage
    }
}

impl Leadership {
    pub(super) fn serving<T>(&self, work: impl FnOnce(&mut Serving) -> T) -> T {
        self.owner.with(work).expect("a queue is loaded while its loop runs")
    }
}

impl Host for Leadership {
    type Output = Arc<Outputs>;
    type Error = Failed;

    fn name(&self) -> &str {
        &self.owner.name
    }

    fn now(&self) -> Timestamp {
        self.owner.now()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    fn is_current(&self) -> bool {
        self.log.is_current()
    }

    fn plan(&self) -> Option<(QueuePolicy, Vec<SourcePartition>)> {
        let image = self.owner.node().image();
        let policy = QueuePolicy::of(image.topic(self.owner.partition.topic)?)?;
        let sources = sources_of(&self.owner, &image, &policy);
        Some((policy, sources))
    }

    fn loader(&self) -> Loader {
        let offsets = self.log.watermarks();
        Loader::new(offsets.log_start_offset, offsets.log_end_offset)
    }

    async fn load_from(&self, mut loader: Loader, from: Offset) -> Result<Loader, Failed> {
        let response = self.owner.reader.state(self.owner.partition, from).await?;
        let apply = move || {
            let mut records = visible(&response, from);
            while let Some(next) = records.next() {
                let semel_record::Visible { offset, record } =
                    next.map_err(|error| unreadable(&records, &error))?;
                let applied =
                    loader.apply(offset, &record.key.unwrap_or_default(), &record.value.unwrap_or_default());
                applied.map_err(|error| Error::new(ErrorCode::InvalidRecord, error.to_string()))?;
            }
            loader.advance(Offset(response.next_offset));
            Ok(loader)
        };
        Ok(offload(apply).await?)
    }

    async fn finish(
        &self,
        loader: Loader,
        policy: QueuePolicy,
        sources: &mut [SourcePartition],
    ) -> Result<Queue<Self::Output>, Failed> {
        let reader = &self.owner.reader;
        if self.log.predates_recovery() {
            recovery::check_not_superseded(&reader.call, self.name()).await?;
        }
        let unread = sources.iter_mut().filter(|source| !loader.has_read(&source.topic)).collect();
        start::resolve(reader, &policy.start, unread).await?;
        let (image, now, seed) = (self.owner.node().image(), self.now(), RealEntropy.next_u64());
        let may_return = move |topic| image.topic(topic).is_some() || image.trashed(topic).is_some();
        Ok(offload(move || Ok(loader.finish(policy, now, seed, may_return))).await?)
    }

    async fn write(&self, write: &Write) -> Result<Vec<Offset>, Failed> {
        Ok(queue_state::write(&self.log, write, self.now()).await?)
    }

    async fn commit(&self, transaction: Transaction<Self::Output>) -> Result<(), TransactionError<Failed>> {
        // Boxed, as it would otherwise set the size of every task.
        Box::pin(commit(&self.log, transaction)).await
    }

    async fn fetch(&self, fetch: Fetch, waits: bool) -> Result<Fetched, Failed> {
        Ok(self.owner.reader.fetch(fetch, waits).await?)
    }

    async fn read(&self, read: Read) -> Result<(Vec<SourceRecord>, Offset), Failed> {
        let (partition, content) =
            read.partition.map_or((self.owner.partition, Content::Values), |source| (source, Content::Jobs));
        Ok(self.owner.reader.read(partition, read.offset, content, READ_BYTES).await?)
    }

    fn with<T>(&self, work: impl FnOnce(&mut Queue<Self::Output>) -> T) -> T {
        self.serving(|serving| work(&mut serving.queue))
    }

    fn send_replies(&self, now: Timestamp) {
        self.serving(|serving| serving.send_replies(now));
    }

    fn is_out_of_memory(&self, bytes: usize) -> bool {
        let mut memory = self.memory.lock();
        memory.resize(bytes);
        memory.share().is_exhausted()
    }

    fn report(&self, trouble: Trouble<Failed>) {
        self.serving(|serving| match trouble {
            Trouble::Write(failed) => {
                let why =
                    failed.map(|failed| format!("the queue's state cannot be written: {}", failed.0.message));
                serving.write_error = why.map(|why| Error::new(ErrorCode::CoordinatorNotAvailable, why));
            }
            Trouble::Source(source, None) => drop(serving.unreadable.remove(&source)),
            Trouble::Source(source, Some((partition, Failed(error)))) => {
                let topic =
                    self.owner.node().image().topic(partition.topic).map(|topic| topic.name.to_string());
                let why = format!("{}-{}: {}", topic.unwrap_or_default(), partition.partition, error.message);
                serving.unreadable.insert(source, why);
            }
            Trouble::Settlement(item, Failed(error)) => serving.explain(item, *error),
        });
    }
}

fn sources_of(owner: &Owner, image: &ClusterImage, policy: &QueuePolicy) -> Vec<SourcePartition> {
    let mut sources = Vec::new();
    for topic in policy.topics.iter().filter_map(|name| image.topic_by_name(name)) {
        let settings = owner.node().ops.cluster.topic_settings(image, topic);
        // Later, retention waits for the queue.
        let expires = image.metadata_version() < SAFE_DEFAULTS
            && settings.value(CLEANUP_POLICY).iter().any(|policy| policy == "delete");
        let retention_ms = Some(settings.value(RETENTION_MS)).filter(|millis| expires && *millis >= 0);
        let source = |(partition, _)| SourcePartition {
            topic: topic.name.to_string(),
            partition,
            start: Position::EARLIEST,
            retention_ms,
        };
        sources.extend(topic.iter().map(source));
    }
    sources
}
