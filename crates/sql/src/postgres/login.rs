//! Authenticates to PostgreSQL with a password in clear text, MD5 or SCRAM.

use std::{collections::BTreeMap, io, ops::RangeInclusive, path::PathBuf};

use md5::{Digest as _, Md5};
use semel_env::{Entropy as _, RealEntropy};
use semel_sasl::{Mechanism, scram_client::ScramClient};
use tokio::task::spawn_blocking;

use super::{
    channel_binding::channel_binding,
    connection::{ConnectError, Connection},
    hosts::Host,
    message::{self, AUTHENTICATION, Message, PASSWORD, unexpected},
    parameters::Parameters,
    password_file,
};

// The codes of authentication requests.
pub(super) const OK: u32 = 0;
pub(super) const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

const MISSING_PASSWORD: &str = "the server requires a password, but none was given";
/// The names in `require_auth`.
const METHODS: [&str; 7] = ["none", "password", "md5", "scram-sha-256", "gss", "sspi", "oauth"];
/// PostgreSQL's `scram_iterations` has no limit, but a timeout cannot interrupt the hashing.
const ITERATIONS: RangeInclusive<u32> = 1..=10_000_000;

/// The session that sqlx has requested.
pub(super) struct Startup {
    pub(super) parameters: BTreeMap<String, String>,
    /// Empty unless the application has set a password in the pool's options.
    pub(super) password: String,
}

pub(super) struct LoginOptions {
    password: Option<String>,
    password_file: Option<PathBuf>,
    allowed_methods: Vec<&'static str>,
    binds_channel: bool,
}

impl Startup {
    fn get(&self, name: &str) -> String {
        self.parameters.get(name).cloned().unwrap_or_default()
    }
}

impl LoginOptions {
    pub(super) fn read(parameters: &Parameters) -> sqlx::Result<Self> {
        let listed = parameters.list("require_auth");
        let excluded: Option<Vec<_>> = listed.iter().map(|method| method.strip_prefix('!')).collect();
        let named = excluded.as_ref().unwrap_or(&listed);
        if !named.iter().all(|method| METHODS.contains(method)) {
            let expected =
                format!("a list of {}, with \"!\" before all entries or before none", METHODS.join(", "));
            return Err(parameters.must_be("require_auth", &expected));
        }
        // Binding with `prefer` would lock out existing users behind a proxy that terminates TLS.
        let bindings = [("disable", false), ("prefer", false), ("require", true)];
        Ok(Self {
            password: parameters.get("password").map(Into::into),
            password_file: parameters
                .get("passfile")
                .map(Into::into)
                .or_else(|| parameters.in_home(".pgpass")),
            allowed_methods: METHODS
                .into_iter()
                .filter(|method| named.contains(method) != excluded.is_some())
                .collect(),
            binds_channel: parameters.choice("channel_binding", &bindings)?.unwrap_or(false),
        })
    }

    /// Sends the startup message, and returns when the server has sent AuthenticationOk.
    pub(super) async fn log_in(
        &self,
        connection: &mut Connection,
        host: &Host,
        startup: &Startup,
    ) -> Result<(), ConnectError> {
        message::write_startup(&mut connection.stream, &startup.parameters).await?;
        let (code, data) = read_request(connection).await?;
        self.check_method(code)?;
        if code == OK {
            return Ok(());
        }
        let password = self.password(host, startup).await?;
        match code {
            SASL => self.scram(connection, &data, password).await?,
            MD5 => {
                let stored =
                    hex::encode(Md5::new_with_prefix(password).chain_update(startup.get("user")).finalize());
                let salted = format!(
                    "md5{}\0",
                    hex::encode(Md5::new_with_prefix(stored).chain_update(data).finalize())
                );
                respond(connection, &[salted.as_bytes()]).await?;
            }
            _ => respond(connection, &[&password, b"\0"]).await?,
        }
        expect_request(connection, OK).await.map(drop)
    }

    fn check_method(&self, code: u32) -> Result<(), ConnectError> {
        let method = match code {
            OK => "none",
            CLEARTEXT => "password",
            MD5 => "md5",
            SASL => "scram-sha-256",
            _ => {
                return Err(ConnectError::fatal(
                    "the server requires an unsupported authentication method, such as GSSAPI or SSPI",
                ));
            }
        };
        let parameter = if !self.allowed_methods.contains(&method) {
            "require_auth"
        } else if self.binds_channel && code != SASL {
            "channel_binding=require"
        } else {
            return Ok(());
        };
        Err(ConnectError::fatal(format!(
            "{parameter} does not allow the server's authentication method {method:?}"
        )))
    }

