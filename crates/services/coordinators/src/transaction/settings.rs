//! The core's configuration from Kafka's settings.

use semel_metadata::config::{Effective, broker};
use semel_txn::Config;

/// Errors: a sentence with the setting's name.
pub(crate) fn config_of(settings: &Effective) -> Result<Config, String> {
    let config = Config {
        timeout_max: settings.millis(broker::TRANSACTION_MAX_TIMEOUT_MS),
        expiration: settings.millis(broker::TRANSACTIONAL_ID_EXPIRATION_MS),
        expiration_interval: settings
            .millis(broker::TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS),
        guard: settings.value(broker::SEMEL_TRANSACTION_GUARD),
        ..Config::default()
    };
    let spans = [
        (broker::TRANSACTION_MAX_TIMEOUT_MS.name(), config.timeout_max),
        (broker::TRANSACTIONAL_ID_EXPIRATION_MS.name(), config.expiration),
        (
            broker::TRANSACTION_REMOVE_EXPIRED_TRANSACTION_CLEANUP_INTERVAL_MS.name(),
            config.expiration_interval,
        ),
    ];
    match spans.into_iter().find(|(_, span)| span.0 < 1) {
        Some((name, _)) => Err(format!("{name} must be 1 or more")),
        None => Ok(config),
    }
}

#[cfg(test)]
mod tests {
    use semel_metadata::{
        ClusterImage, CoordinatorKind,
        config::{Derived, FileOwner, StaticConfigs, review},
    };
    use semel_model::Millis;

    use super::*;

    fn of(file: &StaticConfigs) -> Result<Config, String> {
        let node = FileOwner::Coordinator(CoordinatorKind::Transaction);
        let reviewed = review(node.role(), file).map_err(|error| error.to_string())?;
        Derived::new(node, reviewed.settings, config_of).of(&ClusterImage::new())
    }

    fn read(name: &str, value: &str) -> Result<Config, String> {
        of(&StaticConfigs::from([(name.to_owned(), value.to_owned())]))
    }

    #[test]
    fn kafkas_names_are_read_and_bad_values_named() {
        assert_eq!(read("log.retention.hours", "7"), Ok(Config::default()));
        assert_eq!(read("transactional.id.expiration.ms", "5000").unwrap().expiration, Millis(5000));
        assert_eq!(read("transactional.id.expiration.ms", "30d").unwrap().expiration, Millis(2_592_000_000));
        assert!(!read("semel.transaction.guard", "FALSE").unwrap().guard);
        for (name, value) in [("transaction.max.timeout.ms", "0"), ("semel.transaction.guard", "yes")] {
            assert!(read(name, value).unwrap_err().contains(name));
        }
    }
}
