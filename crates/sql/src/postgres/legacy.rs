//! Chooses between libpq's reading of a URI and that of earlier releases, so that neither an upgrade nor an outage moves a sink or a
//! relay to other tables.

use std::io;

use sqlx::PgPool;

use super::{ConnectFailureKind, Reading, invalid};

const ADVICE: &str = "use the keyword=value form to get psql's meaning. In a URI, write a space as %20, + as %2B, # as %23 and a / in \
                      a name as %2F, and remove any comment, service or hostaddr (also PGSERVICE or PGHOSTADDR) that should not apply";
/// The earlier reading is never used if it loses one of these.
const PROTECTIONS: [&str; 4] = ["sslmode", "sslrootcert", "channel_binding", "require_auth"];

// SQLSTATEs. PgBouncer reports all of its errors as protocol violations.
const INVALID_AUTHORIZATION: &str = "28000";
const INVALID_PASSWORD: &str = "28P01";
const INVALID_VALUE: &str = "22023";
const NO_DATABASE: &str = "3D000";
const PROTOCOL_VIOLATION: &str = "08P01";
const SYNTAX_ERROR: &str = "42601";

pub(super) async fn open(
    current: sqlx::Result<Reading>,
    earlier: Reading,
    mut warn: impl FnMut(&str),
) -> sqlx::Result<PgPool> {
    let (pool, reason) = match current {
        Ok(current) => choose(current, earlier).await?,
        Err(error) => retry(earlier, error).await?,
    };
    if let Some(reason) = reason {
        warn(&format!("the database URI was read as in earlier releases, not as psql reads it: {reason}"));
    }
    Ok(pool)
}

/// The pool, and an explanation if it uses the earlier reading.
type Choice = (PgPool, Option<String>);

async fn choose(current: Reading, earlier: Reading) -> sqlx::Result<Choice> {
    let hosts = (&current.connector.hosts[..], &earlier.connector.hosts[..]);
    if !matches!(hosts, ([host], [other]) if host.is_same_server(other).await) {
        return Err(ambiguous("servers"));
    }
    let (ours, theirs) = (&current.parameters, &earlier.parameters);
    let is_weaker = PROTECTIONS.iter().any(|name| {
        ours.get(name)
            .is_some_and(|value| !value.contains(['#', '+', '\n']) && theirs.get(name) != Some(value))
    });
    if names(&current) != names(&earlier) {
        return choose_existing(current, earlier, is_weaker).await;
    }
    if ours.get("options") != theirs.get("options") {
        if is_weaker {
            return Err(ambiguous("options"));
        }
        // The server accepts any `search_path`, so success with libpq's reading would prove nothing.
        return match earlier.open().await {
            Err(error) if has_code(&error, &[SYNTAX_ERROR]) => Ok((current.open().await?, None)),
            result => Ok((result?, Some(format!("the options differ; {ADVICE}")))),
        };
    }
    let (differs, uses_file) = (!ours.has_same_values(theirs), ours.get("password").is_none());
    let error = match current.open().await {
        Ok(pool) => return Ok((pool, None)),
        Err(error) => error,
    };
    let is_timeout = matches!(&error, sqlx::Error::Io(error) if error.kind() == io::ErrorKind::TimedOut);
    let is_about_password = has_code(&error, &[INVALID_PASSWORD, PROTOCOL_VIOLATION])
        || ConnectFailureKind::of(&error) == Some(ConnectFailureKind::MissingPassword);
    let may_help = differs || (uses_file && is_about_password) || has_code(&error, &[INVALID_VALUE]);
    if may_help && !is_timeout && !is_weaker { retry(earlier, error).await } else { Err(error) }
}

async fn retry(earlier: Reading, error: sqlx::Error) -> sqlx::Result<Choice> {
    let reason = format!("psql's reading failed ({error})");
    Ok((earlier.open().await.map_err(|_| error)?, Some(reason)))
}

/// Uses one reading only if the database or user of the other does not exist.
async fn choose_existing(current: Reading, earlier: Reading, is_weaker: bool) -> sqlx::Result<Choice> {
    let (current_names, earlier_names) = (names(&current), names(&earlier));
    if is_weaker {
        let pool = current.open().await?;
        let is_clear = is_absent_from_catalog(&pool, &earlier_names).await?;
        return if is_clear { Ok((pool, None)) } else { Err(ambiguous("databases or users")) };
    }
    let (pool, error, other, reason) = match tokio::join!(current.open(), earlier.open()) {
        (Ok(_), Ok(_)) => return Err(ambiguous("databases or users, and both exist")),
        (Err(first), Err(second)) => return Err(if is_missing_database(&first) { second } else { first }),
        (Ok(pool), Err(error)) => (pool, error, earlier_names, None),
        (Err(error), Ok(pool)) => (pool, error, current_names, Some(ADVICE.to_owned())),
    };
    // The server authenticates before it looks for the database, and does not reveal whether a user exists.
    let is_refused = has_code(&error, &[INVALID_AUTHORIZATION, INVALID_PASSWORD])
        || ConnectFailureKind::of(&error) == Some(ConnectFailureKind::MissingPassword);
    if is_missing_database(&error) || (is_refused && is_absent_from_catalog(&pool, &other).await?) {
        Ok((pool, reason))
    } else {
        Err(ambiguous("databases or users, and one is unavailable but may exist"))
    }
}

/// The database and the user.
fn names(reading: &Reading) -> [String; 2] {
    [reading.options.get_database().unwrap_or_default(), reading.options.get_username()].map(Into::into)
}

async fn is_absent_from_catalog(pool: &PgPool, [database, user]: &[String; 2]) -> sqlx::Result<bool> {
    let query = "SELECT NOT EXISTS (SELECT FROM pg_catalog.pg_database, pg_catalog.pg_roles
                 WHERE datname = $1::name AND rolname = $2::name)";
    sqlx::query_scalar(query).persistent(false).bind(database).bind(user).fetch_one(pool).await
}

fn is_missing_database(error: &sqlx::Error) -> bool {
    has_code(error, &[NO_DATABASE])
        || (has_code(error, &[PROTOCOL_VIOLATION]) && error.to_string().contains("no such database"))
}

fn has_code(error: &sqlx::Error, codes: &[&str]) -> bool {
    matches!(error, sqlx::Error::Database(error) if error.code().is_some_and(|code| codes.contains(&&*code)))
}

/// Leaves out the names, which in a malformed URI may be part of a password.
fn ambiguous(what: &str) -> sqlx::Error {
    invalid(format!(
        "the URI is ambiguous: psql and earlier releases of Semel select different {what}; {ADVICE}"
    ))
}
