//! Sending records: gathered by partition in the sender's own task, delivered in the background, each once.
//!
//! ```text
//! send ──▶ place ──▶ core ◀── sender ──▶ link ──▶ broker      core:   semel-client-core, which decides everything
//!   │                 │                    │                  sender: the one task that does what the core says
//!   ▼                 └──── verdicts ◀─────┘                  link:   one ProduceStream to one broker
//! Receipt
//! ```
//!
//! Start with [`Producer`], then `sender`.

mod config;
mod failure_log;
mod inner;
mod interceptor;
mod keeper;
mod link;
mod moved_keys;
mod receipt;
mod record;
mod sender;
mod telemetry;
#[cfg(test)]
mod tests;
mod typed;
mod undelivered;

use std::{sync::Arc, time::Duration};

pub use config::{Acks, ProducerConfig};
pub use failure_log::{Doubtful, FailureLog, FailureLogError, Replayed};
pub(crate) use inner::Inner;
use inner::{Keys, Placement};
pub use interceptor::{Delivery, Interceptor};
pub use receipt::{Appended, Confirmation, Receipt};
pub use record::{Header, NewRecord, ProducerRecord};
use semel_client_core::producer::Identity;
use semel_model::{ProducerEpoch, ProducerId};
use semel_proto::v1;
#[cfg(feature = "json")]
pub use typed::Json;
pub use typed::{Raw, Serializer, Typed};
pub use undelivered::{Kept, Undelivered};

use crate::{
    Cluster, Error,
    error::{Failed, Safety},
    idempotency,
};

/// Sends records, each once and in order unless told otherwise ([`Acks`]). Cheap to clone; clones share one buffer and one
/// background task, which goes on until all of them are gone and what they sent is decided.
///
/// ```
/// # #[cfg(feature = "fake")]
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), semel_client::Error> {
/// use semel_client::{Cluster, Config, ProducerConfig, ProducerRecord};
///
/// # let fake = semel_client::fake::FakeCluster::start(1).await;
/// # fake.create_topic("orders", 3);
/// # let servers = fake.addresses();
/// let cluster = Cluster::connect(&servers, Config::default()).await?;
/// let producer = cluster.producer(ProducerConfig::default()).await?;
/// let receipt = producer.send(ProducerRecord::to("orders").key("customer-7").value("paid")).await?;
/// producer.flush().await?;
/// assert!(receipt.await?.offset.is_some());
/// # Ok(())
/// # }
/// # #[cfg(not(feature = "fake"))]
/// # fn main() {}
/// ```
#[derive(Clone, Debug)]
pub struct Producer {
    handle: Arc<Handle>,
}

/// The last one tells the sender to finish.
#[derive(Debug)]
struct Handle(Arc<Inner>);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.finish();
    }
}

impl Cluster {
    /// Starts a producer; with [`Acks::All`] a broker gives it a producer id first. Must be called within a tokio
    /// runtime.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), semel_client::Error> {
    /// let producer = cluster.producer(semel_client::ProducerConfig::default()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn producer(&self, config: ProducerConfig) -> Result<Producer, Error> {
        let identity = match config.acks {
            Acks::All => {
                let ask = || async move { self.init_producer().await };
                self.retry("get a producer id", Safety::Repeatable, ask).await?
            }
            Acks::Leader => Identity::NONE,
        };
        Ok(Producer::start(self.clone(), config, identity, String::new()))
    }

    pub(crate) async fn init_producer(&self) -> Result<Identity, Failed> {
        let address = self.any();
        let mut client = self.log_client(&address)?;
        let response = self.settle(&address, client.init_producer(v1::InitProducerRequest {})).await?;
        match i16::try_from(response.producer_epoch) {
            Ok(epoch) if response.producer_id >= 0 && epoch >= 0 => {
                Ok(Identity { id: ProducerId(response.producer_id), epoch: ProducerEpoch(epoch) })
            }
            _ => {
                let text = format!(
                    "the broker returned producer id {} epoch {}",
                    response.producer_id, response.producer_epoch
                );
                Err(Failed::answered(&address, v1::Error::new(v1::ErrorCode::UnknownServerError, text)))
            }
        }
    }
}

impl Producer {
    /// `transactional_id` is empty outside of transactions.
    pub(crate) fn start(
        cluster: Cluster,
        config: ProducerConfig,
        identity: Identity,
        transactional_id: String,
    ) -> Self {
        let inner = Arc::new(Inner::new(cluster, config, identity, transactional_id));
        tokio::spawn(sender::run(Arc::clone(&inner)));
        Self { handle: Arc::new(Handle(inner)) }
    }

    /// Another one like it, for records whose failures the caller takes care of.
    async fn bare(&self) -> Result<Self, Error> {
        let inner = self.inner();
        inner.cluster.producer(inner.config.bare()).await
    }

    pub(crate) fn inner(&self) -> &Arc<Inner> {
        &self.handle.0
    }

