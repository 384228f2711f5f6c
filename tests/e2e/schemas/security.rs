//! Who may use the registry: logins, ACLs, TLS, and web pages.

use std::fs;
use std::process::Command;

use anyhow::Result;
use semel_model::Timestamp;
use semel_tests::node::Dev;
use semel_tests::{clock, tools, wait};
use serde_json::json;

use super::Registry;
use super::service::{LIMIT, semel, status};
use crate::logins::{Secrets, log, signed};

const AUTHORIZER: &str =
    "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

#[test]
fn users_act_under_their_own_acls() -> Result<()> {
    let secrets = Secrets::new()?;
    let mut node = secrets.node(&format!(
        "{AUTHORIZER} --set=sasl.enabled.mechanisms=SCRAM-SHA-256,OAUTHBEARER --set=super.users=User:admin"
    ))?;
    let (built_in, secret) = (Registry::of(node.process()?)?, secrets.path("node.secret"));
    let run = |words: &str| semel(&node, &format!("--node-secret-file={secret} {words}"));
    fs::write(secrets.path("password"), "pencil")?;
    for user in ["admin", "alice"] {
        run(&format!("user set {user} --password-file {}", secrets.path("password")))?;
    }
    run("acl add alice write --topic open")?;
    let toml = format!("[settings]\nsemel.node.secret.file = '{secret}'");
    let (_process, nobody) = Registry::spawn(node.addresses().grpc, node.scratch(), &toml)?;
    let token = |seconds: i64| {
        let claims = json!({"iss": "issuer", "aud": "semel", "sub": "alice", "exp": clock::unix_ms() / 1000 + seconds});
        nobody.with_header("authorization", &format!("Bearer {}", signed(claims)))
    };
    let (admin, alice) = (built_in.as_user("admin", "pencil"), nobody.as_user("alice", "pencil"));
    assert_eq!(admin.register("secret-value", "AVRO", "\"long\"")?, 1);
    assert_eq!(alice.register("open-value", "AVRO", "\"int\"")?, 2);
    for alice in [&alice, &token(600)] {
        assert_eq!(alice.get("/subjects")?, json!(["open-value"]));
        for request in [
            "/schemas/ids/1",
            "POST /subjects/secret-value/versions",
            "POST /subjects/other/versions",
            "DELETE /subjects/open-value",
        ] {
            assert_eq!(status(alice, request)?, 403, "{request}");
        }
    }

    let proof = semel_sasl::node::Secrets::parse(&fs::read(&secret)?)?
        .prove(semel_sasl::node::Purpose::Node, Timestamp(-clock::unix_ms()));
    let broker = nobody.with_header("semel-schema-reader", &proof);
    assert_eq!(
        [status(&broker, "/schemas/ids/1")?, status(&broker, "DELETE /subjects/open-value")?],
        [200, 403]
    );
    for refused in [
        &nobody,
        &built_in,
        &nobody.as_user("alice", "pen"),
        &token(-5),
        &nobody.with_header("semel-node", &proof),
    ] {
        assert_eq!(status(refused, "/schemas/ids/2")?, 401);
    }

    run("acl remove alice write --topic open --yes")?;
    assert_eq!(status(&alice, "/subjects/open-value/versions")?, 403);
    run("user delete alice --yes")?;
    wait::until("the end of the login", LIMIT, || Ok((status(&alice, "/subjects")? == 401).then_some(())))?;
    let is_audit =
        |line: &str| line.contains("POST /subjects/secret-value/versions") && line.contains("user admin at");
    wait::until("the audit line", LIMIT, || Ok(log(&node)?.lines().any(is_audit).then_some(())))
}

#[test]
fn with_tls_a_caller_needs_a_certificate_or_a_login() -> Result<()> {
    let secrets = Secrets::new()?;
    let tls = format!("--tls-dir={}", secrets.path(""));
    let with_acls = [
        &tls,
        AUTHORIZER,
        "--set=ssl.client.auth=required",
        "--set=semel.node.principals=CN=tls,OU=Nodes",
        "--set=super.users=User:CN=shop,OU=Services",
    ];
    for (arguments, of_guest) in [(&with_acls[..1], "200"), (&with_acls[..], "403")] {
        let mut node = Dev::start_with(arguments)?;
        let url = format!("https://{}/config", Registry::of(node.process()?)?.address);
        for (certificate, expected) in
            [(None, "401"), (Some("tls"), "200"), (Some("shop"), "200"), (Some("guest"), of_guest)]
        {
            let mut curl = Command::new("curl");
            curl.args([
                "-sS",
                "--noproxy",
                "*",
                "-w",
                "%{http_code}",
                "--cacert",
                &secrets.path("ca.crt"),
                &url,
            ]);
            curl.args(["-XPUT", "-Hcontent-type:application/json", r#"-d{"compatibility":"FULL"}"#]);
            if let Some(path) = certificate.map(|name| secrets.path(name)) {
                curl.args(["--cert", &format!("{path}.crt"), "--key", &format!("{path}.key")]);
            }
            let output = tools::run(curl, None, LIMIT)?.ok()?;
            assert!(output.ends_with(expected), "{certificate:?}: {output}");
        }
    }
    Ok(())
}

#[test]
fn web_pages_and_oversized_bodies_are_refused() -> Result<()> {
    // At most one of the two gets the default port.
    let (mut first, mut second) = (Dev::start()?, Dev::start()?);
    let registry = Registry::of(second.process()?)?;
    assert_ne!(Registry::of(first.process()?)?.url(), registry.url());
    for (header, value, expected) in [
        ("origin", "https://page.example", 403),
        ("host", "page.example", 403),
        ("content-length", "1000000000", 413),
    ] {
        let sender = registry.with_header(header, value).with_header("expect", "100-continue");
        assert_eq!(status(&sender, "POST /subjects/s/versions")?, expected, "{header}");
    }
    assert_eq!(registry.get("/subjects")?, json!([]));
    Ok(())
}
