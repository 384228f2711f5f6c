//! Reading an input file, so that every program accepts the same encodings and line endings.

use std::io::{self, Read};

use crate::input::decode;

/// Reads `source` to its end. Errors: it is larger than `bytes_max`, as a device or a log segment given by mistake would be.
pub fn read_bytes(source: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)? as u64 > bytes_max {
        let (number, unit) =
            if bytes_max < 1 << 20 { (bytes_max >> 10, "KiB") } else { (bytes_max >> 20, "MiB") };
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it is larger than {number} {unit}"),
        ));
    }
    Ok(bytes)
}

/// [`read_bytes`], followed by [`decode`].
pub fn read_text(source: impl Read, bytes_max: u64) -> io::Result<String> {
    decode(&read_bytes(source, bytes_max)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// The password in `text`, without a byte order mark, its line ending, or the blank lines around it.
///
/// Spaces on the password's own line are kept, because they may be part of it.
#[must_use]
pub fn password(text: &str) -> &str {
    const LINE_ENDS: [char; 2] = ['\r', '\n'];
    let mut text = text.trim_start_matches('\u{feff}');
    while let Some((rest, _)) = text.rsplit_once(LINE_ENDS).filter(|(_, last)| last.trim().is_empty()) {
        text = rest;
    }
    while let Some((_, rest)) = text.split_once(LINE_ENDS).filter(|(first, _)| first.trim().is_empty()) {
        text = rest;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blank_lines_are_not_part_of_a_password() {
        for text in [" a b ", "\u{feff} a b \r", " a b \n   \n", "\n\t\r\n a b \r\n\r\n "] {
            assert_eq!(password(text), " a b ", "{text:?}");
        }
        assert_eq!(password("a\nb\n"), "a\nb");
    }

    #[test]
    fn the_size_limit_is_inclusive() {
        assert!(read_text(&[b'a'; 1024][..], 1024).is_ok());
        assert_eq!(read_text(io::repeat(b'a'), 1024).unwrap_err().to_string(), "it is larger than 1 KiB");
    }
}
