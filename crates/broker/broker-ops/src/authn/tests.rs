use std::{
    fs,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rustls::{ServerConfig, pki_types::PrivateKeyDer};
use semel_env::{Clock as _, RealClock};
use semel_metadata::{ClusterImage, ConfigResource, Record, config::resolve_broker};
use semel_model::{BrokerId, MetadataIndex};
use semel_runtime::metrics::Registry;
use semel_sasl::{
    Credential, Denied, Mechanism, Plain, jwt::InvalidToken, scram_client::ScramClient, stateless,
};
use serde_json::json;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpListener,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

use crate::authn::{
    Authenticator, Config, Error, Refused,
    jwks::{DOCUMENT_BYTES_MAX, Source},
};

const OAUTHBEARER: &str = "sasl.enabled.mechanisms=OAUTHBEARER sasl.oauthbearer.expected.issuer=issuer \
                           sasl.oauthbearer.expected.audience=semel sasl.oauthbearer.jwks.endpoint.url=";

/// Of `NAME=VALUE` words.
fn config(settings: &str, has_tls: bool) -> Result<Config, Error> {
    let pairs = settings.split_whitespace().filter_map(|word| word.split_once('='));
    let statics = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    Config::of(&resolve_broker(&ClusterImage::new(), BrokerId(0), &statics), has_tls)
}

/// Alice's password is `pencil`.
fn authenticator(settings: &str) -> Arc<Authenticator> {
    let (mut image, resource) = (ClusterImage::new(), ConfigResource::User("alice".into()));
    let value = Some(Credential::of_password(Mechanism::Sha256, b"pencil", b"salt").unwrap().stored().into());
    image.apply(
        MetadataIndex(1),
        &Record::ConfigChange { resource, key: Mechanism::Sha256.name().into(), value },
    );
    let image = Arc::new(image);
    let config = config(settings, true).unwrap();
    Arc::new(Authenticator::start("TEST", config, Box::new(move || image.clone()), &Registry::new()))
}

fn pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).unwrap()
}

fn key_set(key: u8) -> String {
    let x = URL_SAFE_NO_PAD.encode(pair(key).public_key());
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": x}]}).to_string()
}

/// Of Bob, for ten minutes.
fn bearer(key: u8) -> String {
    let claims =
        json!({"iss": "issuer", "aud": "semel", "sub": "bob", "exp": RealClock::new().now().0 / 1000 + 600});
    let parts = [json!({"alg": "EdDSA", "kid": key.to_string()}), claims];
    let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("Bearer {signed}.{}", URL_SAFE_NO_PAD.encode(pair(key).sign(signed.as_bytes())))
}

/// A web server on loopback with one answer.
#[derive(Default)]
struct Issuer {
    answer: Mutex<String>,
    requests: AtomicUsize,
}

impl Issuer {
    async fn start(tls: Option<TlsAcceptor>) -> (Arc<Self>, String) {
        let (issuer, listener) = (Arc::new(Self::default()), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let url =
            format!("http{}://{}/keys", if tls.is_some() { "s" } else { "" }, listener.local_addr().unwrap());
        let serving = issuer.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // The client may refuse the certificate, or hang up.
                let _ = match &tls {
                    Some(tls) => async { serving.serve(tls.accept(stream).await?).await }.await,
                    None => serving.serve(stream).await,
                };
            }
        });
        (issuer, url)
    }

    async fn serve(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> std::io::Result<()> {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await?);
        }
        self.requests.fetch_add(1, Ordering::SeqCst);
        let answer = self.answer.lock().unwrap().clone();
        stream.write_all(answer.as_bytes()).await?;
        stream.shutdown().await
    }

    fn answers(&self, status: &str, body: &str) {
        let length = body.len();
        *self.answer.lock().unwrap() = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
    }
}

