//! The HTTP API, the schema registry and the console have the same rules for hosts, origins and passwords.

use std::process::Command;

use anyhow::{Context as _, Result};
use semel_tests::node::{Dev, binary};
use semel_tests::{tools, wait};

use crate::logins::{LIMIT, Secrets};

/// The URLs of the console, the registry and the HTTP API.
fn urls(node: &mut Dev) -> Result<[String; 3]> {
    let mut url = |prefix: &str| {
        let announced = |line: &str| Some(line.strip_prefix(prefix)?.trim_end_matches('/').to_owned());
        node.process()?.line(prefix, LIMIT, announced)
    };
    Ok([url("semel console ")?, url("semel registry ")?, url("semel rest ")?])
}

/// The response with its head, followed by its status.
fn curl(secrets: &Secrets, words: &str) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.args(["-sSi", "--noproxy", "*", "-w%{http_code}", "--cacert", &secrets.path("ca.crt")]);
    curl.args(words.split_whitespace());
    tools::run(curl, None, LIMIT)?.ok()
}

/// A node with SCRAM as its only mechanism, at which Alice's password is `pencil`.
fn scram_node(secrets: &Secrets, has_tls: bool, flags: &str) -> Result<Dev> {
    let tls = if has_tls { format!("--tls-dir={}", secrets.path("")) } else { String::new() };
    let node = secrets.node(&format!("--set=sasl.enabled.mechanisms=SCRAM-SHA-512 {tls} {flags}"))?;
    std::fs::write(secrets.path("password"), "pencil")?;
    let mut semel = Command::new(binary("semel")?);
    semel.current_dir(secrets.path("")).arg(format!("--server={}", node.addresses().grpc));
    let words = format!("{tls} --node-secret-file=node.secret user set alice --password-file=password");
    semel.args(words.split_whitespace());
    tools::run(semel, None, LIMIT)?.ok()?;
    Ok(node)
}

#[test]
fn every_server_accepts_the_same_hosts_and_origins() -> Result<()> {
    let secrets = Secrets::new()?;
    for has_tls in [false, true] {
        let mut node = scram_node(&secrets, has_tls, "")?;
        let [console, registry, rest] = urls(&mut node)?;
        for (url, error_format) in [
            (format!("{console}/api/session"), r#""code":"FORBIDDEN""#),
            (format!("{registry}/subjects"), r#""error_code":403"#),
            (format!("{rest}/openapi.json"), "_NOT_ALLOWED"),
        ] {
            for (headers, is_accepted) in [
                ("-HHost:", true),
                ("-HHost:semel", true),
                ("-HHost:semel.prod.svc:80", true),
                ("-HHost:host.docker.internal", true),
                ("-HHost:other.example", has_tls),
                ("-HHost:semel -HOrigin:https://semel -HSec-Fetch-Site:same-origin", true),
                ("-HHost:semel -HOrigin:http://semel", !has_tls),
                ("-HHost:semel -HOrigin:https://semel:3000", false),
                ("-HOrigin:https://other.example", false),
                ("-HOrigin:null", false),
                ("-HSec-Fetch-Site:cross-site", false),
            ] {
                let response = curl(&secrets, &format!("-ualice:pencil {headers} {url}"))?;
                let (status, text) = if is_accepted { ("200", "") } else { ("403", error_format) };
                assert!(response.ends_with(status) && response.contains(text), "{url} {headers}: {response}");
            }
        }
        for page in [format!("{console}/topics"), format!("{registry}/subjects")] {
            let link = format!("-ualice:pencil -HSec-Fetch-Site:cross-site -HSec-Fetch-Dest:document {page}");
            assert!(curl(&secrets, &link)?.ends_with("200"), "{page}");
        }
        let probe = format!("--http2-prior-knowledge -HHost:other.example {}/livez", node.addresses().http);
        assert!(curl(&secrets, &probe)?.ends_with("200"));
    }
    Ok(())
}

#[test]
fn every_server_enforces_its_limit_on_headers() -> Result<()> {
    let secrets = Secrets::new()?;
    let mut node = scram_node(&secrets, false, "")?;
    let [console, registry, rest] = urls(&mut node)?;
    let file = secrets.path("header");
    for (url, limit) in [
        (format!("{console}/api/session"), 64 << 10),
        (format!("{registry}/subjects"), 64 << 10),
        (format!("{rest}/openapi.json"), 64 << 10),
        (format!("{}/livez", node.addresses().http), 408 << 10),
    ] {
        // curl's own headers take less than 300 bytes.
        for (bytes, status) in [(limit - 300, "200"), (limit, "431")] {
            std::fs::write(&file, format!("x-padding: {}", "a".repeat(bytes)))?;
            let response = curl(&secrets, &format!("-ualice:pencil -H@{file} {url}"))?;
            assert!(response.ends_with(status), "{url} with {bytes} bytes: {response}");
        }
    }
    Ok(())
}

#[test]
fn with_scram_alone_basic_works_over_tls_and_on_loopback() -> Result<()> {
    let secrets = Secrets::new()?;
    let empty_message = secrets.path("message");
    std::fs::write(&empty_message, [0; 5])?;
    for (has_tls, interface, is_accepted) in
        [(true, "0.0.0.0", true), (false, "127.0.0.1", true), (false, "0.0.0.0", false)]
    {
        let mut node =
            scram_node(&secrets, has_tls, &format!("--rest={interface}:0 --registry={interface}:0"))?;
        let [_, registry, rest] = urls(&mut node)?;
        let call = |password: &str, words: &str| curl(&secrets, &format!("-ualice:{password} {words}"));
        let who_am_i = format!(
            "--http2-prior-knowledge -Hcontent-type:application/grpc --data-binary @{empty_message} \
             {}://{}/semel.v1.AuthenticationService/WhoAmI",
            rest.split(':').next().context("a scheme")?,
            node.addresses().grpc
        );
        wait::until("a login", LIMIT, || {
            Ok(call("pencil", &who_am_i)?.contains("User:alice").then_some(()))
        })?;
        assert!(call("pen", &who_am_i)?.contains("grpc-status: 16"));

        let topic = format!("{rest}/v1/topics/absent");
        let (right, wrong) = (call("pencil", &topic)?, call("pen", &topic)?);
        assert!(right.contains(if is_accepted { "UNKNOWN_TOPIC" } else { "needs a TLS" }), "{right}");
        assert!(wrong.ends_with("401") && wrong.contains("Basic realm") == is_accepted, "{wrong}");

        // The registry's clients cannot use SCRAM, and may know it by any name.
        let host = if interface == "0.0.0.0" { "semel-registry.prod" } else { "semel" };
        let subjects = format!("-HHost:{host} {registry}/subjects");
        assert!(call("pencil", &subjects)?.ends_with("200") && call("pen", &subjects)?.ends_with("401"));
    }
    Ok(())
}
