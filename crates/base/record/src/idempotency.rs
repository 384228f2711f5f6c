//! The two record headers that a leader acts on: the idempotency key, and the offset at which a record must land.

use bytes::Bytes;
use semel_model::Offset;

pub use crate::digests::key_digest;
use crate::{
    Batch, BatchError, Compressed, Compression, DecodeLimits, Limits, Payload, RecordView,
    batch::seal_records,
    digests::{Digests, content_digest},
    produced::{NAMED_MAX, validate_visiting},
    varint,
    walk::{put_nullable, put_record},
};

/// The name of the header with a record's idempotency key.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The name of the header with the offset at which a record must land, as decimal text. It is not stored.
pub const EXPECTED_OFFSET: &str = "semel-expected-offset";

/// The longest idempotency key in bytes, inclusive. The shortest has one byte.
pub const KEY_BYTES_MAX: usize = 256;

/// Whether this is the name [`IDEMPOTENCY_KEY`] in any letter case, as in HTTP.
#[inline]
#[must_use]
pub fn is_key_name(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(IDEMPOTENCY_KEY.as_bytes())
}

/// A record that has an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyedRecord {
    /// Its offset minus the batch's base offset.
    pub offset_delta: i32,
    /// The first 16 bytes of the SHA-256 of its idempotency key, big-endian: nobody can make two keys collide.
    pub key: u128,
    /// A hash of its record key and value. Headers and timestamp are left out, as tracing and retries change them.
    pub content: u64,
}

impl KeyedRecord {
    /// The digests of a record whose idempotency key is `key`.
    #[must_use]
    pub fn new(view: &RecordView<'_>, key: &[u8]) -> Self {
        Self { offset_delta: view.offset_delta, key: key_digest(key), content: content_digest(view) }
    }
}

/// The records of a stored batch that have a valid idempotency key, in order. An invalid key is passed over: it was stored
/// while its topic did not check keys.
///
/// Errors: [`BatchError::MalformedRecord`].
pub fn keyed_records(payload: &Payload) -> Result<Vec<KeyedRecord>, BatchError> {
    let mut keyed = Digests::default();
    for view in payload.views() {
        let view = view?;
        if let Ok(Some(key)) = view.idempotency_key() {
            keyed.push(&view, key);
        }
    }
    Ok(keyed.finish())
}

/// Why one of the two headers is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HeaderError {
    /// The idempotency key is null or empty.
    #[error("the header {IDEMPOTENCY_KEY} has no value")]
    EmptyKey,
    /// The idempotency key has so many bytes.
    #[error("the header {IDEMPOTENCY_KEY} has {0} bytes, but the limit is {KEY_BYTES_MAX}")]
    KeyTooLong(usize),
    /// The record has two idempotency keys.
    #[error("the header {IDEMPOTENCY_KEY} is given twice")]
    RepeatedKey,
    /// The expected offset is null, no number, negative or given twice.
    #[error("the header {EXPECTED_OFFSET} must be given once, and be an offset in decimal digits")]
    BadOffset,
}

impl<'a> RecordView<'a> {
    /// Its idempotency key, if it has that header. Beside one in lower case, a header with capitals is data.
    #[inline]
    pub fn idempotency_key(&self) -> Result<Option<&'a [u8]>, HeaderError> {
        let mut found = self.header(is_key_name);
        if found.0 > 1
            && let exact @ (1, _) = self.header(|name| name == IDEMPOTENCY_KEY.as_bytes())
        {
            found = exact;
        }
        match found {
            (0, _) => Ok(None),
            (1, None | Some([])) => Err(HeaderError::EmptyKey),
            (1, Some(key)) if key.len() > KEY_BYTES_MAX => Err(HeaderError::KeyTooLong(key.len())),
            (1, key) => Ok(key),
            _ => Err(HeaderError::RepeatedKey),
        }
    }

    /// The offset at which it must land, if it has that header.
    #[inline]
    pub fn expected_offset(&self) -> Result<Option<Offset>, HeaderError> {
        let (count @ 1.., value) = self.header(|name| name == EXPECTED_OFFSET.as_bytes()) else {
            return Ok(None);
        };
        let digits = value.filter(|text| count == 1 && text.iter().all(u8::is_ascii_digit));
        let offset = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        offset.map(|offset| Some(Offset(offset))).ok_or(HeaderError::BadOffset)
    }

    /// How many headers have such a name, and the value of the last. Inlined, so that the name is a constant.
    #[inline(always)]
    fn header(&self, is_wanted: impl Fn(&[u8]) -> bool) -> (usize, Option<&'a [u8]>) {
        let mut found = (0, None);
        for (key, value) in self.headers() {
            if is_wanted(key) {
                found = (found.0 + 1, value);
            }
        }
        found
    }
}

