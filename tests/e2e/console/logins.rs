//! People log in, by password or at a provider, and act under their own ACLs.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, Result, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use semel_tests::node::binary;
use semel_tests::{clock, tools, wait};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::browser::{Browser, each};
use super::{FEW_SHARDS, LIMIT, console};
use crate::logins::{Secrets, signed};

#[test]
fn users_act_under_their_own_acls() -> Result<()> {
    let secrets = Secrets::new()?;
    // The console is given the folder with the nodes' certificate, and must not lend it to visitors.
    let tls = format!("--tls-dir={}", secrets.path(""));
    let node = secrets.node(&format!(
        "{tls} {} --set=sasl.enabled.mechanisms=SCRAM-SHA-256 --set=semel.node.principals=CN=tls,OU=Nodes --set=super.users=User:admin \
         --set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        FEW_SHARDS.join(" ")
    ))?;
    fs::write(secrets.path("password"), "pencil")?;
    let mut set = Command::new(binary("semel")?);
    set.args([
        &format!("--server={}", node.addresses().grpc),
        &tls,
        "user",
        "set",
        "admin",
        "--password-file",
        &secrets.path("password"),
    ]);
    tools::run(set, None, LIMIT)?.ok()?;
    let (_process, mut admin) = console(&node, &[&tls])?;
    let mut alice = admin.clone();

    let session = admin.get("session")?;
    assert_eq!((&session["authenticated"], &session["loginMethods"]), (&json!(false), &json!(["scram"])));
    for path in ["topics", "traffic", "records?topic=open"] {
        assert_eq!(admin.open(path)?.failure()?, "401 LOGIN_REQUIRED", "{path}");
    }
    let login = |user, password| json!({"user": user, "password": password});
    assert_eq!(admin.try_post("login", &login("admin", "pen"))?.failure()?, "401 LOGIN_REQUIRED");
    let admin_token = admin.post("login", &login("admin", "pencil"))?["csrfToken"].take();
    for name in ["open", "secret"] {
        admin.post("topic/create", &json!({"name": name}))?;
        admin.post("records/produce", &json!({"topic": name, "value": {"text": name}}))?;
    }
    admin.post("user/set", &json!({"name": "alice", "password": "paper"}))?;
    let acl = json!({
        "principal": "User:alice", "host": "*", "permission": "allow", "operation": "read", "resourceType": "topic",
        "patternType": "literal", "name": "open",
    });
    admin.post("acl/create", &acl)?;
    assert_eq!(admin.get("acls")?["rows"], json!([acl]));
    assert_eq!(each(&admin.get("users")?["rows"], "/name"), json!(["admin", "alice"]));
    admin.get("traffic")?;

    assert_eq!(alice.post("login", &login("alice", "paper"))?["principal"], "User:alice");
    assert_eq!(each(&alice.get("topics")?["rows"], "/name"), json!(["open"]));
    assert_eq!(each(&alice.get("records?topic=open")?["records"], "/value/text"), json!(["open"]));
    for path in [
        "records?topic=secret",
        "records/export?topic=secret&format=csv",
        "traffic",
        "health",
        "shards",
        "acls",
        "users",
    ] {
        assert_eq!(alice.open(path)?.status, 403, "{path}");
    }
    let delete = json!({"name": "open", "confirm": "open"});
    assert_eq!(alice.try_post("topic/delete", &delete)?.failure()?, "403 TOPIC_AUTHORIZATION_FAILED");
    let borrowed = [("x-csrf-token", admin_token.as_str().context("a token")?)];
    assert_eq!(alice.send("POST", "/api/logout", &borrowed, "{}")?.failure()?, "403 FORBIDDEN");

    let mut live = alice.open("records/follow?topic=open")?;
    admin.post("acl/delete", &acl)?;
    assert_eq!(live.event("error")?["error"]["code"], "TOPIC_AUTHORIZATION_FAILED");
    admin.post("user/delete", &json!({"name": "alice", "confirm": "alice"}))?;

    let (mut live, mut copy) = (admin.open("records/follow?topic=open")?, admin.clone());
    admin.post("logout", &json!({}))?;
    assert_eq!(live.event("error")?["error"]["code"], "LOGIN_REQUIRED");
    assert_eq!(copy.open("topics")?.failure()?, "401 LOGIN_REQUIRED");
    Ok(())
}

/// What an identity provider has been told.
#[derive(Default)]
struct Issuer {
    url: String,
    challenge: String,
    refreshes: u32,
}

