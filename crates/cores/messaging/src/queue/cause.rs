//! The line of a handler's error by which dead-letter records are counted.

const TRACEBACK: &str = "Traceback (most recent call last):";

/// The first line of an error. For a Python traceback, it is the line that names the last exception.
#[must_use]
pub fn cause_of(error: &str) -> &str {
    let first = error.lines().next().unwrap_or_default();
    if !first.ends_with(TRACEBACK) {
        return first;
    }
    // An exception group has a margin, and the exceptions in it are indented further.
    let lines = error.lines().map(|line| line.strip_prefix("  | ").unwrap_or(line));
    let (mut cause, mut is_in_frames) = (first, true);
    for line in lines.filter(|line| line.starts_with(|first: char| !first.is_whitespace())) {
        if is_in_frames && line != TRACEBACK {
            cause = line;
        }
        is_in_frames = line == TRACEBACK;
    }
    cause
}
