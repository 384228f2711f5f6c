//! libpq's password file, whose lines are `host:port:database:user:password`.

use std::{fs, io, os::unix::fs::PermissionsExt as _, path::Path};

/// The password of the first line that matches. `key` has the acceptable values of each of the first four fields.
pub(super) fn find(path: &Path, key: &[Vec<String>; 4]) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    if metadata.permissions().mode() & 0o077 != 0 {
        return Err(io::Error::other("other users have access to it; set its permissions to 0600"));
    }
    search(&fs::read(path)?, key)
        .ok_or_else(|| io::Error::other("no line matches the host, port, database and user"))
}

/// The password of the first matching line in the text of a password file.
pub(super) fn search(text: &[u8], key: &[Vec<String>; 4]) -> Option<Vec<u8>> {
    text.split(|&byte| byte == b'\n').filter(|line| !line.starts_with(b"#")).find_map(|line| {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let mut rest = key
            .iter()
            .try_fold(line, |rest, values| values.iter().find_map(|value| strip_field(rest, value)))?;
        Some(
            std::iter::from_fn(|| if rest.starts_with(b":") { None } else { next_byte(&mut rest) }).collect(),
        )
    })
}

/// Compares before it looks for the separator, because libpq matches an IPv6 address even if its colons are not escaped.
fn strip_field<'a>(mut line: &'a [u8], value: &str) -> Option<&'a [u8]> {
    if let Some(rest) = line.strip_prefix(b"*:") {
        return Some(rest);
    }
    let matches = value.bytes().all(|byte| next_byte(&mut line) == Some(byte));
    line.strip_prefix(b":").filter(|_| matches)
}

fn next_byte(text: &mut &[u8]) -> Option<u8> {
    let ([b'\\', byte, rest @ ..] | [byte, rest @ ..]) = *text else { return None };
    *text = rest;
    Some(*byte)
}
