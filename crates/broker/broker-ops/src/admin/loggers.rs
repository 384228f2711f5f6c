//! The levels of this broker's log (KIP-412). They are not stored: a restart goes back to the configured filter.

use std::collections::{BTreeMap, BTreeSet};

use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_metadata::acl::{CLUSTER, Operation as Right};
use semel_proto::v1::alter_configs_request::{Change, change::Operation};
use semel_runtime::telemetry::{LoggerError, Loggers};

use super::Admin;
use crate::context::RequestContext;

impl Admin {
    /// Each logger with its level. `broker` must be this broker's id.
    ///
    /// Errors: CLUSTER_AUTHORIZATION_FAILED, INVALID_REQUEST.
    pub fn log_levels(
        &self,
        context: &RequestContext,
        broker: &str,
    ) -> Result<BTreeMap<&'static str, &'static str>, Failure> {
        self.access.require_on_cluster(context, Right::DescribeConfigs)?;
        Ok(self.loggers(broker)?.levels())
    }

    /// Changes the levels of loggers, all or none.
    ///
    /// Errors: as [`log_levels`](Self::log_levels); INVALID_CONFIG for an unknown logger or level.
    pub fn alter_log_levels(
        &self,
        context: &RequestContext,
        broker: &str,
        changes: &[Change],
        validate_only: bool,
    ) -> Result<(), Failure> {
        self.access.of(context).require_always(Right::AlterConfigs, CLUSTER)?;
        let loggers = self.loggers(broker)?;
        let mut named = BTreeSet::new();
        let levels = changes.iter().map(|change| match change.operation() {
            _ if !named.insert(&change.name) => Err(invalid("a logger is given twice")),
            Operation::Set => Ok((&*change.name, Some(&*change.value))),
            Operation::Delete => Ok((&*change.name, None)),
            Operation::Append | Operation::Subtract | Operation::Unspecified => {
                Err(invalid("a logger's level is not a list: set it or delete it"))
            }
        });
        let levels = levels.collect::<Result<Vec<_>, _>>()?;
        loggers.change(&levels, validate_only).map_err(|error| {
            let code = match error {
                LoggerError::RootRemoved => ErrorCode::InvalidRequest,
                LoggerError::UnknownLogger(_) | LoggerError::UnknownLevel(_) | LoggerError::Audit => {
                    ErrorCode::InvalidConfig
                }
            };
            Failure::new(code, error.to_string())
        })?;
        for (logger, level) in levels.iter().filter(|_| !validate_only) {
            context
                .audit("alter_log_level", format_args!("{logger:?}: {}", level.map_or("unset", str::trim)));
        }
        Ok(())
    }

    fn loggers(&self, broker: &str) -> Result<&'static Loggers, Failure> {
        let own = self.membership.id;
        if broker.parse() != Ok(own.get()) {
            return Err(invalid(format!(
                "loggers are configured per broker: specify broker {own}, or send the request to the broker that you specify"
            )));
        }
        semel_runtime::telemetry::loggers()
            .ok_or_else(|| invalid("the program that embeds this broker manages its own logging"))
    }
}

fn invalid(why: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidRequest, why)
}
