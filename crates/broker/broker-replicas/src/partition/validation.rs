//! The checks of a produced batch, with schema validation and recompression, before the partition is locked.
//!
//! A schema lookup blocks the request, so later requests of the connection cannot overtake it. Faults take effect only under the lock, where
//! a retry of a stored batch can be recognized.

use bytes::Bytes;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{config::broker::SEMEL_SCHEMA_REGISTRY_URL, keys::KeyCheck};
use semel_record::{
    BatchError, BatchHeader, Codec, Compression, Limits, RecordView,
    idempotency::{HeaderError, Inspected, inspect_produced, inspect_visiting},
    refused_records,
};
use tokio::time::Instant;

use super::{AppendOptions, Partition, partitioners::Followed};
use crate::{
    Failure, TopicSettings,
    schemas::{BatchValidation, SchemaFaults, SchemaRules},
    wakeups::blocking,
};

/// On a worker a batch may decompress to so many times its size, within the two bounds.
const QUICK_RATIO_MAX: usize = 64;
/// Clients' default batches fit, however well they compress. A batch above the limit is decompressed twice.
const QUICK_BYTES_MIN: usize = 1 << 20;
const QUICK_BYTES_MAX: usize = semel_record::memory::UNRESERVED_BYTES;
/// Of gzip and zstd; higher levels may take a second for a batch.
const QUICK_LEVEL_MAX: i32 = 6;

/// A batch as a producer sent it, with the settings that it is checked against.
pub(super) struct BatchCheck<'a> {
    pub(super) partition: &'a Partition,
    pub(super) settings: &'a TopicSettings,
    pub(super) records: &'a Bytes,
    pub(super) options: AppendOptions<'a>,
    /// Whether it matters how the sender has chosen the partition.
    pub(super) has_partitioner: bool,
}

