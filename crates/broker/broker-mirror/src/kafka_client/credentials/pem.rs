//! PEM text that may have lost its line breaks.

/// Its sections as a strict parser accepts them; `None` if one is truncated.
pub(super) fn sections(text: &str) -> Option<String> {
    let sections = text.split("-----BEGIN ").skip(1).map(|section| {
        let (label, rest) = section.split_once("-----")?;
        let body: String = rest.split_once("-----END ")?.0.split_whitespace().collect();
        Some(format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n"))
    });
    sections.collect()
}
