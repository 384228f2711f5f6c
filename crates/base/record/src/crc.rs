//! Moving a CRC-32C past bytes without reading them.
//!
//! A CRC is a remainder of polynomials over GF(2), so `n` more bytes multiply it by x^(8n). `crc32c::crc32c_combine` does the
//! same with matrices that it squares anew for each call, which costs a producer more than the rest of a small batch.

/// Castagnoli's polynomial without x^32. Here and below the highest bit is x^0.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// What 2^k bytes multiply by.
const FACTORS: [u32; usize::BITS as usize] = {
    let mut factors = [1 << (31 - 8); usize::BITS as usize];
    let mut k = 1;
    while k < factors.len() {
        factors[k] = product(factors[k - 1], factors[k - 1]);
        k += 1;
    }
    factors
};

/// By Horner's rule, from the highest power of `left` down.
const fn product(left: u32, right: u32) -> u32 {
    let (mut sum, mut bit) = (0u32, 0);
    while bit < 32 {
        sum = (sum >> 1) ^ ((sum & 1) * POLYNOMIAL) ^ (((left >> bit) & 1) * right);
        bit += 1;
    }
    sum
}

/// What a `change` of the CRC of some bytes makes to the CRC of those and `bytes` more.
pub(crate) fn shifted(change: u32, bytes: usize) -> u32 {
    let factors = FACTORS.iter().enumerate().filter(|(k, _)| (bytes >> k) & 1 == 1);
    factors.fold(change, |change, (_, factor)| product(change, *factor))
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn it_is_what_the_library_computes(change: u32, bytes in 0usize..1 << 31, fewer in 0..31) {
            let bytes = bytes >> fewer;
            proptest::prop_assert_eq!(super::shifted(change, bytes), crc32c::crc32c_combine(change, 0, bytes));
        }
    }
}
