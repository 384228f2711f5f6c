use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use clap::Parser;
use x509_parser::pem::Pem;

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    arguments: Arguments,
}

fn setup(dir: &Path, line: &str) -> Result<String, String> {
    let words = ["setup", "--dir", dir.to_str().unwrap()].into_iter().chain(line.split(' '));
    let Line { arguments } = Line::try_parse_from(words).map_err(|error| error.to_string())?;
    run(&arguments, false).map_err(|error| format!("{error:#}"))
}

fn text(dir: &Path, name: &str) -> String {
    fs::read_to_string(dir.join(name)).unwrap()
}

/// Its subject and alternative names, if a CA of its `ca.crt` has signed it.
fn verified(dir: &Path, owner: &str) -> Option<String> {
    let [own, trusted] = ["tls.crt", "ca.crt"].map(|name| {
        Pem::iter_from_buffer(text(dir, &format!("{owner}/tls/{name}")).as_bytes())
            .map(Result::unwrap)
            .collect::<Vec<_>>()
    });
    let own = own[0].parse_x509().unwrap();
    trusted.iter().find(|ca| own.verify_signature(Some(ca.parse_x509().unwrap().public_key())).is_ok())?;
    Some(format!(
        "{} {:?}",
        own.subject(),
        own.subject_alternative_name().unwrap().map(|names| &names.value.general_names)
    ))
}

#[test]
fn renewal_and_rotation_keep_every_name() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    setup(dir, "init A.example 192.0.2.2 2001:db8::3").unwrap();
    setup(dir, "certificate billing").unwrap();
    let all = || {
        ["a.example", "192.0.2.2", "2001:db8::3", "admin", "billing"]
            .map(|owner| verified(dir, owner).unwrap())
    };
    let (before, key) = (all(), text(dir, "admin/tls/tls.key"));
    assert!(
        before[0].starts_with("CN=semel-node") && before[1].contains("IPAddress([192, 0, 2, 2])"),
        "{before:?}"
    );

    setup(dir, "rotate-ca").unwrap();
    assert_eq!(all(), before);
    assert!(setup(dir, "rotate-ca --finish").unwrap_err().contains("is from the old CA"));
    setup(dir, "renew").unwrap();
    setup(dir, "rotate-ca --finish").unwrap();
    assert_eq!(all(), before);
    assert_eq!(text(dir, "billing/tls/ca.crt").matches("BEGIN").count(), 1);
    assert_ne!(text(dir, "admin/tls/tls.key"), key);
    for (name, mode) in [("ca.key", 0o600), ("admin/tls/tls.key", 0o600), ("a.example/broker.toml", 0o644)] {
        assert_eq!(fs::metadata(dir.join(name)).unwrap().permissions().mode() & 0o777, mode, "{name}");
    }
}

#[test]
fn later_hosts_join_and_edits_stay() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    setup(dir, "init a b c d").unwrap();
    let edited = format!("# Ours.\r\n{}", text(dir, "a/controller.toml").replace('\n', "\r\n"));
    fs::write(dir.join("a/controller.toml"), edited).unwrap();
    let listeners = "advertised.listeners = \"IN://d:9092\"\n";
    fs::write(dir.join("d/broker.toml"), text(dir, "d/broker.toml") + listeners).unwrap();
    setup(dir, "add e").unwrap();
    assert!(text(dir, "e/broker.toml").contains("\"advertised.listeners\" = \"IN://e:9092\"\n"));
    fs::remove_file(dir.join("b/broker.toml")).unwrap();
    assert!(setup(dir, "add f").unwrap_err().contains("--id"));
    assert!(text(dir, "e/broker.toml").starts_with("node-id = 5\n"));
    let joins = |host| {
        text(dir, &format!("{host}/controller.toml")).contains(r#"join = ["a:9191", "b:9191", "c:9191"]"#)
    };
    assert_eq!(["a", "c", "d", "e"].map(joins), [false, false, true, true]);
    for _ in 0..2 {
        setup(dir, "started").unwrap();
        assert!(["a", "b", "c"].into_iter().all(joins));
    }
    assert!(text(dir, "a/controller.toml").starts_with("# Ours.\n"));
}

#[test]
fn a_mistake_changes_nothing() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let dir = folder.path();
    let refused = |line, why| assert!(setup(dir, line).is_err_and(|said| said.contains(why)), "{line}");
    refused("renew", "ca.key is missing");
    refused("init a b A", "given twice");
    for line in ["init a,b,c", "init a:9092", "init ../a", "init 192.0.2.300", "init a..b"] {
        refused(line, "expected one host name");
    }
    assert_eq!(fs::read_dir(dir).unwrap().count(), 0);

    setup(dir, "init a").unwrap();
    let before = text(dir, "a/tls/tls.key");
    refused("init b", "already has a cluster");
    refused("add a", "exists already");
    refused("add b --id 1", "the host a has the id 1");
    refused("certificate semel-node", "is a node's");
    setup(other.path(), "init z").unwrap();
    fs::rename(other.path().join("z"), dir.join("z")).unwrap();
    refused("renew", "is not in ca.crt");
    assert_eq!(text(dir, "a/tls/tls.key"), before);
}
