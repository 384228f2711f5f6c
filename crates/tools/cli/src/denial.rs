//! The advice after a refused login or a missing right.

use semel_troubleshoot::explain::quoted;

use crate::global::Global;

/// Kafka's names of denials, with the resource as `semel acl explain` takes it.
const DENIALS: [(&str, &str); 4] = [
    ("TOPIC_AUTHORIZATION_FAILED", "--topic TOPIC"),
    ("GROUP_AUTHORIZATION_FAILED", "--group GROUP"),
    ("TRANSACTIONAL_ID_AUTHORIZATION_FAILED", "--transactional-id ID"),
    ("CLUSTER_AUTHORIZATION_FAILED", "--cluster"),
];

/// The advice for an error with all its causes. It goes by the text: a consumer's errors have Kafka's name nowhere else.
pub(crate) fn advice(error: &str, global: &Global) -> Option<String> {
    let (login, server) = (&global.login, global.server_flag());
    if error.contains("SASL_AUTHENTICATION_FAILED") {
        return Some(match (&login.credentials, &login.user) {
            (None, _) => "the cluster requires authentication: use --user and --password-file, --token-file, or a certificate in --tls-dir; to create the first user, use --node-secret-file"
                .to_owned(),
            (Some(_), Some(user)) => format!(
                "check the password and --mechanism; an administrator sets a password with: semel user set {}{server}",
                quoted(user)
            ),
            (Some(credentials), None) => {
                format!("check that {credentials:?} is current and for this cluster, and that this machine's clock is right")
            }
        });
    }
    let (said, resource) =
        DENIALS.iter().find_map(|(name, resource)| Some((error.split_once(name)?.1, resource)))?;
    let question = question(said, resource).unwrap_or_else(|| {
        let principal =
            login.user.as_ref().map_or("PRINCIPAL".to_owned(), |user| quoted(&format!("User:{user}")));
        format!("{principal} OPERATION {resource}")
    });
    // A client looks a resource up before it uses it, so this is the first right to be missed, and seldom the one to grant.
    let also = if said.contains(" lacks DESCRIBE on ") && *resource != "--cluster" {
        "READ or WRITE implies DESCRIBE; "
    } else if said.contains(" lacks IDEMPOTENT_WRITE on ") {
        "WRITE on the topic implies IDEMPOTENT_WRITE; "
    } else {
        ""
    };
    Some(format!("{also}see which rule is missing, or which denies it: semel acl explain {question}{server}"))
}

/// The arguments of `semel acl explain` from a node's `: User:alice lacks WRITE on topic "orders"`.
fn question(said: &str, resource: &str) -> Option<String> {
    let (principal, right) = said.strip_prefix(": ")?.split_once(" lacks ")?;
    let (operation, target) = right.split_once(" on ")?;
    let resource = match resource.split_once(' ') {
        // A name with escapes is left to the user.
        Some((flag, _)) => {
            match target.split('"').nth(1).filter(|name| !name.contains('\\') && !name.starts_with('-')) {
                Some(name) => format!("{flag} {}", quoted(name)),
                None => resource.to_owned(),
            }
        }
        None => resource.to_owned(),
    };
    let operation = operation.to_ascii_lowercase().replace('_', "-");
    principal.starts_with("User:").then(|| format!("{} {} {resource}", quoted(principal), quoted(&operation)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_question_is_the_one_that_the_node_has_answered() {
        for (said, resource, expected) in [
            (
                r#": User:a lacks DESCRIBE_CONFIGS on topic "t""#,
                "--topic TOPIC",
                Some("User:a describe-configs --topic t"),
            ),
            (
                r#": User:CN=a lacks READ on group "$(g)""#,
                "--group GROUP",
                Some("'User:CN=a' read --group '$(g)'"),
            ),
            (r#": User:a lacks READ on group "g\"h""#, "--group GROUP", Some("User:a read --group GROUP")),
            (": User:a lacks ALTER on the cluster", "--cluster", Some("User:a alter --cluster")),
            (": for nodes only", "--cluster", None),
        ] {
            assert_eq!(question(said, resource).as_deref(), expected, "{said}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_question_has_four_shell_words_whatever_the_names(said in r#": User:\PC{0,8} lacks \PC{1,8} on topic "\PC{1,8}""#) {
            let words = shlex::split(&question(&said, "--topic TOPIC").unwrap());
            proptest::prop_assert_eq!(words.map(|words| words.len()), Some(4));
        }
    }
}
