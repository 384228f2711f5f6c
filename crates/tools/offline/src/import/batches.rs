//! The batches of a file, one at a time.

use std::{
    fs::File,
    io::{BufReader, Read as _},
    path::Path,
};

use anyhow::{Context as _, Result, ensure};
use semel_record::{Batch, BatchHeader};

/// Larger than any that Kafka or Semel takes by default; a damaged length must not ask for gigabytes.
pub(crate) const BATCH_BYTES_MAX: usize = 256 << 20;

/// Calls `each` with every batch, checked against its checksum.
///
/// Errors: those of `each`; the file is damaged. With `may_be_torn` it may end in a batch that is cut short or in zeros.
pub(crate) fn each(path: &Path, may_be_torn: bool, mut each: impl FnMut(Batch) -> Result<()>) -> Result<()> {
    let mut file =
        BufReader::new(File::open(path).with_context(|| format!("cannot open {}", path.display()))?);
    let mut position = 0;
    loop {
        let at = || format!("{}, byte {position}", path.display());
        let Some(batch) = next(&mut file, may_be_torn).with_context(at)? else { return Ok(()) };
        let size = batch.bytes.len();
        each(batch).with_context(at)?;
        position += size;
    }
}

fn next(file: &mut BufReader<File>, may_be_torn: bool) -> Result<Option<Batch>> {
    let mut bytes = Vec::new();
    file.take(BatchHeader::SIZE as u64).read_to_end(&mut bytes)?;
    if bytes.is_empty() || may_be_torn && (bytes.len() < BatchHeader::SIZE || is_only_zeros(&bytes, file)?) {
        return Ok(None);
    }
    let size = BatchHeader::parse(&bytes)?.size_in_bytes();
    ensure!(size <= BATCH_BYTES_MAX, "a batch of {size} bytes");
    file.take((size - bytes.len()) as u64).read_to_end(&mut bytes)?;
    if may_be_torn && bytes.len() < size {
        return Ok(None);
    }
    let batch = Batch::parse(bytes.into())?;
    batch.verify_crc()?;
    Ok(Some(batch))
}

/// Reads on only if `head` is, and then what follows is of no use either way.
fn is_only_zeros(head: &[u8], rest: &mut BufReader<File>) -> Result<bool> {
    let is_zero = |byte: &u8| *byte == 0;
    Ok(head.iter().all(is_zero)
        && rest.bytes().find(|byte| !byte.as_ref().is_ok_and(is_zero)).transpose()?.is_none())
}