impl Issuer {
    /// Serves on loopback for as long as the test runs.
    fn start() -> Result<Arc<Mutex<Self>>> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let issuer = Arc::new(Mutex::new(Self {
            url: format!("http://{}", listener.local_addr()?),
            ..Self::default()
        }));
        let shared = Arc::clone(&issuer);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                shared.lock().expect("nobody panics").serve(&stream).expect("the console speaks HTTP");
            }
        });
        Ok(issuer)
    }

    fn serve(&mut self, mut stream: &TcpStream) -> Result<()> {
        let mut reader = BufReader::new(stream);
        let head: Vec<_> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let length =
            head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
        let mut body = String::new();
        reader.take(length).read_to_string(&mut body)?;
        let is_client =
            head.contains(&format!("authorization: Basic {}", STANDARD.encode("console:s%3Acret")));
        let (status, body) = match self.respond(&head[0], is_client, &fields(&body)) {
            Some(body) => (200, body.to_string()),
            None => (400, json!({"error": "invalid_grant"}).to_string()),
        };
        Ok(write!(stream, "HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{body}", body.len())?)
    }

    fn respond(&mut self, request: &str, is_client: bool, form: &BTreeMap<&str, &str>) -> Option<Value> {
        let url = &self.url;
        if request.starts_with("GET /.well-known/openid-configuration ") {
            return Some(
                json!({"issuer": url, "authorization_endpoint": format!("{url}/authorize"), "token_endpoint": format!("{url}/token")}),
            );
        }
        let is_granted = match form["grant_type"] {
            "authorization_code" => {
                form["code"] == "granted"
                    && URL_SAFE_NO_PAD.encode(Sha256::digest(form["code_verifier"])) == self.challenge
            }
            _ => {
                self.refreshes += 1;
                form["refresh_token"] == "again"
            }
        };
        let token = signed(
            json!({"iss": "issuer", "aud": "semel", "sub": "alice", "exp": clock::unix_ms() / 1000 + 600}),
        );
        (is_client && is_granted)
            .then(|| json!({"access_token": token, "expires_in": 1, "refresh_token": "again"}))
    }
}

fn fields(query: &str) -> BTreeMap<&str, &str> {
    query.split('&').filter_map(|field| field.split_once('=')).collect()
}

#[test]
fn a_login_at_a_provider_is_bound_to_its_browser_renewed_and_ends() -> Result<()> {
    let (secrets, issuer) = (Secrets::new()?, Issuer::start()?);
    let told = || issuer.lock().map_err(|_| anyhow!("the issuer has panicked"));
    let node = secrets.node("--set=sasl.enabled.mechanisms=OAUTHBEARER --no-console")?;
    fs::write(secrets.path("client.secret"), "s:cret\n")?;
    let (url, secret) = (told()?.url.clone(), secrets.path("client.secret"));
    let flags = ["--oidc-issuer", &url, "--oidc-client-id=console", "--oidc-client-secret-file", &secret];
    let begin = |browser: &mut Browser| {
        let response = browser.send("GET", "/auth/login?next=/topics", &[], "")?;
        let query = response
            .header("location")
            .strip_prefix(&format!("{url}/authorize?"))
            .context("the provider's address")?;
        fields(query)["code_challenge"].clone_into(&mut told()?.challenge);
        anyhow::Ok(fields(query)["state"].to_owned())
    };
    let finish = |browser: &mut Browser, state: &str, code: &str| {
        let response = browser.send("GET", &format!("/auth/callback?state={state}&code={code}"), &[], "")?;
        anyhow::Ok(response.header("location").to_owned())
    };

    let (_process, mut browser) = console(&node, &flags)?;
    let mut other = browser.clone();
    assert_eq!(browser.get("session")?["loginMethods"], json!(["oidc"]));
    begin(&mut other)?;
    let state = begin(&mut browser)?;
    assert!(finish(&mut other, &state, "granted")?.starts_with("/?loginError="));
    assert!(finish(&mut browser, &state, "guessed")?.contains("invalid_grant"));
    assert_eq!(finish(&mut browser, &state, "granted")?, "/topics");
    assert_eq!(browser.get("session")?["principal"], "User:alice");
    assert_eq!(other.open("topics")?.failure()?, "401 LOGIN_REQUIRED");
    wait::until("a renewal", LIMIT, || {
        browser.get("topics")?;
        Ok((told()?.refreshes > 0).then_some(()))
    })?;

    let (_process, mut browser) = console(&node, &[&flags[..], &["--session-lifetime=1s"]].concat())?;
    let state = begin(&mut browser)?;
    assert_eq!(finish(&mut browser, &state, "granted")?, "/topics");
    wait::until("the session's end", LIMIT, || Ok((browser.open("topics")?.status == 401).then_some(())))
}