impl BatchCheck<'_> {
    /// [`check_batch`](Self::check_batch), with the topic's schema validation in the same pass over the records.
    pub(super) fn run(&self, followed: &mut Followed) -> Result<(Inspected, Option<SchemaFaults>), Failure> {
        let Self { partition: Partition { metrics, topic, .. }, settings, options, .. } = self;
        let mut note = |record: &RecordView<'_>| followed.note(record);
        let Some((rules, validator)) = settings.schemas.zip(metrics.schemas.as_ref()) else {
            let inspected = self.check_batch(note)?;
            let faults = settings.schemas.map(|_| SchemaFaults {
                unchecked: (0..inspected.batch.header.record_count).collect(),
                lookup_error: Some(format!("{} is not set on this broker", SEMEL_SCHEMA_REGISTRY_URL.name())),
                ..SchemaFaults::default()
            });
            return Ok((inspected, faults));
        };
        let (mut validation, mut is_valid) = (validator.begin(topic.as_str(), rules), true);
        let inspected = self.check_batch(|record| {
            note(record);
            is_valid = is_valid && validation.accepts(record);
        })?;
        if is_valid {
            return Ok((inspected, None));
        }
        // Decompressed again for each turn, so that a batch does not hold that memory while it waits for a turn or for the registry.
        let examine = |validation: &mut dyn BatchValidation| {
            metrics.slow_checks.run_in_steps(options.principal, topic.as_str(), || {
                let began = Instant::now();
                let payload = inspected.batch.payload(&settings.limits(options.now).decode);
                payload.map(|all| validation.examine(&all, began)).transpose()
            })
        };
        let mut faults = examine(&mut *validation)??;
        if !faults.unchecked.is_empty() {
            let lookup = blocking(|| validation.look_up(options.principal));
            faults = examine(&mut *validation)??;
            faults.lookup_error = lookup.err();
        }
        Ok((inspected, Some(faults)))
    }

    /// Checks a batch and makes it what the topic stores: on this worker if that is quick, otherwise in the writer's turn. `visit` may see
    /// a record twice.
    fn check_batch(&self, mut visit: impl FnMut(&RecordView<'_>)) -> Result<Inspected, Failure> {
        let Self { partition: Partition { metrics, topic, .. }, settings, records, options, .. } = self;
        // The cost of a payload depends on its schema, so even a small batch may be slow.
        if settings.schemas.is_some_and(SchemaRules::checks_payloads) {
            let step = || Some(self.check_in_full(&mut visit));
            return metrics.slow_checks.run_in_steps(options.principal, topic.as_str(), step)?;
        }
        let codec =
            BatchHeader::parse(records).and_then(|header| header.attributes.codec()).unwrap_or(Codec::None);
        let recompression = settings.compression.filter(|to| to.codec != codec);
        if codec == Codec::None && recompression.is_none() {
            return self.check_in_full(visit);
        }
        // Records that are trusted are first decompressed for their new codec, when nothing is known of their size.
        let is_unseen = codec != Codec::None && settings.compressed == semel_record::Compressed::Trusted;
        let is_slow = |to: Compression| is_unseen || to.level > Some(QUICK_LEVEL_MAX);
        if !options.is_slow && !recompression.is_some_and(is_slow) {
            let mut limits = settings.limits(options.now);
            limits.decode.decompressed_bytes_max =
                records.len().saturating_mul(QUICK_RATIO_MAX).clamp(QUICK_BYTES_MIN, QUICK_BYTES_MAX);
            match self.inspect(&limits, &mut visit) {
                Ok(quick) if quick.invalid.is_empty() => return self.prepare(quick),
                Err(refusal @ BatchError::TooLarge { .. }) => return Err(refusal.into()),
                // The lower limit may be the cause, and naming the records to blame decompresses them again.
                _ => {}
            }
        }
        metrics.slow_checks.run(options.principal, || self.check_in_full(visit))?
    }

    /// Checks it within the topic's own limits, and names the records to blame.
    fn check_in_full(&self, visit: impl FnMut(&RecordView<'_>)) -> Result<Inspected, Failure> {
        let limits = self.settings.limits(self.options.now);
        let inspected = self.inspect(&limits, visit).map_err(|refusal| {
            let culprits = refused_records(self.records.clone(), &limits, &refusal).into_iter();
            Failure {
                records: culprits.map(|(index, why)| (index, why.to_string())).collect(),
                ..refusal.into()
            }
        })?;
        Failure::of_headers(&inspected.invalid).map_or_else(|| self.prepare(inspected), Err)
    }

    /// Also hashes idempotency keys. Topics without schema validation use the loop that is compiled, and inlined, within `record`.
    fn inspect(
        &self,
        limits: &Limits,
        mut visit: impl FnMut(&RecordView<'_>),
    ) -> Result<Inspected, BatchError> {
        let (records, settings) = (self.records.clone(), self.settings);
        let with_keys = settings.keys == KeyCheck::All || self.options.demands.requires_keys;
        let Partition { unchecked_keys, topic, .. } = self.partition;
        let is_sample =
            self.options.connection.is_some() && !with_keys && unchecked_keys.is_due(self.options.now);
        let mut inspected = if settings.schemas.is_none() && !is_sample && !self.has_partitioner {
            inspect_produced(records, limits, settings.compressed, with_keys)?
        } else {
            inspect_visiting(records, limits, settings.compressed, with_keys, |record| {
                if is_sample {
                    unchecked_keys.check(record, topic);
                }
                visit(record);
            })?
        };
        if self.options.keeps_duplicates {
            // The original may have stored any header before it checked keys.
            inspected.invalid.retain(|(_, error)| *error == HeaderError::BadOffset);
        }
        Ok(inspected)
    }

    /// What the topic does to a batch before it is stored: another codec, the note of given keys, the broker's time.
    fn prepare(&self, mut inspected: Inspected) -> Result<Inspected, Failure> {
        let (mut batch, settings, now) = (inspected.batch, self.settings, self.options.now);
        if let Some(to) = settings.compression
            && batch.header.attributes.codec()? != to.codec
        {
            let limits = settings.limits(now);
            batch = batch.recompress(to, &limits.decode)?;
            let (size, max) = (batch.bytes.len(), limits.message_bytes_max);
            if size > max {
                let why =
                    format!("batch of {size} bytes after recompression exceeds max.message.bytes {max}");
                return Err(Failure::new(ErrorCode::MessageTooLarge, why));
            }
        }
        // Where every header counts, followers need not be told; they may be of the previous release.
        if self.options.demands.requires_keys && settings.keys != KeyCheck::All {
            batch = batch.with_given_keys();
        }
        inspected.batch = if settings.append_time { batch.with_append_time(now) } else { batch };
        Ok(inspected)
    }
}
