//! Connection strings, compared with psql: both get the same string, environment and files, and must reach the same session.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::{env, thread};

use anyhow::{Context as _, Result, ensure};
use semel_sql::{ConnectionString, DEFAULT_TIMEOUT, connect_postgres, sqlx};
use semel_tests::node::free_port;
use semel_tests::postgres::{self, Postgres};
use semel_tests::tools;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::{LIMIT, Stage};
use crate::nodes::Authority;

/// Makes the test's process a client, so that each case has its own environment.
const CLIENT: &str = "TEST_CONNECTION_STRING";
/// Part of every password.
const SECRET: &str = "s3cr";
const SESSION: &str = "SELECT 'session ' || row(current_user, current_database(), inet_server_addr(), current_setting('port'), version,
    current_setting('search_path'), current_setting('work_mem'), current_setting('TimeZone'), current_setting('DateStyle'),
    replace(current_setting('application_name'), 'psql', '')) FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
const RULES: &str = "host all,replication bank all trust
host all hashed all md5
host all clear all password
host all all all scram-sha-256
local all all scram-sha-256
";
const PASSWORDS: [(&str, &str); 12] = [
    ("app", "s3cr"),
    ("app@corp", "s3cr"),
    ("שלום", "s3cr"),
    ("plus", "s3cr+b"),
    ("space", "s3cr b"),
    ("hash", "s3cr#b?c"),
    ("quote", r"s3cr'\:b"),
    ("at", "s3cr@%zz"),
    ("wide", "s3cr\u{a0}ﬁ\u{ad}e\u{301}"),
    ("emoji", "s3crﬁ😀"),
    ("recent", "s3cr🄰"),
    ("clear", "s3crﬁ"),
];
const FILES: [(&str, u32, &str); 7] = [
    (
        ".pgpass",
        0o600,
        "# comment\ns3cr\n127.0.0.1:1:*:plus:wrong\n127.0.0.1:$PORT:shop:plus:s3cr+b\r\n*:*:*:plus:wrong\n",
    ),
    (
        "passwords",
        0o600,
        "*:*:*:quote:s3cr'\\\\\\:b:rest\nlocalhost:*:app:app:s3cr\n::1:*:*:app:s3cr\n$SOCKET:*:*:space:s3cr b\n*:$STANDBY:*:app:s3cr",
    ),
    ("literal", 0o600, r"*:*:*:quote:s3cr'\:b"),
    ("readable", 0o644, "*:*:*:*:s3cr"),
    (
        ".pg_service.conf",
        0o644,
        "[bad]\npassword = s3cr\n[shop]\n # comment\n user=space\nuser=app\npassword=s3cr b \ndbname=shop\n[nested]\nservice=shop\n",
    ),
    ("services", 0o644, "[shop]\nuser=app\npassword=s3cr\nsslmode=disable\n"),
    ("pg_service.conf", 0o644, "[shop]\nport=$STANDBY\n[system]\nport=$STANDBY\ndbname=shop\n"),
];

#[test]
fn postgresql_connection_strings_mean_what_they_mean_to_psql() -> Result<()> {
    if let Ok(text) = env::var(CLIENT) {
        return client(&text);
    }
    let fixture = Fixture::start()?;
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    let cases = include_str!("libpq.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let cases = cases.filter(|case| {
        (has_ipv6 || !case.contains("::1")) && (cfg!(target_os = "linux") || !case.contains("@$SOCKET"))
    });
    let failures: Vec<_> =
        cases.filter_map(|case| Some(format!("{case}\n    {:#}", fixture.check(case).err()?))).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Runtime::new()?.block_on(fixture.check_pools())
}