/// Where a batch may land.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Placement {
    /// Wherever the log ends.
    #[default]
    Anywhere,
    /// Only with this base offset: a conditional append.
    At(Offset),
    /// Its records name offsets that no base offset gives them all.
    Nowhere,
}

impl Placement {
    /// The placement that also puts the record at `offset_delta` at `offset`.
    #[must_use]
    pub fn and(self, offset: Offset, offset_delta: i32) -> Self {
        let base_offset = Offset(offset.get().saturating_sub(offset_delta.into()));
        match self {
            Self::Anywhere if base_offset >= Offset::ZERO => Self::At(base_offset),
            Self::At(known) if known == base_offset => self,
            Self::Anywhere | Self::At(_) | Self::Nowhere => Self::Nowhere,
        }
    }
}

/// A produced batch that is well formed, with what its records' headers ask for.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Inspected {
    /// The batch, without any header [`EXPECTED_OFFSET`]: a copy of its records must not be refused elsewhere.
    pub batch: Batch,
    /// Its records with idempotency keys, in order; `None` if they were not looked for.
    pub keys: Option<Vec<KeyedRecord>>,
    /// Where it may land.
    pub placement: Placement,
    /// The first 1,000 records with a header that is refused, by their place. The batch may be stored only if there is none.
    pub invalid: Vec<(i32, HeaderError)>,
}

/// [`validate_produced`](crate::validate_produced), which reads the two headers in the same pass over the records.
///
/// Idempotency keys are read only `with_keys`. Without them a [trusted](Compressed::Trusted) batch is not opened.
/// Errors: those of the validation; [`BatchError::TooLarge`] also if the batch grows when it is compressed again.
pub fn inspect_produced(
    records: Bytes,
    limits: &Limits,
    compressed: Compressed,
    with_keys: bool,
) -> Result<Inspected, BatchError> {
    inspect_visiting(records, limits, compressed, with_keys, |_| {})
}

/// [`inspect_produced`], which shows `visit` each record that it reads.
pub fn inspect_visiting(
    records: Bytes,
    limits: &Limits,
    compressed: Compressed,
    with_keys: bool,
    mut visit: impl FnMut(&RecordView<'_>),
) -> Result<Inspected, BatchError> {
    let compressed = match compressed {
        Compressed::Trusted if with_keys => Compressed::Checked { record_bytes_max: usize::MAX },
        compressed => compressed,
    };
    let mut keys = with_keys.then(Digests::default);
    let (mut placement, mut invalid) = (Placement::Anywhere, Vec::new());
    let mut read_headers = |view: &RecordView<'_>| {
        if let Some(offset) = view.expected_offset()? {
            placement = placement.and(offset, view.offset_delta);
        }
        if let Some(keys) = &mut keys
            && let Some(key) = view.idempotency_key()?
        {
            keys.push(view, key);
        }
        Ok(())
    };
    let mut batch = validate_visiting(records, limits, compressed, |view| {
        if view.headers().len() > 0
            && let Err(error) = read_headers(view)
            && invalid.len() < NAMED_MAX
        {
            invalid.push((view.offset_delta, error));
        }
        visit(view);
    })?;
    if placement != Placement::Anywhere {
        batch = batch.without_header(EXPECTED_OFFSET, &limits.decode)?;
        if batch.size_in_bytes() > limits.message_bytes_max {
            return Err(BatchError::TooLarge { size: batch.size_in_bytes(), max: limits.message_bytes_max });
        }
    }
    Ok(Inspected { batch, keys: keys.map(Digests::finish), placement, invalid })
}