#[test]
fn settings_that_would_fail_open_or_never_work_are_refused() {
    let file = format!("{OAUTHBEARER}file:/keys.json");
    assert!(config(&file, false).is_ok());
    for (settings, said) in [
        ("sasl.enabled.mechanisms=PLAIN".to_owned(), "PLAIN needs TLS"),
        ("ssl.principal.mapping.rules=RULE:a".to_owned(), "invalid ssl.principal.mapping.rules: rule 1"),
        (OAUTHBEARER.to_owned(), "needs sasl.oauthbearer.jwks.endpoint.url"),
        (format!("{file} sasl.oauthbearer.expected.issuer="), "needs sasl.oauthbearer.expected.issuer"),
        (format!("{file} sasl.oauthbearer.expected.audience=,"), "needs sasl.oauthbearer.expected.audience"),
        (format!("{file} semel.oauthbearer.audience.claim.name="), "needs semel.oauthbearer.audience"),
        (format!("{file} semel.oauthbearer.required.claims=a=b,hd"), "\"hd\" is not NAME=VALUE"),
        (format!("{file} semel.oauthbearer.required.claims=hd="), "is not NAME=VALUE"),
        (format!("{OAUTHBEARER}ftp://127.0.0.1/keys"), "expected https://"),
        (format!("{OAUTHBEARER}file:keys.json"), "expected https://"),
        (format!("{OAUTHBEARER}http://me:secret@127.0.0.1/keys"), "not contain a user name or password"),
        (format!("{OAUTHBEARER}http://127.0.0.1:99999/keys"), "its port"),
        (
            format!("{OAUTHBEARER}https://127.0.0.1/ semel.oauthbearer.jwks.ca.file=/dev/null"),
            "/dev/null is empty",
        ),
    ] {
        let error = config(&settings, false).unwrap_err().to_string();
        assert!(error.contains(said), "{settings}: {error}");
    }
}

#[tokio::test]
async fn a_password_counts_over_tls_only() {
    let plain = authenticator("sasl.enabled.mechanisms=PLAIN connections.max.reauth.ms=5000");
    let basic = |pair: &str| format!("Basic {}", STANDARD.encode(pair));
    let login = plain.verify_header(&basic("alice:pencil"), true, None).await.unwrap();
    assert_eq!(
        (&*login.user, login.mechanism, login.lifetime),
        ("alice", "PLAIN", Some(Duration::from_secs(5)))
    );
    assert_eq!(plain.verify_header(&basic("alice:pencil"), false, None).await, Err(Refused::Unencrypted));
    for wrong in ["alice:pen", "nobody:pencil"] {
        assert_eq!(plain.verify_header(&basic(wrong), true, None).await, Err(Denied::Credentials.into()));
    }
    assert_eq!(plain.verify_header(&bearer(1), true, None).await, Err(Refused::NotEnabled("OAUTHBEARER")));
    assert_eq!(plain.verify_header("Negotiate abc", true, None).await, Err(Refused::Malformed));
    assert_eq!(
        authenticator("").verify_header(&basic("alice:pencil"), true, None).await,
        Err(Refused::NotEnabled("PLAIN"))
    );
}

#[tokio::test]
async fn scram_enables_basic_for_its_own_credentials_and_not_sasl_plain() {
    let [own, other] =
        ["256", "512"].map(|bits| authenticator(&format!("sasl.enabled.mechanisms=SCRAM-SHA-{bits}")));
    let basic = format!("Basic {}", STANDARD.encode("alice:pencil"));
    assert_eq!(&*own.verify_header(&basic, true, None).await.unwrap().user, "alice");
    assert_eq!(own.verify_header(&basic, false, None).await, Err(Refused::Unencrypted));
    assert_eq!(other.verify_header(&basic, true, None).await, Err(Denied::Credentials.into()));
    let plain = Plain::parse(b"\0alice\0pencil").unwrap();
    assert_eq!(own.verify_password(plain).await, Err(Refused::NotEnabled("PLAIN")));
}

#[tokio::test]
async fn a_header_of_scram_counts_at_another_broker() {
    let [one, another] = [(); 2].map(|()| authenticator("sasl.enabled.mechanisms=SCRAM-SHA-256"));
    let header = |user, password: &str| {
        let client = ScramClient::new(Mechanism::Sha256, user, "mine");
        let (challenge, _) = one.challenge("SCRAM-SHA-256", client.client_first().as_bytes()).unwrap();
        let last = client.client_final(password.as_bytes(), challenge.as_bytes()).unwrap();
        format!("SCRAM-SHA-256 {} {}", STANDARD.encode(client.client_first()), STANDARD.encode(last))
    };
    assert_eq!(&*another.verify_header(&header("alice", "pencil"), false, None).await.unwrap().user, "alice");
    for wrong in [header("alice", "pen"), header("nobody", "pencil")] {
        assert_eq!(
            another.verify_header(&wrong, false, None).await,
            Err(stateless::Error::Denied(Denied::Credentials).into())
        );
    }
    assert_eq!(one.challenge("SCRAM-SHA-512", b"n,,n=alice,r=x"), Err(Refused::NotEnabled("SCRAM-SHA-512")));
}

