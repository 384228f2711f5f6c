//! Corrects the directives of a filter before `tracing-subscriber` parses them.

use tracing::level_filters::LevelFilter;

/// To `RUST_LOG`'s syntax a word that is no level is a module, so a misspelt level would turn the log off.
pub(super) fn with_a_level(text: &str) -> (String, Option<String>) {
    let directives = directives(text);
    let is_level = |word: &String| word.parse::<LevelFilter>().is_ok();
    let is_stray = |word: &&String| !word.contains(['=', ':', '[']) && !word.starts_with("semel");
    match directives.iter().find(is_stray).filter(|_| !directives.iter().any(is_level)) {
        Some(word) => (
            format!("info,{text}"),
            Some(format!(
                "log filter: {word:?} is not one of error, warn, info, debug, trace and off, so the level is info"
            )),
        ),
        None if directives.is_empty() => ("info".to_owned(), None),
        None => (text.to_owned(), None),
    }
}

/// Trimmed, and with the levels of Log4j, Python and syslog under their names here.
pub(super) fn directives(text: &str) -> Vec<String> {
    let directive = |text: &str| {
        let (target, level) = text.split_at(text.rfind('=').map_or(0, |at| at + 1));
        let level = match level.trim().to_lowercase().as_str() {
            "warning" => "warn",
            "fatal" | "critical" | "severe" | "err" => "error",
            "information" | "notice" => "info",
            "all" => "trace",
            "none" => "off",
            _ => level.trim(),
        };
        format!("{}{level}", target.replace(" =", "="))
    };
    text.split(',').map(str::trim).filter(|text| !text.is_empty()).map(directive).collect()
}
