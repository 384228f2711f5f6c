//! The settings in a node's file: which of them act, and what its operator is to be told of the others.

use std::collections::BTreeMap;

use super::{
    InvalidConfig, Role, Scope, Setting, StaticConfigs, Support, broker, broker_setting, suggestion,
};
use crate::listeners::Override;

const OF_BROKERS: &str = "Takes effect only in a broker's own file.";

/// How a process secures its gRPC: these act in the own file of every role, and in no other.
const OF_EVERY_NODE: [&str; 7] = [
    broker::SEMEL_GRPC_KEEPALIVE_INTERVAL_MS.name(),
    broker::SEMEL_GRPC_KEEPALIVE_TIMEOUT_MS.name(),
    broker::SEMEL_NODE_AUTHENTICATION.name(),
    broker::SEMEL_NODE_PRINCIPALS.name(),
    broker::SEMEL_NODE_SECRET_FILE.name(),
    broker::SEMEL_OPEN_LISTENERS.name(),
    broker::SEMEL_TLS_MODE.name(),
];

/// The result of [`review`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reviewed {
    /// The settings that act, with canonical values.
    pub settings: StaticConfigs,
    /// A sentence for each that does not act as it is written. None shows a value that may be a secret.
    pub warnings: Vec<String>,
}

/// Reviews the settings in the file of a node. What a released version started with is at most a warning.
///
/// Errors: [`InvalidConfig`] for an unknown name, a wrong value or a [critical](Support::Critical) setting; from a coordinator only
/// for a value of its own that cannot be read.
pub fn review(role: Role, file: &StaticConfigs) -> Result<Reviewed, InvalidConfig> {
    let is_strict = matches!(role, Role::Broker | Role::Controller);
    let mut reviewed = Reviewed::default();
    let mut passed_over: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, value) in file {
        if let Some(own) = Override::parse(name).filter(|_| role == Role::Broker) {
            let value =
                broker_setting(own.setting).map_or(Ok(value.trim().to_owned()), |of| of.canonical(value))?;
            reviewed.settings.insert(name.clone(), value);
            continue;
        }
        let setting = match find(name) {
            Ok(setting) => setting,
            Err(InvalidConfig::Critical { .. }) if role != Role::Broker => {
                passed_over.entry(OF_BROKERS).or_default().push(name);
                continue;
            }
            Err(error) if is_strict => return Err(error),
            Err(_) => {
                let name = semel_model::input::escaped(name);
                reviewed.warnings.push(format!(
                    "{name} is ignored: there is no such setting{}",
                    suggestion("broker", &name)
                ));
                continue;
            }
        };
        if is_strict
            && setting.def.name == broker::SUPER_USERS.name()
            && file.contains_key(broker::AUTHORIZER_CLASS_NAME.name())
        {
            check_principals(value)?;
        }
        let is_default = value.trim().eq_ignore_ascii_case(setting.def.default);
        match setting.support {
            Support::Critical if is_strict && !is_default => {
                return Err(InvalidConfig::Critical { name: name.clone(), why: setting.def.doc });
            }
            Support::Unsupported | Support::Critical if is_default => {}
            Support::NoEffect | Support::Unsupported | Support::Critical => {
                passed_over.entry(setting.def.doc).or_default().push(name);
            }
            Support::Acts if OF_EVERY_NODE.contains(&setting.def.name) => {
                reviewed.settings.insert(name.clone(), setting.canonical(value)?);
            }
            Support::Acts if is_of_brokers(setting) && role != Role::Broker => {
                passed_over.entry(OF_BROKERS).or_default().push(name);
            }
            Support::Acts => reviewed.take(role, setting, value)?,
        }
    }
    let passed_over =
        passed_over.into_iter().map(|(why, names)| format!("ignored: {}. {why}", names.join(", ")));
    reviewed.warnings.extend(passed_over);
    if role == Role::Broker {
        reviewed.keep_sessions_alive();
    }
    Ok(reviewed)
}