#[test]
fn a_certificate_without_a_name_is_nobody() {
    let mapped = authenticator("ssl.principal.mapping.rules=RULE:^CN=(a*)b$/$1/");
    assert_eq!(mapped.user_of_certificate("CN=aab"), Ok("aa".into()));
    for subject in ["CN=b", "CN=c", ""] {
        assert_eq!(mapped.user_of_certificate(subject), Err(Refused::Unmapped));
    }
    assert_eq!(authenticator("").user_of_certificate(""), Ok("ANONYMOUS".into()));
}

#[tokio::test]
async fn keys_follow_an_issuer_that_is_down_and_rotates() {
    let (issuer, url) = Issuer::start(None).await;
    issuer.answers("503 Service Unavailable", "");
    let broker = authenticator(&format!("{OAUTHBEARER}{url}"));
    let lifetime = async |key| {
        broker.verify_header(&bearer(key), false, None).await.map(|login| login.lifetime.unwrap().as_secs())
    };
    assert_eq!(lifetime(1).await, Err(Refused::KeysUnavailable));
    issuer.answers("200 OK", &key_set(1));
    assert!((500..=630).contains(&lifetime(1).await.unwrap()));

    issuer.answers("200 OK", "<html>");
    assert_eq!(lifetime(2).await, Err(Refused::KeysUnavailable));
    assert!(lifetime(1).await.is_ok(), "the last good keys are kept");

    // Tokens with made-up keys cost the issuer little, and do not keep out the one that has a new key.
    issuer.answers("200 OK", &key_set(2));
    let (before, began, mut made_up) =
        (issuer.requests.load(Ordering::SeqCst), RealClock::new(), JoinSet::new());
    for key in 10..40 {
        let broker = broker.clone();
        made_up.spawn(async move { broker.verify_header(&bearer(key), false, None).await });
    }
    assert!(lifetime(2).await.is_ok());
    assert!(made_up.join_all().await.iter().all(|login| *login == Err(InvalidToken::UnknownKey.into())));
    assert!((issuer.requests.load(Ordering::SeqCst) - before) as u64 <= began.monotonic().as_secs() + 1);
    assert_eq!(lifetime(1).await, Err(InvalidToken::UnknownKey.into()));
}

#[tokio::test]
async fn a_fetch_is_bounded_and_trusts_the_given_ca_only() {
    let [own, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
    let provider = semel_http_client::provider();
    let tls = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let tls = tls.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key);
    let (issuer, url) = Issuer::start(Some(Arc::new(tls.unwrap()).into())).await;
    let dir = tempfile::tempdir().unwrap();
    let (ca_file, keys_file) = (dir.path().join("ca.crt"), dir.path().join("keys.json"));
    let fetch = async |url: &str| {
        let fetched = Source::parse(url, Some(ca_file.clone())).unwrap().fetch().await;
        fetched.map_or_else(|error| error.to_string(), |keys| format!("{} key", keys.count()))
    };
    issuer.answers("200 OK", &key_set(1));
    fs::write(&ca_file, other.cert.pem()).unwrap();
    assert!(fetch(&url).await.contains("invalid peer certificate"));
    fs::write(&ca_file, own.cert.pem()).unwrap();
    assert_eq!(fetch(&url).await, "1 key");
    issuer.answers(&format!("302 Found\r\nlocation: {url}"), "");
    assert_eq!(fetch(&url).await, "more than 5 redirects");

    let large = key_set(1) + &" ".repeat(DOCUMENT_BYTES_MAX);
    issuer.answers("200 OK", &large);
    assert!(fetch(&url).await.contains("larger than"));
    for (document, said) in [(key_set(1), "1 key"), (large, "larger than")] {
        fs::write(&keys_file, document).unwrap();
        assert!(fetch(&format!("file://{}", keys_file.display())).await.contains(said));
    }
}
