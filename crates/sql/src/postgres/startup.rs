//! The parameters of the startup message: the user, the database and the session's settings.

use std::collections::BTreeMap;

use sqlx::postgres::{PgConnectOptions, PgSslMode};

use super::{
    hosts::Host,
    invalid,
    parameters::{Environment, Parameters},
};

/// The session settings that libpq takes from the environment.
const SETTINGS: [(&str, &str); 3] = [("TimeZone", "PGTZ"), ("DateStyle", "PGDATESTYLE"), ("geqo", "PGGEQO")];

/// The parameters that sqlx can express. The password is not among them, because their `Debug` output would show it.
pub(super) fn sqlx_options(parameters: &Parameters, host: &Host) -> sqlx::Result<PgConnectOptions> {
    let user = parameters.get("user").map_or_else(whoami::username, |user| Ok(user.to_owned()));
    let user = user.map_err(|error| {
        invalid(format!("user is not set, and the operating system user has no name: {error}"))
    })?;
    let mut options = PgConnectOptions::new_without_pgpass()
        .host(&host.name)
        .port(host.port)
        .username(&user)
        .password("")
        .database(parameters.get("dbname").unwrap_or(&user))
        .ssl_mode(PgSslMode::Disable)
        // PgBouncer rejects it.
        .extra_float_digits(None);
    let name = parameters.get("application_name").or(parameters.get("fallback_application_name"));
    if name.is_some() || options.get_application_name().is_some() {
        options = options.application_name(name.unwrap_or_default());
    }
    if let Some(capacity) = parameters.number("statement-cache-capacity")? {
        options = options.statement_cache_capacity(capacity);
    }
    Ok(options)
}

/// The parameters that sqlx cannot express.
pub(super) struct StartupOverrides {
    options: String,
    /// `PGOPTIONS`, which sqlx sends even if the connection string overrides it.
    inherited_options: String,
    pub(super) settings: Vec<(String, String)>,
}

impl StartupOverrides {
    pub(super) fn read(parameters: &Parameters, environment: Environment<'_>) -> Self {
        let options = parameters.get("options").unwrap_or_default().to_owned();
        let settings = SETTINGS.into_iter().filter_map(|(name, variable)| {
            let value = environment(variable)
                .filter(|value| !value.is_empty() && !value.eq_ignore_ascii_case("default"));
            // The server would prefer sqlx's own value to the one in `options`. An empty value removes it.
            let is_in_options =
                options.split_whitespace().filter_map(|word| word.split_once('=')).any(|(key, _)| {
                    key.strip_prefix("--")
                        .or(key.strip_prefix("-c"))
                        .unwrap_or(key)
                        .eq_ignore_ascii_case(name)
                });
            Some((name.to_owned(), value.or(is_in_options.then(String::new))?))
        });
        Self {
            settings: settings.collect(),
            options,
            inherited_options: environment("PGOPTIONS").unwrap_or_default(),
        }
    }

    pub(super) fn apply(&self, parameters: &mut BTreeMap<String, String>) {
        let options = parameters.entry("options".into()).or_default();
        *options = match options.strip_prefix(&self.inherited_options).unwrap_or(options) {
            "" => self.options.clone(),
            added => format!("{} {added}", self.options),
        };
        parameters.extend(self.settings.iter().cloned());
    }
}
