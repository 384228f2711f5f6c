//! The flags of logins, ACLs and quotas, as far as no cluster decides.

use std::path::Path;

use super::*;
use crate::login::{self, LoginFlags};

fn parse(words: &str) -> Result<Cli, clap::Error> {
    crate::parse(["semel"].into_iter().chain(words.split_whitespace())).map(|(cli, _)| cli)
}

/// The login of a command, or its error.
fn login_of(words: &str, variables: LoginFlags, password: Option<&str>, profile: LoginFlags) -> String {
    let mut io = Io::fake(io::empty(), io::sink(), io::sink());
    let mut sources = parse(words).unwrap().global.login_sources;
    (sources.variables, sources.password, sources.profile) =
        (variables, password.map(str::to_owned), profile);
    match login::resolve(&sources, &mut io) {
        Ok(login) => login.credentials.map_or("none".to_owned(), |credentials| format!("{credentials:?}")),
        Err(failure) => failure.to_string(),
    }
}

#[test]
fn a_commands_own_flags_keep_their_meaning() {
    let cli = parse("--user admin --password-file own user set alice --password-file new").unwrap();
    assert_eq!(cli.global.login_sources.command_line.password_file.as_deref(), Some(Path::new("own")));
    assert!(format!("{:?}", cli.command).contains(r#"password_file: "new""#));
    let cli = parse("--password-file own user set alice --user admin").unwrap();
    assert_eq!(cli.global.login_sources.command_line.user.as_deref(), Some("admin"));
    assert!(format!("{:?}", cli.command).contains(r#"password_file: "-""#));

    assert!(!parse("quota set --user billing --produce 1MB").unwrap().global.has_login_flag());
    let cli = parse("--user admin quota set --client c --produce 1MB").unwrap();
    assert_eq!(cli.global.login_sources.command_line.user.as_deref(), Some("admin"));
    assert!(format!("{:?}", cli.command).contains(" user: None"));
    assert_eq!(
        parse("--user a topic --user b list --user c")
            .unwrap()
            .global
            .login_sources
            .command_line
            .user
            .as_deref(),
        Some("c")
    );
    assert!(parse("topic list --password pencil").is_err());
}

#[test]
fn flags_win_over_variables_and_those_over_the_profile() {
    let none = LoginFlags::default;
    let user = |name: &str| LoginFlags { user: Some(name.to_owned()), ..none() };
    let token = || LoginFlags { token_file: Some("t".into()), ..none() };
    for (words, variables, password, profile, expected) in [
        ("whoami", none(), Some("p"), none(), "none"),
        ("whoami --user a", token(), Some("p"), none(), r#"SCRAM-SHA-512 as "a""#),
        ("whoami --mechanism plain", user("a"), Some("p"), token(), r#"PLAIN as "a""#),
        ("whoami", token(), None, user("a"), "the token in t"),
        ("whoami", none(), None, token(), "the token in t"),
        ("whoami --user a", user("b"), Some("of b"), none(), "there is no password to log in as a"),
        ("whoami --user a", none(), Some("\r\n"), none(), "the password of user a is empty"),
        ("whoami --user a --token-file t", none(), None, none(), "more than one kind of login is given"),
        ("whoami --user=", token(), None, none(), "the user name is empty"),
        (
            "quota set --user a --password-file f --produce 1",
            token(),
            None,
            none(),
            "--password-file and --mechanism require --user",
        ),
    ] {
        assert_eq!(login_of(words, variables, password, profile), expected, "{words}");
    }
}

#[tokio::test]
async fn a_profile_keeps_one_login_and_no_secret() {
    let (fake, folder) = (FakeCluster::start(1).await, tempfile::tempdir().unwrap());
    let (path, token) = (folder.path().join("profiles.toml"), folder.path().join("token"));
    let utf16: Vec<u8> = "\u{feff}hunter2\r\n \r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&token, utf16).unwrap();
    fake.guard(|_, headers| {
        let has = |name, value| headers.get(name).is_some_and(|given| given == value);
        let refusal = v1::Error::new(ErrorCode::SaslAuthenticationFailed, "no").into_status();
        if has("authorization", "Bearer hunter2") && has("client-id", "ops") { Ok(()) } else { Err(refusal) }
    });
    let run = async |args: &str| {
        let args: Vec<&str> = args.split_whitespace().collect();
        semel_as(&fake.addresses(), &args, b"", |_, global| global.profile_file = Some(path.clone())).await
    };
    let refused = run("topic list").await;
    assert!(
        refused.code == 1 && refused.err.contains("the cluster requires authentication"),
        "{}",
        refused.err
    );
    assert_eq!(run("cluster watch --wait").await.code, 1);
    let by_token = format!("profile set p --token-file {}", token.display());
    for args in
        ["profile set p --user a --password-file f --client-id ops", &by_token, "profile use p", "topic list"]
    {
        let ran = run(args).await;
        assert_eq!(ran.code, 0, "{args}: {}", ran.err);
    }
    let saved = std::fs::read_to_string(&path).unwrap();
    assert!(
        !saved.contains("hunter2") && !saved.contains("user =") && !saved.contains("password-file"),
        "{saved}"
    );
}

#[tokio::test]
async fn a_rule_that_could_never_apply_is_refused() {
    let fake = FakeCluster::start(1).await;
    check(
        &fake,
        expect![[r#"
            $ semel acl add alice read --topic orders*
            ! semel: the * in topic "orders*" is not a wildcard: use * alone for all names, or a prefixed rule
            exit 1
            $ semel acl grant alice --consumer --topic * --prefixed
            ! semel: the * in topic "*" is not a wildcard: use * alone for all names, or a prefixed rule
            exit 1
            $ semel acl add alice read,write --topic t --group g
            ! semel: the operation WRITE does not apply to a group
            exit 1
            $ semel acl add alice read --topic t --host localhost
            ! semel: host "localhost" is not an IP address, a range such as 10.0.0.0/8, or *
            exit 1
            $ semel acl add al* read --topic t --deny
            ! semel: the * in principal "User:al*" is not a wildcard: use User:* for all users, or a rule for each
            exit 1
            $ semel acl replace alice --file -
            ! semel: standard input: it is empty; use [] for no rules
            !   nothing was changed; for the rule format, see: semel acl list --output json
            exit 1
        "#]],
    )
    .await;
}

#[test]
fn what_could_mean_too_much_does_not_parse() {
    for words in [
        "acl add alice read",
        "acl remove --yes alice",
        "acl remove --yes alice read --all",
        "acl remove --yes alice --all --topic t",
        "acl grant alice --topic t",
        "acl grant alice --producer",
        "acl grant alice --producer --consumer --topic t",
        "acl grant alice --producer --topic t --group g",
        "acl grant alice --processor --from a --to b --group g",
        "acl grant alice --streams app",
        "acl explain alice read",
        "acl explain alice read --topic t --group g",
        "quota set --ip 10.0.0.1 --produce 1MB",
        "quota set --ip 10.0.0.1 --user a --connections 1",
        "quota set --user a --connections 1",
        "quota set --user a --producer-ids NaN",
    ] {
        assert!(parse(words).is_err(), "{words}");
    }
}

#[test]
fn a_suggested_command_keeps_a_name_one_word() {
    for name in ["plain-1.a", "", "a b", "it's", "$(x);`y`", "*", "~"] {
        assert_eq!(shlex::split(&semel_troubleshoot::explain::quoted(name)).unwrap(), [name]);
        assert_eq!(semel_troubleshoot::explain::quoted(name) == name, name == "plain-1.a");
    }
}