/// The object store's URL is cluster-wide, but each broker opens the one in its own file, and checks that it contains no secret.
fn is_of_brokers(setting: &Setting) -> bool {
    setting.scope == Scope::Node || setting.def.name == broker::SEMEL_OBJECT_STORE_URL.name()
}

/// A super user that is misspelt would be found out when it is locked out.
fn check_principals(list: &str) -> Result<(), InvalidConfig> {
    let mut each = list.split(';').map(str::trim).filter(|one| !one.is_empty());
    if each.all(|one| one.starts_with(crate::acl::USER) && !one.replace(' ', "").contains(",User:")) {
        return Ok(());
    }
    let expected =
        "must be principals that are separated by semicolons, as in User:admin;User:ops".to_owned();
    Err(InvalidConfig::OutOfBounds { name: broker::SUPER_USERS.name(), value: list.to_owned(), expected })
}

fn find(name: &str) -> Result<&'static Setting, InvalidConfig> {
    if let Some(setting) = broker_setting(name) {
        return Ok(setting);
    }
    if let Some((_, own)) = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.')) {
        // To be told to remove a misspelt ssl.client.auth would be bad advice.
        if broker_setting(own).is_none()
            && !suggestion("broker", own).is_empty()
            && !own.ends_with("sasl.jaas.config")
        {
            return Err(InvalidConfig::UnknownName { what: "broker", name: own.to_owned() });
        }
        let why = "Not supported by Semel for one listener: users are created with `semel user`, and certificates are in semel.tls.dir.";
        return Err(InvalidConfig::Critical { name: name.to_owned(), why });
    }
    Err(InvalidConfig::UnknownName { what: "broker", name: name.to_owned() })
}

impl Reviewed {
    fn take(&mut self, role: Role, setting: &Setting, value: &str) -> Result<(), InvalidConfig> {
        let is_coordinator = matches!(role, Role::GroupCoordinator | Role::TransactionCoordinator);
        let value = match setting.canonical(value) {
            Ok(value) => Some(value),
            // It checks its own bounds, which are wider for some.
            Err(_) if is_coordinator && setting.role == role => Some(setting.normalized(value)?),
            Err(error) if is_coordinator || role == Role::Broker && setting.is_lenient => {
                let safe = setting.safe_value();
                let outcome = if safe.is_some() {
                    "this setting deletes no data until it is corrected"
                } else {
                    "it is ignored"
                };
                self.warnings.push(format!("{}; {outcome}", semel_model::input::escaped(&error.to_string())));
                safe.map(str::to_owned)
            }
            Err(error) => return Err(error),
        };
        self.settings.extend(value.map(|value| (setting.def.name.to_owned(), value)));
        Ok(())
    }

