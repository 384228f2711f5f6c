//! What loading found: the warnings for the log, and the output of `--check-config`.

use std::{collections::BTreeMap, io::Write as _};

use semel_metadata::config::{
    BROKER_SETTINGS, InvalidConfig, Reviewed, Role, Setting, Support, broker::SEMEL_NODE_SECRET_FILE, review,
};
use semel_model::input::escaped;

use super::sources::Origin;

const HIDDEN: &str = "[hidden]";

/// Where each value of a configuration came from, and what is doubtful in it.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub(super) values: Vec<(&'static str, String, Origin)>,
    /// Of the settings, by name.
    pub(super) origins: BTreeMap<String, Origin>,
    pub(super) warnings: Vec<String>,
}

impl Report {
    /// What is doubtful, and does not keep the node from starting.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Adds warnings.
    pub fn warn(&mut self, warnings: impl IntoIterator<Item = String>) {
        self.warnings.extend(warnings);
    }

    /// To be called once the log is set up.
    pub fn log_warnings(&self) {
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
    }

    /// Whether nobody has given one of the role's keys, or anything that it follows from.
    pub(crate) fn is_default(&self, key: &str) -> bool {
        self.values.iter().any(|(name, _, origin)| *name == key && *origin == Origin::Default)
    }

    pub(crate) fn change_default(&mut self, key: &str, default: String) {
        if let Some((_, value, _)) = self.values.iter_mut().find(|(name, ..)| *name == key) {
            *value = default;
        }
    }

    /// Notes that a setting has the value of one of the role's keys.
    pub fn attribute(&mut self, setting: &str, key: &str) {
        if let Some((_, _, origin)) = self.values.iter().find(|(name, ..)| *name == key) {
            self.origins
                .insert(setting.to_owned(), Origin::Setting(key.to_owned(), Box::new(origin.clone())));
        }
    }

    /// The role's keys and then `settings`, a line each.
    #[must_use]
    pub fn describe(&self, settings: &BTreeMap<String, String>) -> String {
        let keys: String =
            self.values.iter().map(|(name, value, origin)| line(name, value, origin)).collect();
        format!("{keys}\n[settings]\n{}", describe_settings(settings, &self.origins))
    }

    /// To standard output, the role's keys and the settings that would be in force; the warnings to standard error.
    ///
    /// Errors: the settings would keep a node of this role from starting.
    pub fn print(&self, role: Role, settings: &BTreeMap<String, String>) -> Result<(), InvalidConfig> {
        let Reviewed { settings, warnings } = review(role, settings)?;
        let is_default = |one: &&&Setting| {
            one.role == role && one.support == Support::Acts && !settings.contains_key(one.def.name)
        };
        // The node's id and addresses are among its own keys.
        let defaults = BROKER_SETTINGS.iter().filter(is_default).map(|one| one.def);
        let defaults = defaults.filter(|def| !def.default.is_empty() && !def.name.ends_with(".id"));
        let defaults: String = defaults.map(|def| line(def.name, def.default, &Origin::Default)).collect();
        let text = format!(
            "{}\n# Defaults, unless set in another node's file or by `semel config set`:\n{defaults}",
            self.describe(&settings)
        );
        // A reader that has gone changes nothing about the verdict.
        drop(std::io::stdout().write_all(text.as_bytes()));
        for warning in self.warnings.iter().chain(&warnings) {
            drop(writeln!(std::io::stderr(), "warning: {}", escaped(warning)));
        }
        Ok(())
    }
}

fn describe_settings(settings: &BTreeMap<String, String>, origins: &BTreeMap<String, Origin>) -> String {
    let origin = |name| origins.get(name).unwrap_or(&Origin::Default);
    settings.iter().map(|(name, value)| line(name, value, origin(name))).collect()
}

fn line(name: &str, value: &str, origin: &Origin) -> String {
    let assignment = format!("{name} = {}", without_secrets(name, value));
    format!("{:<64}  # {}\n", escaped(&assignment), escaped(&origin.to_string()))
}

/// By the name's words and not by a list, since plug-ins of Kafka bring passwords of their own.
fn without_secrets(name: &str, value: &str) -> String {
    const SECRET: [&str; 8] =
        ["passw", "secret", "jaas", "credential", "token", ".key", "user.info", "passphrase"];
    let is_secret = SECRET.iter().any(|word| name.contains(word)) && name != SEMEL_NODE_SECRET_FILE.name();
    // A collector's address may lack the scheme by which a user name is found, and may have a token in its path or query.
    let (scheme, rest) = value.split_once("://").unwrap_or(("", value));
    let hides_token = name == "telemetry.otlp-endpoint"
        && (rest.trim_end_matches('/').contains(['/', '?', '#']) || scheme.is_empty() && rest.contains('@'));
    if is_secret || hides_token || value.to_lowercase().contains("password") {
        return HIDDEN.to_owned();
    }
    let is_url = value.contains("://") || name.split(['.', '-']).any(|word| matches!(word, "url" | "uri"));
    if is_url { redacted_url(value) } else { value.to_owned() }
}

/// A URL as it may be shown: without user, password, query and fragment. It need not be valid, nor have a scheme.
#[must_use]
pub fn redacted_url(url: &str) -> String {
    let (base, rest) = url.split_at(url.find(['?', '#']).unwrap_or(url.len()));
    // Either the query has an `@` or the password has a `?`, so both sides may be secret.
    if rest.contains('@') || base.contains('@') && !base.contains("://") {
        return HIDDEN.to_owned();
    }
    let rest = rest.chars().next().map(|separator| format!("{separator}{HIDDEN}"));
    without_userinfo(base) + &rest.unwrap_or_default()
}

/// A URL without the user and password in front of its host; any other text as it is.
#[must_use]
pub fn without_userinfo(value: &str) -> String {
    match value.split_once("://").and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?.1))) {
        Some((scheme, host)) => format!("{scheme}://{HIDDEN}@{host}"),
        None => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_url_shows_its_user_query_or_fragment() {
        for (name, value, expected) in [
            ("a.url", "https://h/keys", "https://h/keys"),
            ("a.url", "https://u:S@h/keys?k=S#S", "https://[hidden]@h/keys?[hidden]"),
            ("a.url", "https://h/keys?mail=a@b&k=S", HIDDEN),
            ("a.url", "https://u:S?S@h/keys", HIDDEN),
            ("a.url", "h/keys?k=S", "h/keys?[hidden]"),
            ("a.url", "u:S@h", HIDDEN),
            ("issuer", "https://h#S", "https://h#[hidden]"),
            ("telemetry.otlp-endpoint", "h:4317#S", HIDDEN),
            ("rules", "RULE:^CN=(.*?)@x/$1/", "RULE:^CN=(.*?)@x/$1/"),
        ] {
            assert_eq!(without_secrets(name, value), expected);
        }
    }
}
