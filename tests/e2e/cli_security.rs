//! The command line and the Rust client at a node with logins and ACLs: each kind of login, the presets, and revoked rights.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
    SigningKey as _,
};
use semel_env::{Clock as _, RealClock};
use semel_tests::node::{Dev, Process, binary};
use semel_tests::tools::{self, Output};
use semel_tests::wait;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::java_eos::{STREAMS_TOPICS, await_verdict, start_streams};

const LIMIT: Duration = Duration::from_secs(120);
const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const SCRAM: &str = "--set=sasl.enabled.mechanisms=SCRAM-SHA-512";
const AS_NODE: &str = "--node-secret-file node.secret";

/// A node with ACLs, and the folder in which commands run.
struct Secured {
    node: Dev,
    dir: TempDir,
    /// Flags of every command.
    flags: &'static str,
}

impl Secured {
    fn start(dir: TempDir, flags: &'static str, arguments: &[&str]) -> Result<Self> {
        let secret = dir.path().join("node.secret");
        fs::write(&secret, "a secret of more than sixteen bytes\n")?;
        fs::write(dir.path().join("password"), "\u{feff}pencil\r\n")?;
        let own =
            [format!("--set=semel.node.secret.file={}", secret.display()), format!("--set={AUTHORIZER}")];
        let node = Dev::start_with(&[&own.each_ref().map(String::as_str)[..], arguments].concat())?;
        Ok(Self { node, dir, flags })
    }

    /// With SCRAM, these users and these topics.
    fn with(users: &[&str], topics: &[&str]) -> Result<Self> {
        let secured = Self::start(TempDir::new()?, "", &[SCRAM])?;
        for user in users {
            secured.admin(&format!("user set {user} --password-file password"))?;
        }
        for topic in topics {
            secured.admin(&format!("topic create {topic} -p 1"))?;
        }
        Ok(secured)
    }

    fn write(&self, name: &str, text: &str) -> Result<PathBuf> {
        let path = self.dir.path().join(name);
        fs::write(&path, text)?;
        Ok(path)
    }

    fn command(&self, words: &str) -> Result<Command> {
        let mut command = Command::new(binary("semel")?);
        command.current_dir(self.dir.path()).env("XDG_CONFIG_HOME", self.dir.path());
        command.arg(format!("--server={}", self.node.addresses().grpc));
        command.args(self.flags.split_whitespace()).args(words.split_whitespace());
        Ok(command)
    }

    fn run(&self, words: &str, input: &str) -> Result<Output> {
        tools::run(self.command(words)?, Some(&self.write("input", input)?), LIMIT)
    }

    fn admin(&self, words: &str) -> Result<String> {
        self.run(&format!("{AS_NODE} {words}"), "")?.ok().context(words.to_owned())
    }

