//! SASL: the steps of each mechanism, bare tokens, and the renewal of a login.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use semel_kafka_gateway::{Config, Identity, LoginPolicy, Rejection, Security, Users, Verification};
use semel_kafka_wire::{
    ApiKey, ErrorCode, Response,
    messages::{
        SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
    },
};
use semel_sasl::{Bearer, Credential, Mechanism, scram_client::ScramClient};
use tokio::time::{Instant, sleep};

use crate::support::{Client, Running, Toy, bytes, metadata, produce, start_secured};

const DELAY: Duration = Duration::from_millis(50);
const HOUR: Duration = Duration::from_secs(3600);

/// Every password is `pencil`. A token is `USER.MICROSECONDS`, with any padding behind a further dot.
struct Everybody;

impl Users for Everybody {
    fn mechanisms(&self) -> &[Mechanism] {
        &[Mechanism::Sha256]
    }

    fn credential(&self, _: &str, mechanism: Mechanism) -> Option<Credential> {
        Credential::of_password(mechanism, b"pencil", b"salt").ok()
    }

    fn nonce(&self) -> u128 {
        7
    }

    fn policy(&self) -> LoginPolicy {
        let (failure_delay, lifetime_max) = (DELAY, Some(HOUR));
        LoginPolicy {
            requires_sasl: true,
            has_plain: true,
            has_oauthbearer: true,
            failure_delay,
            lifetime_max,
        }
    }

    fn verify_token(&self, bearer: Bearer) -> Verification {
        Box::pin(async move {
            sleep(Duration::from_millis(5)).await;
            match bearer.token().split('.').collect::<Vec<_>>()[..] {
                [user, micros, ..] => Ok(Identity {
                    user: user.into(),
                    lifetime: micros.parse().ok().map(Duration::from_micros),
                }),
                ["down"] => Err(Rejection::Unavailable("no keys".to_owned())),
                _ => Err(Rejection::Denied("forged".to_owned())),
            }
        })
    }
}

async fn start() -> (Toy, Running) {
    let toy = Toy { has_sasl: true, ..Toy::new(b"") };
    let security = Security { tls: None, users: Some(Arc::new(Everybody)) };
    let server = start_secured(Config::default(), &toy, security).await;
    (toy, server)
}

fn handshake(version: i16, mechanism: &str) -> Vec<u8> {
    bytes(100, version, SaslHandshakeRequest { mechanism: mechanism.into() })
}

fn authenticate(message: &str) -> Vec<u8> {
    bytes(101, 2, SaslAuthenticateRequest { auth_bytes: Bytes::copy_from_slice(message.as_bytes()) })
}

fn bare(message: &str) -> Vec<u8> {
    [&(message.len() as u32).to_be_bytes(), message.as_bytes()].concat()
}

fn bearer(token: &str) -> String {
    format!("n,,\x01auth=Bearer {token}\x01\x01")
}

fn login(token: &str) -> Vec<u8> {
    [handshake(1, "OAUTHBEARER"), authenticate(&bearer(token))].concat()
}

impl Client {
    async fn shaken(&mut self) -> SaslHandshakeResponse {
        let Some((_, Response::SaslHandshake(response))) = self.response(ApiKey::SaslHandshake, 1).await
        else {
            panic!("no answer to the handshake")
        };
        response
    }

    async fn authenticated(&mut self) -> SaslAuthenticateResponse {
        let Some((_, Response::SaslAuthenticate(response))) =
            self.response(ApiKey::SaslAuthenticate, 2).await
        else {
            panic!("no answer to the token")
        };
        response
    }

    async fn logged_in(&mut self) -> SaslAuthenticateResponse {
        assert_eq!(self.shaken().await.error_code, ErrorCode::None);
        self.authenticated().await
    }

    /// The second step of a token's rejection; gives the message.
    async fn acknowledge(&mut self) -> String {
        self.send(&[authenticate("\x01"), metadata(9)].concat()).await;
        let response = self.authenticated().await;
        assert_eq!(response.error_code, ErrorCode::SaslAuthenticationFailed);
        assert!(self.is_closed().await);
        response.error_message.unwrap().to_string()
    }
}

#[tokio::test]
async fn requests_behind_a_large_token_wait_for_its_verdict() {
    let (toy, server) = start().await;
    let mut client = server.connect().await;
    client.send(&[login(&format!("bob.x.{}", "x".repeat(60_000))), metadata(1)].concat()).await;
    assert_eq!(client.logged_in().await.session_lifetime_ms, 3_600_000);
    assert_eq!(client.metadata().await, Some(1));
    assert_eq!(
        toy.charged.lock().unwrap().iter().map(|(user, _)| user.as_str()).collect::<Vec<_>>(),
        ["bob"]
    );

    let mut client = server.connect().await;
    client.send(&[login("forged"), metadata(1)].concat()).await;
    assert_eq!(client.logged_in().await.auth_bytes, Bearer::REJECTION);
    assert!(client.is_closed().await);
    assert_eq!(toy.calls(), 1);
}

