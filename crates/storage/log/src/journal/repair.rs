//! Correcting a single flipped bit by the checksum.
//!
//! A bad last frame is either a write that a crash tore, which nobody acknowledged, or damage. A torn write lacks whole sectors, so a
//! frame that is one bit away from a valid one was damaged, and its content is known.

/// CRC-32C's, reflected.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Makes `bytes` match the checksum `stored` if one bit of either is wrong. Returns whether they match.
pub(super) fn correct(bytes: &mut [u8], stored: u32) -> bool {
    // A CRC is linear: the difference depends only on how far before the end the bit lies.
    let syndrome = crc32c::crc32c(bytes) ^ stored;
    if syndrome.count_ones() <= 1 {
        return true;
    }
    let mut of_bit = 1_u32;
    for bit in (0..bytes.len() * 8).rev() {
        of_bit = (of_bit >> 1) ^ if of_bit & 1 == 1 { POLYNOMIAL } else { 0 };
        if of_bit == syndrome {
            bytes[bit / 8] ^= 1 << (bit % 8);
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_bit_is_corrected_and_two_are_not() {
        let right: Vec<u8> = (0..200).collect();
        let stored = crc32c::crc32c(&right);
        for bit in 0..right.len() * 8 {
            let mut bytes = right.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(correct(&mut bytes, stored) && bytes == right, "{bit}");
            bytes[bit / 8] ^= 3;
            assert!(!correct(&mut bytes, stored), "{bit}");
        }
    }
}
