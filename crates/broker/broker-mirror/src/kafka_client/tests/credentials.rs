//! Credentials files, TLS and logins.

use std::{fs, sync::Arc};

use rustls::{RootCertStore, ServerConfig, pki_types::PrivateKeyDer, server::WebPkiClientVerifier};
use semel_kafka_wire::{ApiKey, ErrorCode, Request, Response, messages::SaslAuthenticateResponse};
use semel_sasl::{Challenge, Credential, Greeting, Mechanism};
use tempfile::{TempDir, tempdir};
use tokio::time::Instant;

use super::mock::{Action, MockBroker, assert_fails, respond};
use crate::kafka_client::{Cluster, Endpoint, connection::ResponseLimits, metadata};

const PLAIN: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n";
const BEARER: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:token\n";
const SSL: &str = "security.protocol=SSL\n";

fn client(broker: &MockBroker, dir: &TempDir, file: &str) -> Cluster {
    fs::write(dir.path().join("old.properties"), file).unwrap();
    Cluster::new(Endpoint {
        credentials_dir: dir.path().display().to_string(),
        credentials: "old".into(),
        ..broker.endpoint()
    })
}

fn on_login(broker: &MockBroker, mut reply: impl FnMut(&[u8]) -> Option<String> + Send + 'static) {
    broker.script(move |request| {
        let Request::SaslAuthenticate(request) = request else { return Action::Default };
        let reply = reply(&request.auth_bytes);
        respond(Response::SaslAuthenticate(SaslAuthenticateResponse {
            error_code: if reply.is_some() { ErrorCode::None } else { ErrorCode::SaslAuthenticationFailed },
            error_message: Some("HUSH".into()),
            auth_bytes: reply.unwrap_or_default().into(),
            session_lifetime_ms: 60_000,
        }))
    });
}

