//! Idempotency keys on records: giving one, and passing a record on without its key acting again.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use semel_proto::v1::{self, ErrorCode};
use semel_record::{
    escaping::{ACTING, set_aside},
    idempotency::{self, KEY_BYTES_MAX},
};

use crate::{Cluster, Error, Header, ProducerRecord, Refusal, Resource};

/// The header with a record's idempotency key, of 1 to 256 bytes. [`Producer::send_once`](crate::Producer::send_once) sets it.
///
/// ```no_run
/// # fn example(order: semel_client::Record) {
/// let order_id = order.header(semel_client::IDEMPOTENCY_KEY);
/// # }
/// ```
pub const IDEMPOTENCY_KEY: &str = idempotency::IDEMPOTENCY_KEY;

/// The length of the longest idempotency key.
///
/// ```
/// assert!("order-123".len() <= semel_client::IDEMPOTENCY_KEY_BYTES_MAX);
/// ```
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = KEY_BYTES_MAX;

/// The header with the offset at which a record must land, in decimal digits. The broker removes it. It is for transactions;
/// elsewhere an [`Appender`](crate::Appender) does better.
///
/// ```
/// # use semel_client::{EXPECTED_OFFSET, PartitionIndex, ProducerRecord};
/// let first = ProducerRecord::to("account-7").partition(PartitionIndex(0)).header(EXPECTED_OFFSET, "0");
/// ```
pub const EXPECTED_OFFSET: &str = idempotency::EXPECTED_OFFSET;

const KEYS_SETTING: &str = "semel.idempotency.keys";
/// How long a topic is believed not to check keys. It is short, because to be wrong about that may drop a record.
const UNCHECKED_MAX_AGE: Duration = Duration::from_secs(1);

/// Prepares records that were read from a log for being written again.
///
/// A topic with `semel.idempotency.keys=true` would take such a record for a duplicate, or refuse it, although its writer means a new one. So its
/// key goes there as `semel.original.idempotency-key`; likewise if the client may not describe the topic's settings. For other
/// topics the header stays as it is.
///
/// ```no_run
/// # use semel_client::{Cluster, Error, Forwarder, NewRecord, Producer, Record};
/// # async fn example(cluster: Cluster, producer: Producer, order: Record) -> Result<(), Error> {
/// let forwarder = Forwarder::new(&cluster);
/// let again = NewRecord::from(&order);
/// producer.send(forwarder.prepare(again.to("orders")).await?).await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Forwarder {
    cluster: Cluster,
    /// By topic: whether it may check keys, and until when that is believed.
    topics: Mutex<BTreeMap<String, (bool, Duration)>>,
}

impl Forwarder {
    /// One that knows no topic yet.
    ///
    /// ```no_run
    /// # fn example(cluster: semel_client::Cluster) {
    /// let forwarder = semel_client::Forwarder::new(&cluster);
    /// # }
    /// ```
    #[must_use]
    pub fn new(cluster: &Cluster) -> Self {
        Self { cluster: cluster.clone(), topics: Mutex::default() }
    }

    /// The record without a header that its topic would act on.
    ///
    /// Errors: the topic's settings can't be read just now. They are asked for only if the record has an idempotency key.
    ///
    /// ```no_run
    /// # use semel_client::{Error, Forwarder, NewRecord};
    /// # async fn example(forwarder: Forwarder, read: NewRecord) -> Result<(), Error> {
    /// let record = forwarder.prepare(read.to("orders")).await?;
    /// # Ok(()) }
    /// ```
    pub async fn prepare<'a>(&self, mut record: ProducerRecord<'a>) -> Result<ProducerRecord<'a>, Error> {
        for name in ACTING {
            let is_it = |header: &Header| header.key.eq_ignore_ascii_case(name.as_bytes());
            if record.headers.iter().any(is_it)
                && (name != IDEMPOTENCY_KEY || self.checks(record.topic).await?)
            {
                record.headers.to_mut().iter_mut().filter(|header| is_it(header)).for_each(set_aside);
            }
        }
        Ok(record)
    }

    async fn checks(&self, topic: &str) -> Result<bool, Error> {
        let now = self.cluster.clock().monotonic();
        let known = self.topics().get(topic).copied().filter(|(_, until)| now < *until);
        if let Some((checks, _)) = known {
            return Ok(checks);
        }
        let checks = match self.cluster.admin().describe_configs(&Resource::Topic(topic.to_owned())).await {
            Ok(settings) => settings.iter().any(|one| one.name == KEYS_SETTING && is_true(&one.value)),
            Err(error) if error.is_permission_denied() => true,
            Err(error) => return Err(error),
        };
        let max_age = if checks { self.cluster.config().metadata_max_age } else { UNCHECKED_MAX_AGE };
        let mut topics = self.topics();
        topics.retain(|_, (_, until)| now < *until);
        topics.insert(topic.to_owned(), (checks, now.saturating_add(max_age)));
        Ok(checks)
    }

    fn topics(&self) -> MutexGuard<'_, BTreeMap<String, (bool, Duration)>> {
        self.topics.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

/// The value of the first header that is an idempotency key.
pub(crate) fn key_of(headers: &[Header]) -> Option<&[u8]> {
    headers.iter().find(|header| header.key == IDEMPOTENCY_KEY.as_bytes())?.value.as_deref()
}

/// Gives the record this key in place of any other.
pub(crate) fn set_key(record: &mut ProducerRecord<'_>, key: &[u8]) -> Result<(), Error> {
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        let name = Refusal::KeyInvalid.name();
        let text = format!("{name}: an idempotency key has 1 to {KEY_BYTES_MAX} bytes, not {}", key.len());
        let error = v1::Error { reason: name.to_owned(), ..v1::Error::new(ErrorCode::InvalidRecord, text) };
        return Err(Error::local(&format!("send a record to {}", record.topic), error));
    }
    let headers = record.headers.to_mut();
    headers.retain(|header| header.key != IDEMPOTENCY_KEY.as_bytes());
    let name = Bytes::from_static(IDEMPOTENCY_KEY.as_bytes());
    headers.push(Header { key: name, value: Some(Bytes::copy_from_slice(key)) });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_replaces_another_and_has_its_bounds() {
        let mut record = ProducerRecord::to("t").header(IDEMPOTENCY_KEY, "old");
        set_key(&mut record, &[7; KEY_BYTES_MAX]).unwrap();
        assert_eq!((record.headers.len(), key_of(&record.headers)), (1, Some(&[7; KEY_BYTES_MAX][..])));
        for key in [&[][..], &[7; KEY_BYTES_MAX + 1]] {
            assert_eq!(set_key(&mut record, key).unwrap_err().refusal(), Some(Refusal::KeyInvalid));
        }
    }
}
