//! Telling damage from a torn write, where a crash may have left either.
//!
//! A crash leaves of an append a file that is too short, or sectors that were not written, which read as zeros. It changes no
//! single bit. Whatever a crash can explain is taken for torn: an alarm after every power cut would hide the real ones.

use std::io;

use semel_env::DiskFile;
use semel_model::Offset;
use semel_record::{BatchHeader, LOG_OVERHEAD};

use crate::scan::{CRC_START, SEARCH_BYTES_MAX};

/// The least that a drive writes at once.
const SECTOR: usize = 512;

/// If the bad batch at `position` of a file of `size` bytes was written whole and damaged later: how many offsets it had, as far
/// as its header tells. The batches before it end at `next_offset`.
pub(crate) fn damaged_offsets(
    file: &impl DiskFile,
    position: u32,
    size: u32,
    next_offset: Offset,
) -> io::Result<Option<i64>> {
    let left = (size - position) as usize;
    if left < BatchHeader::SIZE {
        return Ok(None);
    }
    let head = file.read_vec_at(BatchHeader::SIZE, position.into())?;
    let int = |at: usize| u32::from_be_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
    let is_next = head[..8] == next_offset.get().to_be_bytes();
    let (length, has_magic) = (LOG_OVERHEAD + int(8) as usize, head[16] == 2);
    let (span, records) = (i64::from(int(23)) + 1, i64::from(int(57)));
    if !is_next && !has_magic {
        return Ok(None);
    }
    let is_whole = if (BatchHeader::SIZE..=left).contains(&length) {
        let (start, end) = (position as usize, position as usize + length);
        let bytes =
            file.read_vec_at(end.next_multiple_of(SECTOR).min(size as usize) - start, position.into())?;
        let (first, rest) = bytes.split_at((start.next_multiple_of(SECTOR) - start).min(bytes.len()));
        let is_blank = |bytes: &[u8]| !bytes.is_empty() && bytes.iter().all(|byte| *byte == 0);
        // A base offset begins with zeros.
        let lacks_first = is_blank(first) && !(is_next && first.len() <= 8);
        !lacks_first && !rest.chunks(SECTOR).any(is_blank)
    } else {
        // The file is too short, unless only the length is wrong: then the checksum holds up to the next batch, or the end.
        let bytes = file.read_vec_at(left.min(SEARCH_BYTES_MAX as usize), position.into())?;
        let next_base = next_offset.plus(span).get().to_be_bytes();
        let (mut crc, mut from) = (0, CRC_START as usize);
        let mut ends = (BatchHeader::SIZE..=bytes.len())
            .filter(|end| *end == left || bytes[*end..].starts_with(&next_base));
        ends.any(|end| {
            (crc, from) = (crc32c::crc32c_append(crc, &bytes[from..end]), end);
            crc == int(17)
        })
    };
    // One of the two counts may be what is damaged, and a record takes a byte at least.
    let most = i64::from(size - position);
    let offsets =
        if span <= most && (records <= span || records > most) { span } else { records.clamp(1, most) };
    Ok(is_whole.then_some(offsets))
}