#[test]
fn postgresql_connection_strings_on_the_command_line() -> Result<()> {
    let stage = Stage::new(Some(Postgres::start()?))?;
    let pairs = format!("host=127.0.0.1 port={} user=bank dbname=postgres", stage.server()?.port());
    stage.enqueue(0..1)?;
    for (text, code, expected) in [
        (pairs.clone(), 0, "1 record sent"),
        (format!("{pairs} schema=public password={SECRET}"), 1, "there is no parameter schema"),
        (format!("{}?schema=public&password={SECRET}", stage.url), 1, "there is no parameter schema"),
    ] {
        let output = stage.semel(&["outbox", "relay", "outbox", "--exit", "--database", &text])?;
        let printed = output.stdout + &output.stderr;
        ensure!(
            output.code == Some(code) && printed.contains(expected) && !printed.contains(SECRET),
            "{text}: {printed}"
        );
    }
    Ok(())
}

/// Prints the session, and everything that could reveal a password.
fn client(text: &str) -> Result<()> {
    tracing_subscriber::fmt().with_max_level(tracing::Level::TRACE).init();
    println!("{:?}", ConnectionString::from(text.to_owned()));
    Runtime::new()?.block_on(async {
        match ConnectionString::from(text.to_owned()).connect_postgres(DEFAULT_TIMEOUT).await {
            Ok(pool) => println!("{pool:?} {:?}\n{}", pool.connect_options(), session(&pool).await?),
            Err(error) => println!("{error} {error:?}"),
        }
        Ok(())
    })
}

async fn session(pool: &sqlx::PgPool) -> Result<String> {
    Ok(sqlx::query_scalar(SESSION).fetch_one(pool).await?)
}

struct Fixture {
    standby: Postgres,
    primary: Postgres,
    /// Accepts connections and never responds.
    silent: TcpListener,
    closed_port: u16,
    home: TempDir,
    sockets: TempDir,
}

