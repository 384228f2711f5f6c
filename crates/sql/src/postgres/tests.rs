//! Tests that need no server. `tests/e2e/databases/libpq.rs` compares real connections with psql's.

use super::{parameters::Environment, tls::TlsOptions, *};

fn resolve(text: &str, environment: Environment<'_>) -> sqlx::Result<Parameters> {
    Parameters::resolve(&syntax::parse_unambiguous(text)?, environment)
}

fn read_tls(query: &str, environment: Environment<'_>) -> sqlx::Result<TlsOptions> {
    TlsOptions::read(&resolve(&format!("postgres://host/shop?{query}"), environment)?, false)
}

proptest::proptest! {
    #[test]
    fn no_string_causes_a_panic(text in r"(postgres:/{0,3})?(host|port|password|[]\[@:/?#&=,%'\\ 0aé]){0,16}") {
        drop(resolve(&text, &|_| None).and_then(|parameters| Connector::new(&parameters, Duration::MAX)));
    }
}

#[test]
fn connect_timeout_applies_to_each_host_and_only_lowers_the_timeout() {
    for (given, expected) in [
        ("5", Some(5)),
        ("5 host=a,b", Some(10)),
        ("99", Some(30)),
        ("0", Some(30)),
        ("-1", Some(30)),
        ("5s", None),
    ] {
        let parameters = resolve(&format!("host=a connect_timeout={given}"), &|_| None).unwrap();
        let connector = Connector::new(&parameters, Duration::from_secs(30));
        assert_eq!(connector.ok().map(|connector| connector.timeout.as_secs()), expected, "{given}");
    }
}

#[test]
fn a_hash_in_a_password_is_not_ambiguous() {
    for text in ["postgres://app:1#2@host/shop", "postgres://host/shop?password=a#b&sslmode=require"] {
        assert!(syntax::parse_unambiguous(text).is_ok(), "{text}");
    }
}

#[test]
fn parameters_mean_what_they_mean_to_libpq() {
    for (query, environment, expected) in [
        ("", "", "Prefer None"),
        ("ssl=true", "", "Require None"),
        ("", "PGSSLMODE=require", "Require None"),
        ("sslmode=disable", "PGSSLMODE=require", "Disable None"),
        ("sslmode=require", "PGSSLROOTCERT=ca", r#"VerifyCa Some("ca")"#),
        ("sslmode=require&sslrootcert=", "PGSSLROOTCERT=ca", "Require None"),
        ("sslrootcert=system", "", "VerifyFull None"),
        ("channel_binding=prefer", "", "Prefer None"),
        ("", "PGSSLMODE=required", "PGSSLMODE must be one of disable, allow"),
        ("sslmode=require&sslrootcert=system", "", "needs sslmode=verify-full"),
        ("sslmode=verify-ca", "", "needs sslrootcert"),
        ("sslcert=own", "", "needs sslkey"),
        ("sslcert=own", "PGSSLKEY=-----BEGIN PRIVATE KEY-----", "sslkey must name a file"),
        ("sslmode=require&sslrootcrt=ca", "", "there is no parameter sslrootcrt"),
        ("SSLMode=require", "", "there is no parameter SSLMode"),
        ("sslsni=1", "", "Prefer None"),
        ("schema=public", "", "there is no parameter schema"),
        ("service=shop", "", "no service file defines"),
        ("sslmode=require", "PGSERVICE=shop", "no service file defines"),
        ("", "PGREQUIRESSL=1", "Require None"),
        ("sslcrl=revoked", "", "sslcrl is not supported"),
        ("", "PGSSLCRL=revoked", "PGSSLCRL is not supported"),
        ("sslpassword=secret", "", "sslpassword is not supported"),
        ("ssl_min_protocol_version=TLSv2", "", "must be one of TLSv1, TLSv1.1"),
        ("sslmode=verify-full&ssl=true", "", "VerifyFull None"),
        ("gssencmode=require", "", "is supported only as disable or prefer"),
    ] {
        let variable = |name: &str| Some(environment.strip_prefix(name)?.strip_prefix('=')?.to_owned());
        let read = match read_tls(query, &variable) {
            Ok(TlsOptions { mode, root, .. }) => format!("{mode:?} {root:?}"),
            Err(error) => error.to_string(),
        };
        assert!(read.contains(expected), "{query} {environment}: {read}");
    }
}

#[test]
fn a_list_of_revoked_certificates_is_refused_where_libpq_would_read_it() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".postgresql")).unwrap();
    std::fs::write(home.path().join(".postgresql/root.crl"), "").unwrap();
    for (query, is_refused) in [
        ("sslmode=require&sslrootcert=ca", true),
        ("sslmode=verify-full&sslrootcert=ca", true),
        ("sslmode=disable&sslrootcert=ca", false),
        ("sslmode=require", false),
    ] {
        let variable = |name: &str| (name == "HOME").then(|| home.path().display().to_string());
        let error = read_tls(query, &variable).err().map(|error| error.to_string());
        assert_eq!(error.map(|text| text.contains("root.crl")), is_refused.then_some(true), "{query}");
    }
}

#[tokio::test]
async fn the_kind_of_a_failure_survives_the_tunnel() {
    use tokio::io::AsyncWriteExt as _;

    let password_request = message::Message::new(message::AUTHENTICATION, &[&login::CLEARTEXT.to_be_bytes()]);
    for (sslmode, response, kind) in [
        ("require", b"N".to_vec(), ConnectFailureKind::Tls),
        ("require", b"?".to_vec(), ConnectFailureKind::Unreachable),
        ("disable", password_request.encode(), ConnectFailureKind::MissingPassword),
    ] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(&response).await.unwrap();
            socket
        };
        let text = format!("host=127.0.0.1 port={port} user=app password='' passfile=none sslmode={sslmode}");
        let reading = Reading::new(&syntax::parse(&text).unwrap(), Duration::from_secs(30));
        let (opened, _socket) = tokio::join!(reading.unwrap().open(), server);
        assert_eq!(ConnectFailureKind::of(&opened.unwrap_err()), Some(kind), "{text}");
    }
}