impl Batch {
    /// The batch with no record header of this name, in the same codec.
    fn without_header(&self, name: &str, limits: &DecodeLimits) -> Result<Self, BatchError> {
        let payload = self.payload(limits)?;
        let (mut plain, mut tail) = (Vec::with_capacity(payload.bytes().len()), Vec::new());
        for view in payload.views() {
            let view = view?;
            let kept = view.headers().filter(|(key, _)| *key != name.as_bytes());
            tail.clear();
            put_nullable(&mut tail, view.key);
            put_nullable(&mut tail, view.value);
            varint::put_i32(&mut tail, i32::try_from(kept.clone().count()).unwrap_or(i32::MAX));
            for (key, value) in kept {
                put_nullable(&mut tail, Some(key));
                put_nullable(&mut tail, value);
            }
            put_record(&mut plain, view.timestamp_delta, view.offset_delta, tail.len(), |to| {
                to.extend_from_slice(&tail);
            });
        }
        seal_records(self.header, Compression::of(self.header.attributes.codec()?), &plain)
    }
}

#[cfg(test)]
mod tests {
    use semel_model::Timestamp;

    use super::*;
    use crate::{BatchBuilder, Codec, RecordHeader};

    type Headers<'a> = &'a [(&'a str, Option<&'a str>)];

