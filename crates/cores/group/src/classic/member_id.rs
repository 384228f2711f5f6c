//! Ids of members, in Kafka's form: who it is, then a UUID.
//!
//! An id that is given out in a rebalance is stored only when that ends. If the shard moves before, the next owner knows a static
//! member by the id of its earlier life. `FENCED_INSTANCE_ID` would end a consumer that nobody has replaced; so the ids of static
//! members say when they were given out, and a later one than the owner knows is told to join again.

use crate::{bounds::STRING_BYTES_MAX, ids::MemberId};

/// Versions of UUIDs (RFC 9562): all random, and with fields of one's own.
const RANDOM: u128 = 4;
const CUSTOM: u128 = 8;
const UUID_LENGTH: usize = 36;

pub(crate) fn random(stem: &str, entropy: u128) -> MemberId {
    written(stem, RANDOM, entropy)
}

/// The first field counts generations, and the rebalances between them.
pub(super) fn of_static(
    instance_id: &str,
    generation: i32,
    is_stored_at_once: bool,
    entropy: u128,
) -> MemberId {
    let when = 2 * u128::from(generation.unsigned_abs()) + u128::from(!is_stored_at_once);
    written(instance_id, CUSTOM, when << 96 | entropy & u128::MAX >> 32)
}

/// Whether `id` was given out after `other`. Ids that don't say when are the earliest.
pub(super) fn is_later(id: &str, other: &str) -> bool {
    when(id) > when(other)
}

fn when(id: &str) -> Option<u32> {
    let uuid = id.get(id.len().checked_sub(UUID_LENGTH)?..)?;
    let when = u32::from_str_radix(uuid.get(..8)?, 16).ok()?;
    (uuid.get(14..15)?.parse() == Ok(CUSTOM)).then_some(when)
}

fn written(stem: &str, version: u128, bits: u128) -> MemberId {
    let bits = bits & !(0xf << 76 | 0x3 << 62) | version << 76 | 0x2 << 62;
    let hex = format!("{bits:032x}");
    let uuid = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-");
    let stem = &stem[..stem.floor_char_boundary(STRING_BYTES_MAX - 1 - UUID_LENGTH)];
    MemberId::from(format!("{stem}-{uuid}"))
}