    /// Hands a record over; waits while the buffer is full, up to [`ProducerConfig::max_block`]. Records that one task
    /// sends to one partition are appended in that order.
    ///
    /// Errors: [`Error::BufferFull`], [`Error::RecordTooLarge`], [`Error::NoSuchPartition`], [`Error::Closed`], or the
    /// topic can't be looked up. What becomes of the record afterwards, the receipt says.
    ///
    /// ```no_run
    /// # async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    /// use semel_client::ProducerRecord;
    ///
    /// let placed = producer.send(ProducerRecord::to("orders").key("7").value("paid")).await?.await?;
    /// println!("partition {}", placed.partition);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn send(&self, mut record: ProducerRecord<'_>) -> Result<Receipt, Error> {
        self.intercept(&mut record);
        match self.inner().place(&record, Keys::Optional, false)? {
            Placement::Placed(receipt) => Ok(receipt),
            Placement::Full | Placement::Unknown => {
                Box::pin(self.inner().place_slowly(&record, Keys::Optional)).await
            }
        }
    }

    /// [`send`](Self::send) with an idempotency key of 1 to 256 bytes: within the topic's window the record is stored once, whichever
    /// process sends it. [`Receipt::confirmation`] tells whether it was a duplicate.
    ///
    /// Unless the record or a custom rule names a partition, it is placed by the hash of its record key, or of the idempotency key if
    /// it has none. The receipt fails with [`Refusal::KeyReused`](crate::Refusal::KeyReused) if the key is stored with another record
    /// key or value, and with [`Refusal::KeysOff`](crate::Refusal::KeysOff) if the topic has keys turned off. Other records go on.
    ///
    /// Errors: as [`send`](Self::send), [`Refusal::KeyInvalid`](crate::Refusal::KeyInvalid), and UNSUPPORTED_VERSION below
    /// `metadata.version` 29.
    ///
    /// ```no_run
    /// # async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    /// use semel_client::ProducerRecord;
    ///
    /// let receipt = producer.send_once("order-123", ProducerRecord::to("orders").value("paid")).await?;
    /// let stored = receipt.confirmation().await?;
    /// println!("at {:?}; sent before: {}", stored.appended.offset, stored.is_duplicate);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn send_once(
        &self,
        idempotency_key: impl AsRef<[u8]>,
        mut record: ProducerRecord<'_>,
    ) -> Result<Receipt, Error> {
        idempotency::set_key(&mut record, idempotency_key.as_ref())?;
        let topic = record.topic;
        self.inner().cluster.require_keys_and_conditions(|| format!("send a record to {topic}")).await?;
        self.intercept(&mut record);
        let _placing = self.inner().place_by_key(&mut record).await?;
        match self.inner().place(&record, Keys::Required, false)? {
            Placement::Placed(receipt) => Ok(receipt),
            Placement::Full | Placement::Unknown => {
                Box::pin(self.inner().place_slowly(&record, Keys::Required)).await
            }
        }
    }

    #[inline]
    fn intercept(&self, record: &mut ProducerRecord<'_>) {
        for interceptor in &self.inner().config.interceptors {
            interceptor.on_send(record);
        }
        telemetry::carry_trace(record);
    }

    /// The same with a call back instead of a receipt. `told` runs in the producer's own task: it must not block. If it panics,
    /// that is logged, and the producer goes on.
    ///
    /// ```no_run
    /// # async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    /// use semel_client::ProducerRecord;
    ///
    /// let told = |fate| match fate {
    ///     Ok(_) => {}
    ///     Err(error) => eprintln!("not delivered: {error}"),
    /// };
    /// producer.send_then(ProducerRecord::to("orders").value("paid"), told).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn send_then(
        &self,
        record: ProducerRecord<'_>,
        told: impl FnOnce(Result<Appended, Error>) + Send + 'static,
    ) -> Result<(), Error> {
        self.send(record).await?.on_decided(told);
        Ok(())
    }

    /// Sends what is gathered at once and waits until everything handed over before is decided, either way.
    ///
    /// Errors: [`Error::Closed`] if the producer's runtime ended first.
    ///
    /// ```no_run
    /// # async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    /// producer.flush().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn flush(&self) -> Result<(), Error> {
        self.inner().flush().await
    }

    /// Takes nothing more, delivers what there is, and ends; for all clones. What is not decided by the deadline fails, and is in
    /// the [`failure_log`](ProducerConfig::failure_log), if there is one, when this returns.
    ///
    /// Errors: [`Error::NotFlushed`] then.
    ///
    /// ```no_run
    /// # async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    /// producer.close(std::time::Duration::from_secs(10)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn close(self, deadline: Duration) -> Result<(), Error> {
        let inner = self.inner();
        inner.close();
        if tokio::time::timeout(deadline, inner.flush()).await.is_ok_and(|flushed| flushed.is_ok()) {
            return Ok(());
        }
        inner.give_up().await;
        Err(Error::NotFlushed { waited: deadline })
    }

    /// Bytes of records that are not decided yet.
    ///
    /// ```no_run
    /// # fn example(producer: semel_client::Producer) {
    /// println!("{} bytes are underway", producer.buffered_bytes());
    /// # }
    /// ```
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.inner().buffered()
    }

    /// A view of this producer for one topic, with serializers for keys and values.
    ///
    /// ```no_run
    /// # async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
    /// use semel_client::Raw;
    ///
    /// let orders = producer.typed("orders", Raw, Raw);
    /// orders.send(Some("customer-7"), "paid").await?.await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn typed<K, V>(&self, topic: &str, key: K, value: V) -> Typed<K, V> {
        Typed::new(self.clone(), topic, key, value)
    }
}