    fn json(&self, words: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.admin(&format!("{words} --output json"))?)?)
    }

    fn by(&self, user: &str, words: &str, input: &str) -> Result<Output> {
        self.run(&format!("--user {user} --password-file password {words}"), input)
    }

    fn spawn(&self, name: &str, words: &str) -> Result<Process> {
        Process::spawn(name, self.command(words)?, &self.dir.path().join(format!("{name}.log")))
    }

    fn check_nothing_was_denied(&self) -> Result<()> {
        let log = fs::read_to_string(self.node.scratch().join("node.log"))?;
        let denials: Vec<_> =
            log.lines().filter(|line| line.contains(r#"event="denied""#)).take(10).collect();
        ensure!(denials.is_empty(), "{denials:#?}");
        Ok(())
    }
}

fn fails_with(said: &Output, expected: &[&str]) -> Result<()> {
    let is_said = expected.iter().all(|words| said.stderr.contains(words));
    ensure!(said.code == Some(1) && is_said, "expected {expected:?}, got {:?}: {}", said.code, said.stderr);
    Ok(())
}

/// The folders `node` and `carol` with certificates of one CA, and `ca` with that CA alone.
fn make_certificates(dir: &TempDir) -> Result<()> {
    let named = |mut params: CertificateParams, name: &str| {
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    };
    let mut ca = named(CertificateParams::default(), "ca");
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;
    for name in ["node", "carol", "ca"] {
        let folder = dir.path().join(name);
        fs::create_dir(&folder)?;
        fs::write(folder.join("ca.crt"), ca.pem())?;
        if name != "ca" {
            let key = KeyPair::generate()?;
            let certificate =
                named(CertificateParams::new(["127.0.0.1".to_owned()])?, name).signed_by(&key, &ca)?;
            fs::write(folder.join("tls.crt"), certificate.pem())?;
            fs::write(folder.join("tls.key"), key.serialize_pem())?;
        }
    }
    Ok(())
}

/// Signs tokens; its keys are in a file.
struct Issuer(KeyPair);

impl Issuer {
    /// Also returns the arguments of a node that trusts it.
    fn new(dir: &TempDir) -> Result<(Self, [String; 4])> {
        let (key, path) = (KeyPair::generate_for(&rcgen::PKCS_ED25519)?, dir.path().join("jwks.json"));
        let public =
            json!({"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": BASE64.encode(key.public_key_raw())});
        fs::write(&path, json!({"keys": [public]}).to_string())?;
        let url = format!("jwks.endpoint.url=file://{}", path.display());
        let settings = [&url, "expected.issuer=issuer", "expected.audience=semel", "clock.skew.seconds=0"];
        Ok((Self(key), settings.map(|setting| format!("--set=sasl.oauthbearer.{setting}"))))
    }

    fn token(&self, user: &str, lifetime_seconds: i64) -> Result<String> {
        let expiry = RealClock::new().now().get() / 1000 + lifetime_seconds;
        let parts = [
            json!({"alg": "EdDSA", "kid": "one"}),
            json!({"iss": "issuer", "aud": "semel", "sub": user, "exp": expiry}),
        ];
        let signed = parts.map(|part| BASE64.encode(part.to_string())).join(".");
        Ok(format!("{signed}.{}\n", BASE64.encode(self.0.sign(signed.as_bytes())?)))
    }
}

#[test]
fn each_kind_of_login_counts_at_brokers_and_coordinators() -> Result<()> {
    let dir = TempDir::new()?;
    make_certificates(&dir)?;
    let (issuer, trust) = Issuer::new(&dir)?;
    let tls = format!("--tls-dir={}", dir.path().join("node").display());
    let mechanisms = "--set=sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN,OAUTHBEARER";
    let arguments = [&trust.each_ref().map(String::as_str)[..], &[&tls, mechanisms]].concat();
    let mut secured = Secured::start(dir, "--tls-dir ca", &arguments)?;
    secured.admin("user set alice --password-file password")?;
    secured.write("token", &issuer.token("tom", 600)?)?;
    secured.write("expired", &issuer.token("tom", -600)?)?;
    secured.write("wrong", "another secret, as long as the first")?;
    secured.write("padded", "\u{feff}pencil\r\n   \r\n")?;

    secured.flags = "";
    for (login, principal) in [
        ("--tls-dir ca --user alice --password-file password", "User:alice"),
        ("--tls-dir ca --user alice --password-file password --mechanism scram-sha-256", "User:alice"),
        ("--tls-dir ca --user alice --password-file password --mechanism PLAIN", "User:alice"),
        ("--tls-dir ca --user alice --password-file padded", "User:alice"),
        ("--tls-dir ca --token-file token", "User:tom"),
        ("--tls-dir carol", "User:CN=carol"),
        ("--tls-dir ca --node-secret-file node.secret", "node"),
    ] {
        ensure!(
            secured.run(&format!("whoami {login}"), "")?.ok().context(login)?.trim() == principal,
            "{login}"
        );
        secured.run(&format!("group list {login}"), "")?.ok().context(login)?;
    }
    let mut by_variables = secured.command("whoami --tls-dir ca")?;
    by_variables.env("SEMEL_USER", "alice").env("SEMEL_PASSWORD", "pencil").env("SEMEL_TOKEN_FILE", "");
    ensure!(tools::run(by_variables, None, LIMIT)?.ok()? == "User:alice\n");

    for (login, advice) in [
        ("--tls-dir ca", "the cluster requires authentication"),
        ("--tls-dir ca --user alice --password-file wrong", "semel user set alice"),
        ("--tls-dir ca --user nobody --password-file password --mechanism PLAIN", "semel user set nobody"),
        ("--user alice --password-file password --mechanism PLAIN", "use TLS"),
        ("--tls-dir ca --token-file expired", "the token in expired is current"),
        ("--tls-dir ca --node-secret-file wrong", "the node secret is current"),
    ] {
        // A refusal that was retried would outlast the test.
        let said = secured.run(&format!("topic list --timeout 1h {login}"), "")?;
        fails_with(&said, &["SASL_AUTHENTICATION_FAILED", advice]).context(login)?;
    }
    secured.node.stop()
}

#[test]
fn each_preset_suffices_for_its_job_and_for_no_other() -> Result<()> {
    let mut secured = Secured::with(&["writer", "reader", "clerk"], &["in", "out"])?;
    secured.admin("acl grant writer --producer --topic in")?;
    secured.admin("acl grant reader --consumer --topic out --group readers")?;
    secured.admin("acl grant clerk --processor --from in --to out --group clerks --transactional-id clerk- --prefixed=transactional-id")?;

    secured.by("writer", "produce in", "one\ntwo\n")?.ok()?;
    let mut copy = secured
        .spawn("copy", "--user clerk --password-file password copy in out --group clerks --id clerk-1")?;
    let read = secured.by("reader", "consume out --group readers --isolation committed -c 2", "")?;
    ensure!(read.ok().with_context(|| copy.tail())? == "one\ntwo\n");
    ensure!(copy.stop()?.success(), "{}", copy.tail());
    ensure!(secured.by("reader", "consume out --from beginning -e", "")?.ok()? == "one\ntwo\n");
    secured.check_nothing_was_denied()?;

    for (user, words, refused) in [
        ("writer", "produce out", "TOPIC"),
        ("writer", "consume in --from beginning -e", "TOPIC"),
        ("writer", "topic delete --yes in", "TOPIC"),
        ("writer", "cluster status", "CLUSTER"),
        ("writer", "acl grant writer --producer --topic out", "CLUSTER"),
        ("reader", "consume in -e", "TOPIC"),
        ("reader", "consume out --group clerks -e", "GROUP"),
        ("clerk", "produce in", "TOPIC"),
        ("clerk", "copy in out --group clerks --id other", "TRANSACTIONAL_ID"),
        ("clerk", "copy in out --group readers --id clerk-2", "GROUP"),
    ] {
        let said = secured.by(user, &format!("{words} --timeout 1h"), "three\n")?;
        let expected =
            [&format!("{refused}_AUTHORIZATION_FAILED"), &format!("semel acl explain User:{user}")];
        fails_with(&said, &expected.map(String::as_str)).with_context(|| format!("{user}: {words}"))?;
    }
    fails_with(&secured.by("reader", "produce out", "three\n")?, &["_AUTHORIZATION_FAILED"])?;
    fails_with(&secured.by("clerk", "copy in out --id clerk-1", "")?, &["--group semel-copy:in:out"])?;
    ensure!(secured.by("writer", "topic list", "")?.ok()?.lines().count() == 2, "it sees its own topic only");
    secured.node.stop()
}

#[test]
fn an_open_consumer_stops_when_its_right_is_revoked() -> Result<()> {
    let mut secured = Secured::with(&["reader"], &["t"])?;
    secured.admin("acl grant reader --consumer --topic t --group g")?;
    // It still finds the topic afterwards, so that only the open reads can tell it.
    secured.admin("acl add reader describe --topic t")?;
    secured.run(&format!("{AS_NODE} produce t"), "before\n")?.ok()?;
    let mut consumers = Vec::new();
    for (name, words) in [("alone", "--from beginning"), ("member", "--group g")] {
        let mut consumer =
            secured.spawn(name, &format!("--user reader --password-file password consume t {words}"))?;
        consumer.line("the first record", LIMIT, |line| (line == "before").then_some(()))?;
        consumers.push(consumer);
    }
    secured.admin("acl remove --yes reader read --topic t")?;
    secured.run(&format!("{AS_NODE} produce t"), "afterwards\n")?.ok()?;
    for mut consumer in consumers {
        let (code, said) = (consumer.wait("its end", LIMIT)?.code(), consumer.tail());
        ensure!(
            code == Some(1) && said.contains("TOPIC_AUTHORIZATION_FAILED") && !said.contains("afterwards"),
            "{said}"
        );
    }
    secured.node.stop()
}

#[test]
fn open_consumers_outlive_their_logins_while_the_token_is_renewed() -> Result<()> {
    let dir = TempDir::new()?;
    let (issuer, trust) = Issuer::new(&dir)?;
    let own = ["--set=sasl.enabled.mechanisms=OAUTHBEARER", "--set=connections.max.reauth.ms=1500"];
    let mut secured = Secured::start(dir, "", &[&trust.each_ref().map(String::as_str)[..], &own].concat())?;
    secured.admin("topic create t -p 1")?;
    secured.admin("acl grant tom --consumer --topic t --group g")?;
    let renew = |seconds| {
        Ok::<_, anyhow::Error>(fs::rename(
            secured.write("next", &issuer.token("tom", seconds)?)?,
            secured.dir.path().join("token"),
        )?)
    };
    renew(600)?;
    let mut consumers = Vec::new();
    for (name, words) in [("alone", "--from beginning"), ("member", "--group g")] {
        consumers.push(secured.spawn(name, &format!("consume t --token-file token {words}"))?);
    }
    let mut deliver = |record: &str| {
        secured.run(&format!("{AS_NODE} produce t"), record)?.ok()?;
        consumers
            .iter_mut()
            .try_for_each(|consumer| consumer.line(record, LIMIT, |line| (line == record).then_some(())))
    };
    deliver("first")?;
    // Once this token has expired, every login from before it has ended too.
    secured.write("clock", &issuer.token("tom", 3)?)?;
    renew(900)?;
    wait::until("a token to expire", LIMIT, || {
        Ok((secured.run("whoami --token-file clock", "")?.code == Some(1)).then_some(()))
    })?;
    deliver("second")?;

    renew(-600)?;
    for mut consumer in consumers {
        let (code, said) = (consumer.wait("its end", LIMIT)?.code(), consumer.tail());
        ensure!(code == Some(1) && said.contains("SASL_AUTHENTICATION_FAILED"), "{said}");
    }
    secured.node.stop()
}

#[test]
fn rules_are_added_explained_replaced_and_removed() -> Result<()> {
    let mut secured = Secured::with(&["alice"], &[])?;
    let counts = |change: Value| ["created", "deleted"].map(|key| change[key].as_array().map(Vec::len));
    let explain =
        || secured.run(&format!("{AS_NODE} acl explain alice write --topic orders --output json"), "");
    let fix = || -> Result<()> {
        let said = explain()?;
        let access: Value = serde_json::from_str(&said.stdout).context(said.stderr)?;
        ensure!(said.code == Some(1) && access["allowed"] == false, "{access}");
        let fix =
            access["fix"].as_str().and_then(|fix| fix.strip_prefix("semel ")?.split(" --server").next());
        secured.admin(&fix.context("a command that mends it")?.replace("acl remove", "acl remove --yes"))?;
        explain()?.ok().map(drop)
    };
    fix()?;
    secured.admin("acl add alice all --topic ord --prefixed --deny")?;
    fix()?;
    let own = secured.by("alice", "acl explain alice describe --topic orders", "")?.ok()?;
    ensure!(own.starts_with("allowed: ") && own.contains("User:alice  allow"), "{own}");

    ensure!(
        counts(secured.json("acl grant alice --streams app --from orders --dry-run")?) == [Some(8), Some(0)]
    );
    secured.admin("acl add * read --topic o --prefixed --host 10.0.0.0/8")?;
    secured.admin("acl add alice describe,alter --cluster")?;
    ensure!(secured.json("acl list --topic orders")?.as_array().map(Vec::len) == Some(2));
    let rules = secured.json("acl list alice")?;
    secured.write("all.json", &rules.to_string())?;
    ensure!(counts(secured.json("acl replace --yes alice --file all.json")?) == [Some(0), Some(0)]);
    let fewer =
        json!([rules[0], {"operation": "read", "resource_type": "group", "name": "forged\nUser:root"}]);
    let printed =
        secured.run(&format!("{AS_NODE} acl replace --yes alice --file -"), &fewer.to_string())?.ok()?;
    ensure!(printed.lines().count() == 4 && printed.contains(r"forged\nUser:root"), "{printed}");
    secured.write("both.json", &json!({"alice": rules, "*": []}).to_string())?;
    ensure!(counts(secured.json("acl apply --yes both.json")?) == [Some(2), Some(2)]);
    ensure!(secured.json("acl list")? == rules);

    fails_with(
        &secured.run(&format!("{AS_NODE} acl remove --yes alice --topic orders --prefixed"), "")?,
        &["no such rule"],
    )?;
    secured.admin("acl remove --yes alice --topic orders --deny --if-exists")?;
    for (words, deleted) in [("--all --dry-run", 3), ("alter --cluster", 1), ("--all", 2)] {
        ensure!(
            counts(secured.json(&format!("acl remove --yes alice {words}"))?) == [Some(0), Some(deleted)],
            "{words}"
        );
    }

    secured.admin(
        "quota set --user alice --request-percentage 12.5% --controller-mutations 0.5 --producer-ids 100",
    )?;
    secured.admin("quota set --ip ::ffff:10.0.0.1 --connections 20")?;
    secured.admin("quota unset --user alice --controller-mutations")?;
    let quotas = secured.admin("quota list")?;
    ensure!(
        ["12.5 %", "100/h", "10.0.0.1", "20/s"].iter().all(|cell| quotas.contains(cell))
            && !quotas.contains("0.5"),
        "{quotas}"
    );
    secured.admin("quota unset --user alice")?;
    secured.admin("quota unset --ip 10.0.0.1")?;
    ensure!(secured.json("quota list")? == json!([]));
    secured.node.stop()
}

#[test]
fn a_streams_preset_that_covers_another_users_application_warns() -> Result<()> {
    let secured = Secured::with(&[], &[])?;
    let grant = |user: &str, application: &str| -> Result<String> {
        let words = format!("{AS_NODE} acl grant {user} --streams {application} --from orders");
        let said = secured.run(&words, "")?;
        ensure!(said.code == Some(0), "{}", said.stderr);
        Ok(said.stderr)
    };
    for (user, application) in [("bob", "shop-2"), ("bob", "shop-2-b"), ("carol", "shopping")] {
        ensure!(!grant(user, application)?.contains("warning"), "{application}");
    }
    let said = grant("alice", "shop")?;
    let expected =
        "User:alice can also delete the topics of User:bob, because the prefix shop- covers shop-2-";
    ensure!(said.contains(expected) && !said.contains("carol"), "{said}");
    let said = grant("dave", "shopping-cart")?;
    ensure!(said.contains("User:carol can also delete the topics of User:dave"), "{said}");
    Ok(())
}

#[test]
fn long_java_streams_run_exactly_once_with_their_preset() -> Result<()> {
    streams_run_with_their_preset("classic")
}

#[test]
fn long_java_streams_of_the_streams_protocol_do_too() -> Result<()> {
    streams_run_with_their_preset("streams")
}

/// Kafka's `StreamsSmokeTest`. It and its driver have no login, so they share the principal ANONYMOUS.
fn streams_run_with_their_preset(protocol: &str) -> Result<()> {
    let mut secured = Secured::start(TempDir::new()?, "", &[])?;
    // The driver also writes `fk`, which nothing reads.
    let topics = [&STREAMS_TOPICS[..], &["fk"]].concat();
    for topic in &topics {
        secured.admin(&format!("topic create {topic} -p 5"))?;
    }
    let topics = topics.join(",");
    secured.admin(&format!("acl grant ANONYMOUS --streams SmokeTest --from {topics} --to {topics}"))?;
    let (bootstrap, settings) =
        (secured.node.kafka().to_string(), format!("group.protocol={protocol}\nreplication.factor=1"));
    let start = |name, command| start_streams(&secured.dir.path().join(name), &bootstrap, &settings, command);
    let (mut instance, mut driver) = (start("instance", "process")?, start("driver", "run")?);
    let verdict = await_verdict(&mut driver).with_context(|| instance.tail());
    secured.check_nothing_was_denied()?;
    verdict?;
    instance.stop()?;
    secured.node.stop()
}
