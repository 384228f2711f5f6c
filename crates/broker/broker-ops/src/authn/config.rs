//! A listener's settings for logins.

use std::time::Duration;

use semel_metadata::config::{
    Effective, Key,
    broker::{
        CONNECTION_FAILED_AUTHENTICATION_DELAY_MS, CONNECTIONS_MAX_REAUTH_MS, SASL_ENABLED_MECHANISMS,
        SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS, SASL_OAUTHBEARER_EXPECTED_AUDIENCE,
        SASL_OAUTHBEARER_EXPECTED_ISSUER, SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS,
        SASL_OAUTHBEARER_JWKS_ENDPOINT_URL, SASL_OAUTHBEARER_SUB_CLAIM_NAME,
        SEMEL_OAUTHBEARER_ADDITIONAL_ISSUERS, SEMEL_OAUTHBEARER_AUDIENCE_CLAIM_NAME,
        SEMEL_OAUTHBEARER_JWKS_CA_FILE, SEMEL_OAUTHBEARER_REQUIRED_CLAIMS, SSL_PRINCIPAL_MAPPING_RULES,
    },
};
use semel_model::Millis;
use semel_sasl::{
    Bearer, Mechanism, Plain, PrincipalRules,
    jwt::{ClaimRules, Validator},
};

use crate::authn::jwks::Source;

/// Settings by which nobody could log in, or anybody.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Passwords would travel in the clear.
    #[error(
        "the SASL mechanism PLAIN needs TLS: it sends the password unencrypted; without TLS use SCRAM-SHA-512"
    )]
    PlainWithoutTls,
    /// This setting has no value.
    #[error("the SASL mechanism OAUTHBEARER needs {0}")]
    Missing(&'static str),
    /// A setting's value cannot be used.
    #[error("invalid {name}: {problem}")]
    Invalid {
        /// The setting.
        name: &'static str,
        /// What is wrong with it.
        problem: String,
    },
}

/// How clients of one listener log in.
#[derive(Clone, Debug)]
pub struct Config {
    /// The mechanisms of SCRAM in `sasl.enabled.mechanisms`.
    pub scram: Vec<Mechanism>,
    /// Whether `sasl.enabled.mechanisms` has PLAIN.
    pub has_plain: bool,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
    /// `connections.max.reauth.ms`, unless it is 0.
    pub lifetime_max: Option<Duration>,
    pub(crate) oauthbearer: Option<OAuthBearer>,
    pub(crate) principal_rules: PrincipalRules,
}

#[derive(Clone, Debug)]
pub(crate) struct OAuthBearer {
    pub(crate) validator: Validator,
    pub(crate) rules: ClaimRules,
    pub(crate) source: Source,
    pub(crate) refresh: Duration,
}

impl Config {
    /// Reads the CAs of an https URL, and contacts nobody.
    pub(crate) fn of(settings: &Effective, has_tls: bool) -> Result<Self, Error> {
        let (mut scram, mut has_plain, mut oauthbearer) = (Vec::new(), false, None);
        for name in settings.value(SASL_ENABLED_MECHANISMS) {
            match name.as_str() {
                Plain::NAME if !has_tls => return Err(Error::PlainWithoutTls),
                Plain::NAME => has_plain = true,
                Bearer::NAME => oauthbearer = Some(OAuthBearer::of(settings)?),
                // Passing over it could leave a listener without any, and so open.
                other => scram.push(Mechanism::named(other).ok_or_else(|| {
                    invalid(SASL_ENABLED_MECHANISMS, format_args!("there is no mechanism {other:?}"))
                })?),
            }
        }
        let principal_rules = PrincipalRules::parse(&settings.value(SSL_PRINCIPAL_MAPPING_RULES))
            .map_err(|rule| invalid(SSL_PRINCIPAL_MAPPING_RULES, rule))?;
        Ok(Self {
            scram,
            has_plain,
            failure_delay: duration(settings.millis(CONNECTION_FAILED_AUTHENTICATION_DELAY_MS)),
            lifetime_max: Some(duration(settings.millis(CONNECTIONS_MAX_REAUTH_MS)))
                .filter(|max| !max.is_zero()),
            oauthbearer,
            principal_rules,
        })
    }

    /// Whether `sasl.enabled.mechanisms` has OAUTHBEARER.
    #[must_use]
    pub const fn has_oauthbearer(&self) -> bool {
        self.oauthbearer.is_some()
    }
}

impl OAuthBearer {
    fn of(settings: &Effective) -> Result<Self, Error> {
        let required = |key: Key<String>| {
            Some(settings.value(key)).filter(|value| !value.is_empty()).ok_or(Error::Missing(key.name()))
        };
        let url = required(SASL_OAUTHBEARER_JWKS_ENDPOINT_URL)?;
        let ca_file = required(SEMEL_OAUTHBEARER_JWKS_CA_FILE).ok().map(Into::into);
        let validator = Validator {
            issuer: required(SASL_OAUTHBEARER_EXPECTED_ISSUER)?,
            audiences: settings.value(SASL_OAUTHBEARER_EXPECTED_AUDIENCE),
            subject_claim: required(SASL_OAUTHBEARER_SUB_CLAIM_NAME)?,
            clock_skew: Millis(i64::from(settings.value(SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS)) * 1000),
        };
        if validator.audiences.is_empty() {
            return Err(Error::Missing(SASL_OAUTHBEARER_EXPECTED_AUDIENCE.name()));
        }
        let mut rules = ClaimRules::default();
        rules.additional_issuers = settings.value(SEMEL_OAUTHBEARER_ADDITIONAL_ISSUERS);
        rules.audience_claim = Some(required(SEMEL_OAUTHBEARER_AUDIENCE_CLAIM_NAME)?);
        for claim in settings.value(SEMEL_OAUTHBEARER_REQUIRED_CLAIMS) {
            let pair = claim.split_once('=').map(|(name, value)| (name.trim(), value.trim()));
            let (name, value) =
                pair.filter(|(name, value)| !name.is_empty() && !value.is_empty()).ok_or_else(|| {
                    invalid(SEMEL_OAUTHBEARER_REQUIRED_CLAIMS, format_args!("{claim:?} is not NAME=VALUE"))
                })?;
            rules.required.entry(name.to_owned()).or_default().push(value.to_owned());
        }
        let source = Source::parse(&url, ca_file)
            .map_err(|problem| invalid(SASL_OAUTHBEARER_JWKS_ENDPOINT_URL, problem))?;
        source.check_roots().map_err(|problem| invalid(SEMEL_OAUTHBEARER_JWKS_CA_FILE, problem))?;
        Ok(Self {
            validator,
            rules,
            source,
            refresh: duration(settings.millis(SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS)),
        })
    }
}

fn invalid<T>(key: Key<T>, problem: impl ToString) -> Error {
    Error::Invalid { name: key.name(), problem: problem.to_string() }
}

/// Zero for a negative span.
pub(crate) fn duration(span: Millis) -> Duration {
    Duration::from_millis(span.0.try_into().unwrap_or(0))
}