    fn batch(codec: Codec, records: &[Headers<'_>]) -> Batch {
        let mut builder = BatchBuilder::new().compression(Compression::of(codec));
        let own = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        for (time, headers) in (5..).zip(records) {
            let headers =
                headers.iter().map(|(key, value)| RecordHeader { key: own(key), value: value.map(own) });
            builder.push(Timestamp(time), Some(b"k"), Some(b"v"), &headers.collect::<Vec<_>>());
        }
        builder.build().unwrap()
    }

    fn inspect(batch: Batch, with_keys: bool) -> Inspected {
        let compressed = Compressed::Checked { record_bytes_max: usize::MAX };
        inspect_produced(batch.bytes, &Limits::default(), compressed, with_keys).unwrap()
    }

    fn content(key: Option<&str>, value: Option<&str>) -> u64 {
        let mut builder = BatchBuilder::new();
        builder.push(Timestamp(1), key.map(str::as_bytes), value.map(str::as_bytes), &[]);
        let payload = builder.build().unwrap().payload(&DecodeLimits::default()).unwrap();
        content_digest(&payload.views().next().unwrap().unwrap())
    }

    #[test]
    fn the_stored_digests_never_change() {
        // The first half of the example in FIPS 180-2.
        assert_eq!(key_digest(b"abc"), 0xba78_16bf_8f01_cfea_4141_40de_5dae_2223);
        expect_test::expect!["241983bd58f2d77e"]
            .assert_eq(&format!("{:016x}", content(Some("k"), Some("v"))));
    }

    #[test]
    fn keys_of_every_length_have_their_digests_in_a_batch_of_any_size() {
        let keys: Vec<_> =
            (0..400).map(|at| "0123456789".repeat(26)[at % 3..][..=at * 37 % 256].to_owned()).collect();
        for count in [1, 2, 7, 8, 9, 400] {
            let headers: Vec<_> = keys[..count].iter().map(|key| [(IDEMPOTENCY_KEY, Some(&**key))]).collect();
            let sent = batch(Codec::None, &headers.iter().map(|one| &one[..]).collect::<Vec<_>>());
            let found = inspect(sent, true).keys.unwrap();
            assert!(
                found
                    .iter()
                    .map(|one| one.key)
                    .eq(keys[..count].iter().map(|key| key_digest(key.as_bytes())))
            );
        }
    }

    #[test]
    fn content_tells_null_from_empty_and_key_from_value() {
        let parts = [None, Some(""), Some("a"), Some("aa")];
        let all: std::collections::BTreeSet<u64> =
            parts.iter().flat_map(|key| parts.map(|value| content(*key, value))).collect();
        assert_eq!(all.len(), parts.len() * parts.len());
    }

    #[test]
    fn keys_are_checked_only_where_they_count() {
        let (longest, too_long) = ("k".repeat(256), "k".repeat(257));
        let key = |value| (IDEMPOTENCY_KEY, value);
        let sent = batch(
            Codec::None,
            &[
                &[("trace", None), key(Some(&*longest))],
                &[key(None)],
                &[key(Some(""))],
                &[key(Some(&*too_long))],
                &[key(Some("a")), key(Some("a"))],
                &[("idempotency_key", Some("another header"))],
            ],
        );
        let checked = inspect(sent.clone(), true);
        use HeaderError::{EmptyKey, KeyTooLong, RepeatedKey};
        assert_eq!(checked.invalid, [(1, EmptyKey), (2, EmptyKey), (3, KeyTooLong(257)), (4, RepeatedKey)]);
        let stored = keyed_records(&sent.payload(&DecodeLimits::default()).unwrap()).unwrap();
        assert_eq!((stored.len(), stored[0].key), (1, key_digest(longest.as_bytes())));
        assert_eq!(checked.keys, Some(stored));
        let unchecked = inspect(sent.clone(), false);
        assert_eq!((unchecked.batch, unchecked.keys, unchecked.invalid), (sent, None, Vec::new()));
    }

    #[test]
    fn a_key_is_found_in_any_letter_case_and_lower_case_wins() {
        let (capitals, exact) = (("Idempotency-Key", Some("a")), (IDEMPOTENCY_KEY, Some("b")));
        let found = inspect(batch(Codec::None, &[&[capitals], &[exact, capitals], &[capitals; 2]]), true);
        let keys: Vec<_> = found.keys.unwrap().iter().map(|record| record.key).collect();
        assert_eq!(keys, [key_digest(b"a"), key_digest(b"b")]);
        assert_eq!(found.invalid, [(2, HeaderError::RepeatedKey)]);
    }

    #[test]
    fn a_producer_cannot_say_that_its_keys_were_given() {
        let sent = batch(Codec::None, &[&[(IDEMPOTENCY_KEY, Some("a"))]]).with_given_keys();
        let found = inspect_produced(sent.bytes, &Limits::default(), Compressed::Trusted, true);
        assert!(matches!(found, Err(BatchError::ReservedAttributes { .. })));
    }

    #[test]
    fn keys_are_found_in_a_trusted_batch() {
        let sent = batch(Codec::Zstd, &[&[(IDEMPOTENCY_KEY, Some("a"))]]);
        let found = inspect_produced(sent.bytes, &Limits::default(), Compressed::Trusted, true).unwrap();
        assert_eq!(found.keys.unwrap().len(), 1);
    }

    #[test]
    fn the_expected_offset_is_read_and_removed_under_every_codec() {
        let (trace, at) = (("trace", Some("t")), |text| (EXPECTED_OFFSET, Some(text)));
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let found = inspect(batch(codec, &[&[trace], &[at("8"), trace], &[at("9")]]), false);
            assert_eq!(found.placement, Placement::At(Offset(7)));
            assert_eq!(found.batch, batch(codec, &[&[trace], &[trace], &[]]), "{codec}");
        }
        for records in [[&[at("8")][..], &[at("8")]], [&[], &[at("0")]]] {
            assert_eq!(inspect(batch(Codec::None, &records), false).placement, Placement::Nowhere);
        }
    }

    #[test]
    fn an_expected_offset_is_plain_digits() {
        let bad = ["", "-1", "+1", " 1", "1.0", "0x1", "9223372036854775808"].map(Some);
        for value in bad.into_iter().chain([None]) {
            let found = inspect(batch(Codec::None, &[&[(EXPECTED_OFFSET, value)]]), false);
            assert_eq!(found.invalid, [(0, HeaderError::BadOffset)], "{value:?}");
        }
        let twice = batch(Codec::None, &[&[(EXPECTED_OFFSET, Some("1")); 2]]);
        assert_eq!(inspect(twice, false).invalid, [(0, HeaderError::BadOffset)]);
    }
}
