//! Passing a record on without its idempotency key or expected offset acting again.

use crate::{
    RecordHeader,
    idempotency::{EXPECTED_OFFSET, IDEMPOTENCY_KEY, is_key_name},
};

/// The headers that a broker acts on.
pub const ACTING: [&str; 2] = [IDEMPOTENCY_KEY, EXPECTED_OFFSET];
/// Before the name of such a header, this makes it plain data.
const ORIGINAL: &str = "semel.original.";

/// Makes data of the headers that a broker acts on. Those that are data already get another prefix, so that [`unescape`] gives
/// back exactly what there was.
pub fn escape(headers: &mut [RecordHeader]) {
    headers.iter_mut().filter(|header| acts_without_prefixes(&header.key)).for_each(set_aside);
}

/// Undoes [`escape`].
pub fn unescape(headers: &mut [RecordHeader]) {
    for header in headers {
        if header.key.starts_with(ORIGINAL.as_bytes()) && acts_without_prefixes(&header.key) {
            header.key = header.key.slice(ORIGINAL.len()..);
        }
    }
}

/// Puts the prefix before a header's name.
pub fn set_aside(header: &mut RecordHeader) {
    header.key = [ORIGINAL.as_bytes(), &header.key].concat().into();
}

/// Whether this is the name of a header that a broker acts on, with any number of prefixes.
fn acts_without_prefixes(mut name: &[u8]) -> bool {
    while let Some(rest) = name.strip_prefix(ORIGINAL.as_bytes()) {
        name = rest;
    }
    is_key_name(name) || name == EXPECTED_OFFSET.as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_leaves_nothing_that_acts_and_is_undone_exactly() {
        let names =
            [IDEMPOTENCY_KEY, EXPECTED_OFFSET, "semel.original.idempotency-key", "semel.original.x", "y"];
        let headers = names.map(|name| RecordHeader { key: name.into(), value: Some("1".into()) });
        let mut escaped = headers.clone();
        escape(&mut escaped);
        assert!(escaped.iter().all(|header| ACTING.iter().all(|name| header.key != name.as_bytes())));
        assert_eq!(escaped[3..], headers[3..]);
        unescape(&mut escaped);
        assert_eq!(escaped, headers);
    }
}
