//! The `sasl.*` settings.

use std::collections::BTreeMap;

use semel_sasl::{Bearer, Mechanism, Plain};

use super::{jaas, settings::Settings};

pub(super) const TOKEN_FILE_ADVICE: &str = "OAUTHBEARER needs a token file that another program renews: set sasl.oauthbearer.token.endpoint.url to file:PATH";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// A SASL mechanism with its secret.
pub(crate) enum Login {
    Plain {
        user: String,
        password: String,
    },
    Scram {
        mechanism: Mechanism,
        user: String,
        password: String,
    },
    /// Each of the `extensions` (KIP-342) is `name=value` and the byte 1.
    Bearer {
        token: String,
        extensions: String,
    },
}

impl Login {
    pub(crate) const fn mechanism(&self) -> &'static str {
        match self {
            Self::Plain { .. } => Plain::NAME,
            Self::Scram { mechanism, .. } => mechanism.name(),
            Self::Bearer { .. } => Bearer::NAME,
        }
    }

    pub(super) fn from_settings(settings: &Settings) -> Result<Self, String> {
        let options = settings.get("sasl.jaas.config").map_or(Some(BTreeMap::new()), jaas::options);
        let options =
            options.ok_or(r#"sasl.jaas.config must have the form MODULE required name="value" ...;"#)?;
        let name = settings.get("sasl.mechanism").unwrap_or_default().to_ascii_uppercase();
        match (name.as_str(), Mechanism::named(&name)) {
            (_, Some(mechanism)) => user_and_password(settings, options)
                .map(|(user, password)| Self::Scram { mechanism, user, password }),
            (Plain::NAME, _) => {
                user_and_password(settings, options).map(|(user, password)| Self::Plain { user, password })
            }
            (Bearer::NAME, _) => {
                Ok(Self::Bearer { token: token(settings)?, extensions: extensions(settings, &options)? })
            }
            _ => Err("set sasl.mechanism to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER".to_owned()),
        }
    }
}

fn user_and_password(
    settings: &Settings,
    mut options: BTreeMap<String, String>,
) -> Result<(String, String), String> {
    refuse(settings, &["sasl.oauthbearer.", "sasl.login."])?;
    let mut take = |option: &str, name: &str| match (options.remove(option), settings.get(name)) {
        (Some(one), Some(other)) if one != other => {
            Err(format!("{name} differs from the {option} in sasl.jaas.config"))
        }
        (one, other) => one
            .or(other.map(str::to_owned))
            .filter(|value| !value.is_empty() && !value.contains('\0'))
            .ok_or_else(|| format!("set {name}, or the {option} in sasl.jaas.config")),
    };
    let pair = (take("username", "sasl.username")?, take("password", "sasl.password")?);
    if !options.is_empty() {
        return Err(
            "sasl.jaas.config supports only the options username and password with this mechanism".to_owned()
        );
    }
    Ok(pair)
}

fn token(settings: &Settings) -> Result<String, String> {
    refuse(settings, &["sasl.username", "sasl.password"])?;
    // Kafka's own handler is the one that reads a token file.
    let is_kafkas = |class: &str| {
        class.starts_with("org.apache.kafka.") && class.ends_with(".OAuthBearerLoginCallbackHandler")
    };
    if !settings.get("sasl.login.callback.handler.class").is_none_or(is_kafkas) {
        return Err(format!(
            "the class in sasl.login.callback.handler.class is not supported; {TOKEN_FILE_ADVICE}"
        ));
    }
    let path = settings.get(TOKEN_URL).and_then(|url| url.strip_prefix("file:")).ok_or(TOKEN_FILE_ADVICE)?;
    let text =
        semel_model::input::decode(&settings.file(TOKEN_URL, path.strip_prefix("//").unwrap_or(path))?)
            .unwrap_or_default();
    let token = text.trim();
    if token.is_empty() || !token.bytes().all(|c| c.is_ascii_alphanumeric() || b"-._~+/=".contains(&c)) {
        return Err(format!("the file in {TOKEN_URL} must contain one token and nothing else"));
    }
    Ok(token.to_owned())
}

fn extensions(settings: &Settings, options: &BTreeMap<String, String>) -> Result<String, String> {
    let of_java = options.iter().map(|(name, value)| {
        let name = name
            .strip_prefix("extension_")
            .ok_or("sasl.jaas.config supports only extension_NAME options with OAUTHBEARER")?;
        Ok((name, value.as_str()))
    });
    let of_librdkafka = semel_model::input::list(
        settings.get("sasl.oauthbearer.extensions").unwrap_or_default(),
    )
    .map(|pair| pair.split_once('=').ok_or("sasl.oauthbearer.extensions must be a list of NAME=VALUE"));
    let encoded = of_java.chain(of_librdkafka).map(|pair| {
        let (name, value) = pair?;
        if matches!(name, "" | "auth")
            || !name.bytes().all(|c| c.is_ascii_alphabetic())
            || value.contains(char::is_control)
        {
            return Err(
                "a SASL extension needs a name of letters, other than auth, and a printable value".to_owned()
            );
        }
        Ok(format!("{name}={value}\x01"))
    });
    encoded.collect()
}

fn refuse(settings: &Settings, prefixes: &[&str]) -> Result<(), String> {
    let unused = prefixes.iter().find_map(|prefix| settings.first_with_prefix(prefix));
    unused.map_or(Ok(()), |name| Err(format!("{name} is not supported with this sasl.mechanism")))
}