#[tokio::test]
async fn a_wrong_file_is_explained_without_being_quoted() {
    let (broker, dir) = (MockBroker::start(None).await, tempdir().unwrap());
    fs::write(dir.path().join("store"), b"\xfe\xed\xfe\xed\0HUSH").unwrap();
    fs::write(dir.path().join("token"), r#"{"access_token":"HUSH"}"#).unwrap();
    for (base, rest, expected) in [
        ("", "HUSH", "set security.protocol"),
        ("", "security.protocol=HUSH", "set security.protocol"),
        (SSL, "sasl.password=HUSH", "sasl.password has no effect"),
        (SSL, "ssl.HUSH", "line 2 has an unsupported"),
        (SSL, "ssl.truststore.type=JKS", "keytool -importkeystore"),
        (SSL, "ssl.truststore.location=store", "openssl pkcs12"),
        (SSL, "ssl.ca.location=HUSH", "cannot read the file in ssl.ca.location"),
        (SSL, "ssl.ca.location=.", "not a regular file"),
        (SSL, "ssl.ca.pem=-----BEGIN HUSH", "truncated"),
        (SSL, "ssl.ca.pem=HUSH\nssl.ca.location=HUSH", "not both"),
        (SSL, "enable.ssl.certificate.verification=false", "must be true"),
        (PLAIN, "ssl.ca.location=HUSH", "ssl.ca.location has no effect"),
        (PLAIN, "sasl.pasword=HUSH", "did you mean sasl.password?"),
        (PLAIN, "sasl.username=HUSH", "set sasl.password"),
        (PLAIN, "sasl.kerberos.keytab=HUSH", "Kerberos"),
        (
            PLAIN,
            "semel.ignore.unused.settings=true\nssl.ca.location=HUSH\nsasl.login.refresh.buffer.seconds=1\nsasl.username=a",
            "set sasl.password",
        ),
        (PLAIN, "sasl.jaas.config=M required password=\"HUSH;", "must have the form"),
        (PLAIN, "sasl.jaas.config=M required username=a password=b HUSH=c;", "only the options"),
        (PLAIN, "bootstrap.servers=HUSH:9092", "does not list"),
        (PLAIN, "bootstrap.servers=", "does not list"),
        (PLAIN, "boostrap.servers=HUSH:9092", "did you mean bootstrap.servers?"),
        (BEARER, "", "one token"),
        (BEARER, "sasl.oauthbearer.client.secret=HUSH", "a token file"),
    ] {
        assert!(
            !assert_fails(client(&broker, &dir, &format!("{base}{rest}")).connect(1).await, expected)
                .is_retriable()
        );
    }
    for (name, expected) in [
        ("../old", "may contain only"),
        ("/old", "may contain only"),
        ("old", "semel.mirror.credentials.dir"),
    ] {
        assert_fails(
            Cluster::new(Endpoint { credentials: name.into(), ..broker.endpoint() }).connect(1).await,
            expected,
        );
    }
    assert!(broker.received(ApiKey::ApiVersions).is_empty());
}

#[tokio::test]
async fn files_of_java_and_librdkafka_log_in_alike() {
    let (broker, dir) = (MockBroker::start(None).await, tempdir().unwrap());
    on_login(&broker, |message| (message == "\0ann\0HUSH\"; =é".as_bytes()).then(String::new));
    for file in [
        format!(r#"{PLAIN}sasl.jaas.config=a.B required username="ann" password="HUSH\\"; =\\351";"#),
        format!(
            "{PLAIN}sasl.jaas.config=a.B required \\\n  username = ann \\\n  password='HUSH\"; =é' ;\nacks=all"
        ),
        format!(
            "\u{feff}bootstrap.servers=b:1, SASL_PLAINTEXT://127.0.0.1:{}\r\nsecurity.protocol=sasl_plaintext\r\n\
            sasl.mechanisms=PLAIN\r\nsasl.username=ann\r\nsasl.password=HUSH\"; =é\r\n",
            broker.port
        ),
    ] {
        let cluster = client(&broker, &dir, &file);
        cluster.connect(1).await.unwrap();
        assert!(!format!("{cluster:?}").contains("HUSH"));
    }
}

#[tokio::test]
async fn only_the_registrys_properties_are_handed_out() {
    let (broker, dir) = (MockBroker::start(None).await, tempdir().unwrap());
    let file =
        format!("{PLAIN}sasl.password=HUSH\nbasic.auth.user.info=a:b\nschema.registry.ssl.ca.location=ca");
    let values: Vec<_> = client(&broker, &dir, &file).properties().await.unwrap().into_values().collect();
    assert_eq!(values, ["a:b", dir.path().join("ca").to_str().unwrap()]);
}

#[tokio::test]
async fn scram_authenticates_both_sides() {
    let (broker, dir) = (MockBroker::start(None).await, tempdir().unwrap());
    let stored = Credential::of_password(Mechanism::Sha256, b"HUSH", &[1; 16]).unwrap();
    for (password, is_impostor, error) in [
        ("HUSH", false, None),
        ("HUSH2", false, Some("authentication failed")),
        ("HUSH", true, Some("signature")),
    ] {
        let (stored, mut pending) = (stored.clone(), None::<Challenge>);
        on_login(&broker, move |message| match pending.take() {
            Some(_) if is_impostor => Some("v=AAAA".into()),
            Some(challenge) => challenge.check(message).ok(),
            None => {
                let (challenge, reply) = Greeting::parse(message).ok()?.challenge(stored.clone(), "nonce");
                pending = Some(challenge);
                Some(reply)
            }
        });
        let file =
            format!("{PLAIN}sasl.mechanism=SCRAM-SHA-256\nsasl.username=ann\nsasl.password={password}");
        let result = client(&broker, &dir, &file).metadata(None).await;
        match error {
            Some(expected) => assert!(!assert_fails(result, expected).is_retriable()),
            None => assert_eq!(result.unwrap().cluster_id, "source"),
        }
    }
}

#[tokio::test]
async fn a_session_is_renewed_with_the_new_token() {
    let (broker, dir) = (MockBroker::start(None).await, tempdir().unwrap());
    let cluster =
        client(&broker, &dir, &format!("{BEARER}sasl.jaas.config=M required extension_pool=\"p\";"));
    fs::write(dir.path().join("token"), "HUSH1\n").unwrap();
    on_login(&broker, |_| Some(r#"{"status":"invalid_token"}"#.into()));
    assert_fails(cluster.connect(1).await, "the token was refused");
    on_login(&broker, |_| Some(String::new()));
    let mut connection = cluster.connect(1).await.unwrap();
    let due = connection.reauthenticate_at.replace(Instant::now()).unwrap();
    assert!((30..=45).contains(&(due - Instant::now()).as_secs()));
    fs::write(dir.path().join("token"), "HUSH2").unwrap();
    connection.send(metadata::request(None), 4, ResponseLimits::READ).await.unwrap();
    let Some(Request::SaslAuthenticate(sent)) = broker.received(ApiKey::SaslAuthenticate).pop() else {
        panic!()
    };
    assert_eq!(sent.auth_bytes, "n,,\x01auth=Bearer HUSH2\x01pool=p\x01\x01");
}

#[tokio::test]
async fn tls_checks_both_certificates() {
    let [server, user] =
        ["broker", "user"].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap());
    let mut users = RootCertStore::empty();
    users.add(user.cert.der().clone()).unwrap();
    let config = ServerConfig::builder_with_provider(semel_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(
            WebPkiClientVerifier::builder_with_provider(users.into(), semel_tls::provider()).build().unwrap(),
        )
        .with_single_cert(
            vec![server.cert.der().clone()],
            PrivateKeyDer::Pkcs8(server.signing_key.serialize_der().into()),
        )
        .unwrap();
    let (broker, dir) = (MockBroker::start(Some(Arc::new(config).into())).await, tempdir().unwrap());
    fs::write(
        dir.path().join("user.pem"),
        format!("{}{}", user.signing_key.serialize_pem(), user.cert.pem()),
    )
    .unwrap();
    let trust = format!("ssl.truststore.certificates={}\n", server.cert.pem().trim().replace('\n', " \\\n"));
    let (any_name, key) = ("ssl.endpoint.identification.algorithm=\n", "ssl.keystore.location=user.pem\n");
    let good = [SSL, &trust, any_name, key].concat();
    client(&broker, &dir, &good).connect(1).await.unwrap();
    client(&broker, &dir, &format!("{good}ssl.protocol=TLSv1.2")).connect(1).await.unwrap();
    for (file, expected) in [
        ([SSL, &trust, key].concat(), "use a host name in the certificate"),
        ([SSL, &trust, any_name].concat(), "a client certificate"),
        ([SSL, "ssl.ca.location=user.pem\n", any_name, key].concat(), "the source's CA certificate"),
        ("security.protocol=PLAINTEXT".into(), "the listener uses TLS"),
    ] {
        assert_fails(client(&broker, &dir, &file).connect(1).await, expected);
    }
    let plaintext = MockBroker::start(None).await;
    assert_fails(client(&plaintext, &dir, &good).connect(1).await, "does not use TLS");
}