    /// A session that ends between two heartbeats would have the broker fenced over and over.
    fn keep_sessions_alive(&mut self) {
        let (timeout, interval) = (broker::BROKER_SESSION_TIMEOUT_MS, broker::BROKER_HEARTBEAT_INTERVAL_MS);
        let number = |text: &str| text.parse::<i64>().ok();
        // Without an interval of its own a broker keeps to the session.
        let Some(beats) = self.settings.get(interval.name()) else { return };
        if self.settings.get(timeout.name()).is_some_and(|session| number(session) <= number(beats)) {
            self.settings.remove(timeout.name());
            self.warnings.push(format!(
                "{} is ignored: it must be longer than {}",
                timeout.name(),
                interval.name()
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn said(role: Role, lines: &str) -> String {
        let pairs = lines.split_whitespace().filter_map(|line| line.split_once('='));
        let file = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        match review(role, &file) {
            Ok(Reviewed { settings, warnings }) => {
                let settings = settings.iter().map(|(name, value)| format!("{name}={value}"));
                settings.chain(warnings).collect::<Vec<_>>().join("\n")
            }
            Err(error) => format!("refused: {error}"),
        }
    }

    #[test]
    fn a_broker_names_what_does_not_act() {
        let file = "log.retention.hours=30d num.network.threads=3 num.io.threads=8 ssl.key.password=hunter2 log.cleaner.enable=true \
                    max.connections.per.ip.overrides=a:5 log.retention.ms=soon log.roll.ms=0 broker.session.timeout.ms=2s \
                    broker.heartbeat.interval.ms=2s";
        expect![[r#"
            broker.heartbeat.interval.ms=2000
            log.retention.hours=720
            log.retention.ms=-1
            invalid value soon for configuration log.retention.ms: expected a duration, such as 500ms, 30s, 20m, 12h or 7d; this setting deletes no data until it is corrected
            invalid value 0 for configuration log.roll.ms: must be at least 1; it is ignored
            ignored: ssl.key.password. Has no effect in Semel: TLS is set up by PEM files in tls.dir.
            ignored: num.io.threads, num.network.threads. Has no effect in Semel: it sizes its threads, queues and buffers itself.
            ignored: max.connections.per.ip.overrides. Not supported by Semel: max.connections.per.ip is the same for every address.
            broker.session.timeout.ms is ignored: it must be longer than broker.heartbeat.interval.ms"#]].assert_eq(&said(Role::Broker, file));
    }

    #[test]
    fn a_broker_does_not_start_on_what_is_unknown_wrong_or_unsafe() {
        let files = [
            "min.insync.replica=2",
            "num.partitions=0",
            "listener.name.a.connections.max.reauth.ms=-1",
            "log.cleaner.enable=false",
            "listener.name.a.sasl.jaas.config=hunter2",
        ];
        expect![[r#"
            refused: unknown broker config name: min.insync.replica; did you mean min.insync.replicas?
            refused: invalid value 0 for configuration num.partitions: must be at least 1
            refused: invalid value -1 for configuration connections.max.reauth.ms: must be at least 0
            refused: log.cleaner.enable cannot be ignored. Not supported by Semel: compacted topics are always compacted. Remove it to start without it
            refused: listener.name.a.sasl.jaas.config cannot be ignored. Not supported by Semel for one listener: users are created with `semel user`, and certificates are in semel.tls.dir. Remove it to start without it"#]].assert_eq(&files.map(|file| said(Role::Broker, file)).join("\n"));
    }

    #[test]
    fn a_slip_in_a_setting_of_security_is_named() {
        for users in ["admin", "User:a,User:b"] {
            assert!(
                said(
                    Role::Broker,
                    &format!("authorizer.class.name={} super.users={users}", broker::STANDARD_AUTHORIZER)
                )
                .contains("separated by semicolons")
            );
        }
        assert!(check_principals("User:CN=a,O=b; User:c").is_ok());
        assert!(
            said(Role::Broker, "listener.name.a.ssl.client.aut=required")
                .contains("did you mean ssl.client.auth?")
        );
    }

    #[test]
    fn a_coordinator_starts_on_all_but_its_own_unreadable_values() {
        let file = "ofsets.retention.minutes=5 num.partitions=0 node.id=1 sasl.jaas.config=x semel.tls.mode=Prefer log.retention.hours=x \
                    group.max.size=4000000000 offsets.retention.minutes=14d";
        expect![[r#"
            group.max.size=4000000000
            log.retention.hours=-1
            offsets.retention.minutes=20160
            semel.tls.mode=prefer
            invalid value x for configuration log.retention.hours: expected a duration, such as 500ms, 30s, 20m, 12h or 7d; this setting deletes no data until it is corrected
            invalid value 0 for configuration num.partitions: must be at least 1; it is ignored
            ofsets.retention.minutes is ignored: there is no such setting; did you mean offsets.retention.minutes?
            ignored: sasl.jaas.config. Not supported by Semel: users are created with `semel user`.
            ignored: node.id. Takes effect only in a broker's own file."#]].assert_eq(&said(Role::GroupCoordinator, file));
        assert!(said(Role::GroupCoordinator, "group.max.size=many").starts_with("refused"));
    }
}