    /// Reads the password file for each connection, so that a changed password takes effect.
    async fn password(&self, host: &Host, startup: &Startup) -> Result<Vec<u8>, ConnectError> {
        if let Some(password) =
            Some(&startup.password).filter(|password| !password.is_empty()).or(self.password.as_ref())
        {
            return Ok(password.clone().into());
        }
        let path = self
            .password_file
            .clone()
            .ok_or_else(|| ConnectError::MissingPassword(MISSING_PASSWORD.to_owned()))?;
        let key = [
            host.names_in_password_file(),
            vec![host.port.to_string()],
            vec![startup.get("database")],
            vec![startup.get("user")],
        ];
        let found = spawn_blocking(move || {
            password_file::find(&path, &key)
                .map_err(|error| format!("{MISSING_PASSWORD}; password file {}: {error}", path.display()))
        });
        found.await.map_err(ConnectError::fatal)?.map_err(ConnectError::MissingPassword)
    }

    async fn scram(
        &self,
        connection: &mut Connection,
        offered: &[u8],
        password: Vec<u8>,
    ) -> Result<(), ConnectError> {
        let nonce = format!("{:016x}{:016x}", RealEntropy.next_u64(), RealEntropy.next_u64());
        // PostgreSQL takes the user from the startup message.
        let (mut client, mut mechanism) = (ScramClient::new(Mechanism::Sha256, "", &nonce), "SCRAM-SHA-256");
        if self.binds_channel {
            let certificate = connection
                .certificate
                .as_ref()
                .ok_or_else(|| ConnectError::fatal("channel_binding=require needs TLS"))?;
            let hash = channel_binding(certificate).ok_or_else(|| {
                ConnectError::fatal(
                    "channel_binding=require needs a server certificate signed with RSA (PKCS #1) or ECDSA",
                )
            })?;
            (client, mechanism) = (client.with_server_end_point(hash), "SCRAM-SHA-256-PLUS");
        }
        if !message::strings(offered).any(|offered| offered == mechanism) {
            return Err(ConnectError::fatal(format!("the server does not offer {mechanism} authentication")));
        }
        let first = client.client_first();
        respond(connection, &[mechanism.as_bytes(), b"\0", &message::length(first.len()), first.as_bytes()])
            .await?;
        let challenge = expect_request(connection, SASL_CONTINUE).await?;
        let messages =
            spawn_blocking(move || client.final_messages(&normalize(password), &challenge, ITERATIONS));
        let (proof, expected) = messages.await.map_err(ConnectError::fatal)?.map_err(ConnectError::fatal)?;
        respond(connection, &[proof.as_bytes()]).await?;
        if expect_request(connection, SASL_FINAL).await? != expected.as_bytes() {
            return Err(ConnectError::fatal("the server's SCRAM signature is wrong"));
        }
        Ok(())
    }
}

/// SASLprep (RFC 4013). PostgreSQL uses a password unchanged if SASLprep rejects it or leaves nothing of it.
fn normalize(password: Vec<u8>) -> Vec<u8> {
    // PostgreSQL looks for unassigned characters before it normalizes, and the library only afterwards.
    let text = str::from_utf8(&password)
        .ok()
        .filter(|text| !text.chars().any(stringprep::tables::unassigned_code_point));
    let prepared = text.and_then(|text| stringprep::saslprep(text).ok()).filter(|text| !text.is_empty());
    prepared.map(|text| text.into_owned().into_bytes()).unwrap_or(password)
}

async fn respond(connection: &mut Connection, parts: &[&[u8]]) -> io::Result<()> {
    Message::new(PASSWORD, parts).write(&mut connection.stream).await
}

async fn read_request(connection: &mut Connection) -> Result<(u32, Vec<u8>), ConnectError> {
    let message = connection.receive().await?;
    let (code, data) =
        message.body.split_first_chunk().filter(|_| message.kind == AUTHENTICATION).ok_or_else(unexpected)?;
    Ok((u32::from_be_bytes(*code), data.to_vec()))
}

async fn expect_request(connection: &mut Connection, expected: u32) -> Result<Vec<u8>, ConnectError> {
    let (code, data) = read_request(connection).await?;
    if code == expected { Ok(data) } else { Err(unexpected().into()) }
}
