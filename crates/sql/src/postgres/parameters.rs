//! libpq's parameters and their precedence: the connection string, then the service file, then the environment.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    str::FromStr,
};

use self::Support::{Full, Only};
use super::{invalid, service_file, syntax::ParsedString};

/// Looks up an environment variable.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

enum Support {
    Full,
    /// Other values are errors.
    Only(&'static [&'static str]),
}

/// Each keyword, with its environment variable if it has one.
const KEYWORDS: &[(&str, &str, Support)] = &[
    ("host", "PGHOST", Full),
    ("hostaddr", "PGHOSTADDR", Full),
    ("port", "PGPORT", Full),
    ("dbname", "PGDATABASE", Full),
    ("user", "PGUSER", Full),
    ("password", "PGPASSWORD", Full),
    ("passfile", "PGPASSFILE", Full),
    ("service", "PGSERVICE", Full),
    ("options", "PGOPTIONS", Full),
    ("application_name", "PGAPPNAME", Full),
    ("fallback_application_name", "", Full),
    ("target_session_attrs", "PGTARGETSESSIONATTRS", Full),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS", Full),
    ("connect_timeout", "PGCONNECT_TIMEOUT", Full),
    ("keepalives", "", Full),
    ("keepalives_idle", "", Full),
    ("keepalives_interval", "", Full),
    ("keepalives_count", "", Full),
    ("tcp_user_timeout", "", if cfg!(target_os = "linux") { Full } else { Only(&["0"]) }),
    ("require_auth", "PGREQUIREAUTH", Full),
    ("channel_binding", "PGCHANNELBINDING", Full),
    ("sslmode", "PGSSLMODE", Full),
    ("sslrootcert", "PGSSLROOTCERT", Full),
    ("sslcert", "PGSSLCERT", Full),
    ("sslkey", "PGSSLKEY", Full),
    ("sslsni", "PGSSLSNI", Full),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", Full),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", Full),
    ("sslcertmode", "PGSSLCERTMODE", Only(&["allow", "disable"])),
    ("sslcrl", "PGSSLCRL", Only(&[])),
    ("sslcrldir", "PGSSLCRLDIR", Only(&[])),
    ("sslpassword", "", Only(&[])),
    ("requirepeer", "PGREQUIREPEER", Only(&[])),
    ("gssencmode", "PGGSSENCMODE", Only(&["disable", "prefer"])),
    ("client_encoding", "PGCLIENTENCODING", Only(&["UTF8", "UTF-8", "UNICODE", "auto"])),
    ("replication", "", Only(&["0", "false", "off", "no"])),
    ("sslnegotiation", "PGSSLNEGOTIATION", Only(&["postgres"])),
    ("sslcompression", "PGSSLCOMPRESSION", Only(&["0"])),
    ("sslkeylogfile", "", Only(&[])),
    ("min_protocol_version", "PGMINPROTOCOLVERSION", Only(&["3.0"])),
    ("max_protocol_version", "PGMAXPROTOCOLVERSION", Only(&["3.0", "3.2", "latest"])),
    ("krbsrvname", "PGKRBSRVNAME", Only(&["postgres"])),
    ("gsslib", "PGGSSLIB", Only(&[])),
    ("gssdelegation", "PGGSSDELEGATION", Only(&["0"])),
    ("scram_client_key", "", Only(&[])),
    ("scram_server_key", "", Only(&[])),
    ("oauth_issuer", "", Only(&[])),
    ("oauth_client_id", "", Only(&[])),
    ("oauth_client_secret", "", Only(&[])),
    ("oauth_scope", "", Only(&[])),
    // From JDBC. `ssl=true` is translated to `sslmode`.
    ("ssl", "", Only(&[])),
    // From sqlx.
    ("statement-cache-capacity", "", Full),
];

pub(super) fn is_keyword(name: &str) -> bool {
    KEYWORDS.iter().any(|(keyword, ..)| *keyword == name)
}