impl Fixture {
    fn start() -> Result<Self> {
        let (ca, home, sockets) = (Authority::new()?, TempDir::new()?, postgres::directory()?);
        let issued = ca.issue("server", |_| {})?;
        let [certificate, key] = ["tls.crt", "tls.key"].map(|name| fs::read_to_string(issued.join(name)));
        fs::copy(issued.join("ca.crt"), home.path().join("ca.crt"))?;
        let directories = format!("unix_socket_directories={0},@{0}", sockets.path().display());
        let primary = Postgres::start_with(
            &["ssl=on", "listen_addresses=127.0.0.1,::1", &directories],
            &[
                ("server.crt", &certificate?),
                ("server.key", &key?),
                ("pg_hba.conf", RULES),
                ("postgresql.auto.conf", "fsync=off\ntimezone=UTC\ndatestyle='ISO, MDY'\n"),
            ],
        )?;
        let mut setup = postgres::psql()?;
        setup.args(["-v", "ON_ERROR_STOP=1", "-d", &primary.url()]);
        for (user, password) in PASSWORDS {
            setup.args(["-c", &format!("CREATE ROLE \"{user}\" LOGIN PASSWORD $${password}$$")]);
        }
        setup.args(["-c", "SET password_encryption = md5; CREATE ROLE hashed LOGIN PASSWORD 's3crﬁ'"]);
        for database in ["shop", "app", "a+b #/c", "a+b", "a b", "/app", "app#x"] {
            setup.args(["-c", &format!("CREATE DATABASE \"{database}\"")]);
        }
        for database in ["app#closed", "a b #/c"] {
            setup.args(["-c", &format!("CREATE DATABASE \"{database}\" ALLOW_CONNECTIONS false")]);
        }
        tools::run(setup, None, LIMIT)?.ok()?;
        let silent = TcpListener::bind("127.0.0.1:0")?;
        let fixture =
            Self { standby: primary.standby()?, primary, silent, closed_port: free_port()?, home, sockets };
        for (name, mode, text) in FILES {
            let path = fixture.home.path().join(name);
            fs::write(&path, fixture.expand(text)?)?;
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        Ok(fixture)
    }

    fn expand(&self, text: &str) -> Result<String> {
        let sockets = self.sockets.path().display().to_string();
        Ok(text
            .replace("$SERVER", "127.0.0.1:$PORT")
            .replace("$PORT", &self.primary.port().to_string())
            .replace("$STANDBY", &self.standby.port().to_string())
            .replace("$CLOSED", &self.closed_port.to_string())
            .replace("$SILENT", &self.silent.local_addr()?.port().to_string())
            .replace("$SOCKET", &sockets)
            .replace("$ENCODED_SOCKET", &sockets.replace('/', "%2F")))
    }

    /// Checks one line of `libpq.txt`.
    fn check(&self, case: &str) -> Result<()> {
        let case = self.expand(case)?;
        let (input, expectation) = case.split_once(" => ").unwrap_or((&case, ""));
        let (variables, text) = input.split_once(" | ").unwrap_or(("", input));
        let psql = |text: &str| {
            let mut command = postgres::psql()?;
            command.args(["-c", SESSION, "-d", text]);
            self.run(command, if expectation.starts_with("without variables") { "" } else { variables })
        };
        let mut command = Command::new(env::current_exe()?);
        command.args([thread::current().name().context("a test's thread")?, "--exact", "--nocapture"]);
        command.env_clear().env(CLIENT, text);
        let (session, printed) = self.run(command, variables)?;
        ensure!(!printed.contains(SECRET), "the password is shown: {printed}");
        match expectation.split_once(": ") {
            Some((kind @ ("both fail" | "Semel fails"), words)) => {
                ensure!(session.is_none() && printed.contains(words), "{printed}");
                ensure!(kind == "Semel fails" || psql(text)?.0.is_none(), "psql connects");
            }
            equivalent => {
                let (expected, by_psql) = psql(equivalent.map_or(text, |(_, text)| text))?;
                ensure!(
                    expected.is_some() && session == expected,
                    "psql: {by_psql}Semel: {}",
                    session.unwrap_or(printed)
                );
            }
        }
        Ok(())
    }

    /// Returns the session and the whole output. The default variables keep both clients away from other servers on this machine.
    fn run(&self, mut command: Command, variables: &str) -> Result<(Option<String>, String)> {
        let defaults =
            self.expand("PGHOST=127.0.0.1 PGPORT=$PORT PGUSER=bank PGDATABASE=postgres PGSYSCONFDIR=.")?;
        command.envs(defaults.split(' ').chain(variables.split(' ')).filter_map(|pair| pair.split_once('=')));
        command.env("HOME", self.home.path()).current_dir(self.home.path());
        let output = tools::run(command, None, LIMIT)?;
        let session = output.stdout.lines().find(|line| line.starts_with("session ")).map(str::to_owned);
        Ok((session, output.stdout + &output.stderr))
    }

    /// Checks the connections after a pool's first one.
    async fn check_pools(mut self) -> Result<()> {
        let hosts = self.expand("postgres://app:s3cr@127.0.0.1:$STANDBY,$SERVER/shop")?;
        let on_standby = self.expand(",$STANDBY,")?;
        let plain = connect_postgres(&self.expand("postgres://bank:s3cr@$SERVER/shop")?, LIMIT).await?;
        let moved = (*plain.connect_options()).clone().port(self.expand("$STANDBY")?.parse()?);
        ensure!(session(&sqlx::PgPool::connect_with(moved).await?).await?.contains(&on_standby));

        let balanced =
            connect_postgres(&format!("{hosts}?user=bank&load_balance_hosts=random"), LIMIT).await?;
        let mut seen = [false; 2];
        for _ in 0..40 {
            let mut connection = balanced.acquire().await?.detach();
            let session: String = sqlx::query_scalar(SESSION).fetch_one(&mut connection).await?;
            seen[usize::from(session.contains(&on_standby))] = true;
            if seen == [true; 2] {
                break;
            }
        }
        ensure!(seen == [true; 2], "one host got all connections");

        let options = (*balanced.connect_options()).clone().username("plus").password("s3cr+b");
        balanced.close().await;
        drop(balanced);
        ensure!(session(&sqlx::PgPool::connect_with(options).await?).await?.contains("(plus,shop,"));

        let pool = connect_postgres(&format!("{hosts}?target_session_attrs=read-write"), LIMIT).await?;
        ensure!(!session(&pool).await?.contains(&on_standby));
        self.primary.crash()?;
        self.standby.promote()?;
        ensure!(session(&pool).await?.contains(&on_standby));
        Ok(())
    }
}