#[tokio::test]
async fn a_bad_token_fails_late_and_in_two_steps_and_an_outage_is_no_denial() {
    let (_, server) = start().await;
    let (mut client, began) = (server.connect().await, Instant::now());
    client.send(&login("forged")).await;
    let response = client.logged_in().await;
    assert!(began.elapsed() >= DELAY);
    assert_eq!((response.error_code, response.auth_bytes), (ErrorCode::None, Bearer::REJECTION.into()));
    assert_eq!(client.acknowledge().await, "authentication failed: forged");

    let mut client = server.connect().await;
    client.send(&login("down")).await;
    client.shaken().await;
    assert!(client.is_closed().await);
    for result in ["denied", "unavailable"] {
        let labels = format!(r#"{{listener="PLAINTEXT",mechanism="OAUTHBEARER",result="{result}"}}"#);
        assert_eq!(server.metric(&format!("semel_kafka_logins_total{labels}")), 1);
    }
}

#[tokio::test]
async fn plain_is_not_offered_without_tls() {
    let (_, server) = start().await;
    let mut client = server.connect().await;
    client.send(&handshake(1, "PLAIN")).await;
    let response = client.shaken().await;
    assert_eq!(response.error_code, ErrorCode::UnsupportedSaslMechanism);
    assert_eq!(
        response.mechanisms,
        ["SCRAM-SHA-256".into(), "OAUTHBEARER".into()] as [semel_kafka_wire::KString; 2]
    );
    assert!(client.is_closed().await);
}

#[tokio::test]
async fn after_version_0_tokens_are_bare_and_a_failure_only_closes() {
    let (toy, server) = start().await;
    for password in ["pencil", "pen"] {
        let (mut client, scram) =
            (server.connect().await, ScramClient::new(Mechanism::Sha256, "bob", "mine"));
        client.send(&[handshake(0, "SCRAM-SHA-256"), bare(&scram.client_first())].concat()).await;
        client.shaken().await;
        let last = scram.client_final(password.as_bytes(), &client.frame().await.unwrap()).unwrap();
        client.send(&[bare(&last), metadata(1)].concat()).await;
        assert_eq!(client.frame().await.is_some_and(|token| token.starts_with(b"v=")), password == "pencil");
        assert_eq!(client.metadata().await.is_some(), password == "pencil");
    }
    for (message, is_let_in) in [(bearer("bob.x"), true), (bearer("forged"), false), (String::new(), false)] {
        let mut client = server.connect().await;
        client.send(&[handshake(0, "OAUTHBEARER"), bare(&message)].concat()).await;
        client.shaken().await;
        assert_eq!(client.frame().await, is_let_in.then(Bytes::new));
    }
    assert_eq!(toy.calls(), 1);
}

#[tokio::test]
async fn an_expired_login_serves_nothing_until_it_is_renewed() {
    let (toy, server) = start().await;
    for renews in [false, true] {
        let mut client = server.connect().await;
        client.send(&login("bob.1")).await;
        assert_eq!(client.logged_in().await.session_lifetime_ms, 1, "0 would mean for ever");
        sleep(Duration::from_millis(5)).await;
        if renews {
            client.send(&login("bob.x")).await;
            assert_eq!(client.logged_in().await.session_lifetime_ms, 3_600_000);
        }
        client.send(&metadata(1)).await;
        assert_eq!(client.metadata().await.is_some(), renews);
    }
    assert_eq!(toy.calls(), 1);
}

#[tokio::test]
async fn a_request_that_waits_is_answered_whatever_becomes_of_the_login() {
    for next in ["bob.1", "bob.x", "eve.x", "forged"] {
        let (toy, server) = start().await;
        let mut client = server.connect().await;
        client.send(&[login("bob.x"), produce(1, -1, 1), login(next)].concat()).await;
        client.logged_in().await;
        sleep(2 * DELAY).await;
        toy.gate.send_replace(1);
        assert_eq!(client.produced().await, Some((1, 1)));
        let is_rejected = !client.logged_in().await.auth_bytes.is_empty();
        assert_eq!(is_rejected, !next.starts_with("bob"));
        if next == "eve.x" {
            assert!(client.acknowledge().await.contains("cannot change its user"));
        } else {
            sleep(Duration::from_millis(5)).await;
            client.send(&metadata(2)).await;
            assert_eq!(client.metadata().await.is_some(), next == "bob.x", "{next}");
        }
    }
}

#[tokio::test]
async fn a_renewal_keeps_the_mechanism() {
    let (_, server) = start().await;
    let mut client = server.connect().await;
    client.send(&[login("bob.x"), handshake(1, "SCRAM-SHA-256"), metadata(1)].concat()).await;
    client.logged_in().await;
    assert_eq!(client.shaken().await.error_code, ErrorCode::UnsupportedSaslMechanism);
    assert!(client.is_closed().await);
}