/// Translates sqlx's `options[NAME]=VALUE`.
fn bracketed_option(name: &str, value: &str) -> Option<String> {
    Some(format!("-c {}={value}", name.strip_prefix("options[")?.strip_suffix(']')?))
}

/// The parameters from all sources. It has no `Debug`, because it holds the password.
pub(super) struct Parameters {
    values: BTreeMap<String, String>,
    /// The environment variables that supplied values, by keyword.
    variables: BTreeMap<&'static str, &'static str>,
    home: Option<PathBuf>,
}

impl Parameters {
    pub(super) fn keywords(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str).filter(|keyword| self.get(keyword).is_some())
    }

    /// Reads the service file, if there is one.
    pub(super) fn resolve(parsed: &ParsedString, environment: Environment<'_>) -> sqlx::Result<Self> {
        let positional = parsed.positional.iter().filter(|(_, value)| !value.is_empty());
        let mut this = Self {
            values: positional.map(|(name, value)| ((*name).to_owned(), value.clone())).collect(),
            variables: BTreeMap::new(),
            home: environment("HOME").map(PathBuf::from),
        };
        let more_options = this.add_named(&parsed.named)?;
        if parsed.is_web_url {
            this.merge_options(&parsed.named, environment);
        }
        this.check_separators()?;
        this.add_service(environment)?;
        this.add_environment(environment);
        if !parsed.is_web_url {
            this.values.entry("options".into()).or_default().push_str(&more_options);
        }
        this.check_support()?;
        Ok(this)
    }

    /// An empty value overrides the later sources, and selects the default.
    pub(super) fn get(&self, keyword: &str) -> Option<&str> {
        self.values.get(keyword).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(super) fn list(&self, keyword: &str) -> Vec<&str> {
        self.get(keyword).map(|list| list.split(',').collect()).unwrap_or_default()
    }

    pub(super) fn number<T: FromStr>(&self, keyword: &str) -> sqlx::Result<Option<T>> {
        self.get(keyword)
            .map(|value| value.trim().parse().map_err(|_| self.must_be(keyword, "a whole number")))
            .transpose()
    }

    pub(super) fn choice<T: Copy>(&self, keyword: &str, choices: &[(&str, T)]) -> sqlx::Result<Option<T>> {
        let Some(value) = self.get(keyword) else { return Ok(None) };
        let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(value));
        chosen.map(|(_, choice)| Some(*choice)).ok_or_else(|| {
            let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
            self.must_be(keyword, &format!("one of {}", names.join(", ")))
        })
    }

    /// Joins `PGOPTIONS` and all options in the URI. The server uses the last value of each setting.
    fn merge_options(&mut self, named: &[(String, String)], environment: Environment<'_>) {
        let given = named.iter().filter_map(|(name, value)| {
            if name == "options" { Some(value.clone()) } else { bracketed_option(name, value) }
        });
        let given: Vec<_> = given.collect();
        if !given.is_empty() {
            let all: Vec<_> =
                environment("PGOPTIONS").into_iter().chain(given).filter(|part| !part.is_empty()).collect();
            self.values.insert("options".into(), all.join(" "));
        }
    }

    /// The error leaves out the value, which in a malformed string may be part of a password.
    pub(super) fn must_be(&self, keyword: &str, expected: &str) -> sqlx::Error {
        invalid(format!("{} must be {expected}", self.variables.get(keyword).unwrap_or(&keyword)))
    }

    pub(super) fn in_home(&self, path: impl AsRef<Path>) -> Option<PathBuf> {
        self.home.as_ref().map(|home| home.join(path))
    }

    /// Returns what sqlx's `options[NAME]=VALUE` parameters add to `options`.
    fn add_named(&mut self, named: &[(String, String)]) -> sqlx::Result<String> {
        let (mut options, mut follows_password) = (String::new(), false);
        for (position, (name, value)) in (1..).zip(named) {
            let verifies =
                self.get("sslmode").is_some_and(|mode| mode.to_ascii_lowercase().starts_with("verify"));
            let (name, value) = match (name.as_str(), value.as_str()) {
                // libpq lets these weaken an earlier `sslmode`.
                ("requiressl", "0" | "") => continue,
                ("ssl", "true") | ("requiressl", "1") if verifies => continue,
                ("ssl", "true") | ("requiressl", "1") => ("sslmode", "require"),
                ("requiressl", _) => return Err(self.must_be(name, "0 or 1")),
                ("sslmode" | "ssl-mode", "") => return Err(invalid("sslmode must not be empty")),
                ("ssl-mode", value) => ("sslmode", value),
                ("ssl-root-cert" | "ssl-ca", value) => ("sslrootcert", value),
                ("ssl-cert", value) => ("sslcert", value),
                ("ssl-key", value) => ("sslkey", value),
                pair => pair,
            };
            let lower = name.to_ascii_lowercase();
            if is_keyword(name) {
                self.values.insert(name.into(), value.into());
            } else if let Some(option) = bracketed_option(name, value) {
                options.extend([" ", &option]);
            } else {
                // The name may be the rest of a password with an unescaped separator.
                let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
                let problem = if is_word && !follows_password && !value.contains('@') {
                    format!("there is no parameter {name:.40}")
                } else {
                    format!("parameter {position} has an unknown name")
                };
                return Err(invalid(problem));
            }
            follows_password |= lower.contains("password") || lower.contains("secret");
        }
        Ok(options)
    }

    /// With a wrong separator, as in `user=app;password=x`, the password becomes part of a value that errors repeat.
    fn check_separators(&self) -> sqlx::Result<()> {
        let is_free_text = |name: &str| {
            ["password", "options", "application_name", "oauth"].iter().any(|word| name.contains(word))
        };
        for (name, value) in self.values.iter().filter(|(name, _)| !is_free_text(name)) {
            if value.to_ascii_lowercase().contains("password=") || value.contains("://") {
                return Err(invalid(format!(
                    "{name} contains another parameter or a URI; check the separators"
                )));
            }
        }
        Ok(())
    }

    fn add_service(&mut self, environment: Environment<'_>) -> sqlx::Result<()> {
        let service = self.values.get("service").cloned().or_else(|| environment("PGSERVICE"));
        let Some(service) = service.filter(|service| !service.is_empty()) else { return Ok(()) };
        let found = service_file::find(&service, self.in_home(".pg_service.conf"), environment)?;
        let pairs =
            found.ok_or_else(|| invalid(format!("no service file defines the service {service:?}")))?;
        for (name, value) in pairs {
            self.values.entry(name).or_insert(value);
        }
        Ok(())
    }

    fn add_environment(&mut self, environment: Environment<'_>) {
        for &(keyword, variable, _) in KEYWORDS {
            if !variable.is_empty()
                && !self.values.contains_key(keyword)
                && let Some(value) = environment(variable)
            {
                self.values.insert(keyword.into(), value);
                self.variables.insert(keyword, variable);
            }
        }
        if self.get("sslmode").is_none()
            && environment("PGREQUIRESSL").is_some_and(|value| value.starts_with('1'))
        {
            self.values.insert("sslmode".into(), "require".into());
        }
    }

    fn check_support(&self) -> sqlx::Result<()> {
        for (keyword, _, support) in KEYWORDS {
            let Some(value) = self.get(keyword) else { continue };
            // It would end the value in the startup message, and begin another parameter.
            if value.contains('\0') {
                return Err(invalid(format!("{keyword} must not contain a zero byte")));
            }
            let Only(supported) = support else { continue };
            if !supported.iter().any(|supported| supported.eq_ignore_ascii_case(value)) {
                let source = self.variables.get(keyword).unwrap_or(keyword);
                let problem = match supported {
                    [] => format!("{source} is not supported"),
                    _ => format!("{source} is supported only as {}", supported.join(" or ")),
                };
                return Err(invalid(problem));
            }
        }
        Ok(())
    }
}
