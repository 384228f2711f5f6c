//! The filters of logs and spans, in the syntax of `RUST_LOG`.

use tracing_subscriber::EnvFilter;

use super::{
    TelemetryConfig, TelemetryError,
    directives::{directives, with_a_level},
};

/// The log's filter, and a warning if its level is misspelt.
pub(super) fn log_filter(config: &TelemetryConfig) -> Result<(EnvFilter, Option<String>), TelemetryError> {
    // An empty RUST_LOG is how scripts unset it.
    let chosen = std::env::var("RUST_LOG").ok().filter(|text| !text.is_empty());
    let text = chosen.as_deref().unwrap_or(&config.log_filter);
    let (meant, warning) = with_a_level(text);
    Ok((filter(&meant)?, warning))
}

pub(super) fn filter(text: &str) -> Result<EnvFilter, TelemetryError> {
    EnvFilter::builder()
        .parse(directives(text).join(","))
        .map_err(|cause| TelemetryError::Filter { filter: text.to_owned(), cause })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_spelling_of_a_level_turns_the_log_off() {
        for (text, expected, warns) in [
            ("warning", "warn", false),
            ("WARNING", "warn", false),
            ("INFO, semel_broker = Warning", "semel_broker=warn,info", false),
            ("fatal", "error", false),
            ("", "info", false),
            ("off", "off", false),
            ("semel_broker", "semel_broker=trace", false),
            ("h2=debug", "h2=debug", false),
            ("verbose", "verbose=trace,info", true),
        ] {
            let (meant, warning) = with_a_level(text);
            assert_eq!(
                (filter(&meant).unwrap().to_string().as_str(), warning.is_some()),
                (expected, warns),
                "{text}"
            );
        }
    }
}
