//! The examples at the end of each command's help.

/// By a command's words after `semel`. Every command without subcommands has a row, and tests parse each example.
const EXAMPLES: &[(&str, &[&str])] = &[
    (
        "",
        &[
            "semel dev",
            "semel topic create orders",
            "echo hello | semel produce orders",
            "semel consume orders -e",
        ],
    ),
    ("dev", &["semel dev", "semel dev --data /tmp/semel --set num.partitions=4"]),
    ("console", &["semel console", "semel console --server broker-1:9190 --read-only"]),
    ("demo bank", &["semel demo bank --seconds 2m", "semel demo bank --console"]),
    ("demo orders", &["semel demo orders --orders 1000 --kills 20"]),
    ("demo restore", &["semel demo restore --rounds 10", "semel demo restore --store s3://backups/demo"]),
    ("import", &["semel import /var/lib/kafka --dry-run", "semel import /var/lib/kafka --to /var/lib/semel"]),
    (
        "topic create",
        &["semel topic create orders -p 6 -r 3", "semel topic create audit --set retention.ms=30d"],
    ),
    ("topic apply", &["semel topic apply topics.json --dry-run", "semel topic apply topics.json"]),
    ("topic list", &["semel topic list", "semel topic list --internal --output json"]),
    ("topic describe", &["semel topic describe orders"]),
    ("topic delete", &["semel topic delete orders --dry-run", "semel topic delete orders --yes"]),
    ("topic deleted", &["semel topic deleted"]),
    ("topic restore", &["semel topic restore orders"]),
    ("topic purge", &["semel topic purge orders"]),
    ("topic alter", &["semel topic alter orders --set retention.ms=7d", "semel topic alter orders -r 3"]),
    (
        "topic elect-leaders",
        &["semel topic elect-leaders", "semel topic elect-leaders orders --unclean --dry-run"],
    ),
    ("topic reassign", &["semel topic reassign orders -p 0 --replicas 2,3,4"]),
    ("topic reassignments", &["semel topic reassignments"]),
    ("topic add-partitions", &["semel topic add-partitions orders --total 12"]),
    ("topic configs", &["semel topic configs orders --changed"]),
    ("topic offsets", &["semel topic offsets orders", "semel topic offsets orders --at -1h"]),
    (
        "topic delete-records",
        &[
            "semel topic delete-records orders -p 0 --before 1000",
            "semel topic delete-records orders --all-partitions --before -7d --dry-run",
        ],
    ),
    (
        "produce",
        &[
            "echo alice:40 | semel produce orders -k :",
            "semel produce orders --json -l orders.jsonl -z zstd",
            "semel produce orders -l orders.jsonl --idempotency-key-field id",
            "echo opened | semel produce account-7 --expect-offset 0",
            "semel produce images --whole -l logo.png",
            "semel produce orders --encode -l orders.jsonl",
        ],
    ),
    (
        "consume",
        &[
            "semel consume orders --from -1h --exit-at-end",
            "semel consume orders refunds --group billing",
            "semel consume orders --decode --json",
            r"semel consume orders -f '%p@%o %k: %s\n'",
        ],
    ),
    ("copy", &["semel copy orders orders-v2 --id copier-1"]),
    ("schema list", &["semel schema list", "semel schema list orders --registry https://registry.example"]),
    ("schema versions", &["semel schema versions orders-value --deleted"]),
    ("schema show", &["semel schema show orders-value --version 2 > order.avsc", "semel schema show --id 7"]),
    ("schema diff", &["semel schema diff orders-value 1 3", "semel schema diff orders-value order.avsc"]),
    ("schema check", &["semel schema check orders-value order.avsc"]),
    (
        "schema register",
        &[
            "semel schema register orders-value order.avsc",
            "semel schema register payments-value payment.proto --reference money.proto=money:1",
        ],
    ),
    (
        "schema delete",
        &[
            "semel schema delete orders-value --version 1",
            "semel schema delete orders-value --permanent --dry-run",
        ],
    ),
    (
        "schema compatibility",
        &["semel schema compatibility", "semel schema compatibility orders-value --set full-transitive"],
    ),
    ("schema mode", &["semel schema mode", "semel schema mode orders-value --set readonly"]),
    (
        "schema import",
        &[
            "semel schema import --from https://old-registry.example --dry-run",
            "semel schema import --from-topic old._schemas",
            "semel schema import --from-file schemas.dump",
        ],
    ),
    ("dlq list", &["semel dlq list orders.dlq", "semel dlq list orders.dlq --each --group billing"]),
    ("dlq show", &["semel dlq show orders.dlq 0/42"]),
    ("dlq replay", &["semel dlq replay orders.dlq --cause timeout --dry-run"]),
    ("sink verify", &["semel sink verify ledger --database postgres://app@localhost/bank"]),
    ("outbox relay", &["semel outbox relay shop --database postgres://app@localhost/shop"]),
    ("group list", &["semel group list"]),
    ("group describe", &["semel group describe billing"]),
    (
        "group reset-offsets",
        &[
            "semel group reset-offsets billing -t orders --to earliest",
            "semel group reset-offsets billing -t orders --to -1h --dry-run",
            "semel group reset-offsets billing -t orders --to 2026-11-29T21:00Z",
        ],
    ),
    ("group delete", &["semel group delete billing"]),
    (
        "queue create",
        &[
            "semel queue create billing --topic orders",
            "semel queue create payments --topic charges,refunds --order-by-key --from latest",
            "semel queue create billing --topic orders --from-group billing",
        ],
    ),
    (
        "queue alter",
        &[
            "semel queue alter billing --max-attempts 10 --max-backoff 1m",
            "semel queue alter payments --no-order-by-key",
            "semel queue alter payments --remove-topic refunds",
        ],
    ),
    ("queue list", &["semel queue list"]),
    ("queue describe", &["semel queue describe billing"]),
    ("queue delete", &["semel queue delete billing --dry-run", "semel queue delete billing --yes"]),
    ("queue jobs", &["semel queue jobs billing --state dead", "semel queue jobs billing orders/0/17"]),
    ("queue redrive", &["semel queue redrive billing --all", "semel queue redrive billing orders/0/17"]),
    ("queue discard", &["semel queue discard billing --all", "semel queue discard billing orders/0/17"]),
    ("auto-reassign status", &["semel auto-reassign status"]),
    ("auto-reassign pause", &["semel auto-reassign pause", "semel auto-reassign pause --cancel"]),
    ("auto-reassign resume", &["semel auto-reassign resume"]),
    ("auto-reassign undrain", &["semel auto-reassign undrain 3"]),
    (
        "auto-reassign replace-volumes",
        &[
            "semel auto-reassign replace-volumes --name semel --brokers 3 --broker-size 20Gi --controllers 3 --controller-size 2Gi",
        ],
    ),
    ("mirror check", &["semel mirror check --from kafka-1:9092 --topics 'shop-.*'"]),
    (
        "mirror create",
        &[
            "semel mirror create old --from kafka-1:9092 --topics '.*'",
            "semel mirror create old --from kafka-1:9093,kafka-2:9093 --topics 'shop-.*' --credentials old --throttle 50MB",
        ],
    ),
    ("mirror plan", &["semel mirror plan --from kafka-1:9092"]),
    ("mirror list", &["semel mirror list"]),
    (
        "mirror describe",
        &["semel mirror describe old", "semel mirror describe old --partitions --output json"],
    ),
    (
        "mirror alter",
        &["semel mirror alter old --throttle 200MB", "semel mirror alter old --topics '.*' --no-throttle"],
    ),
    ("mirror pause", &["semel mirror pause old"]),
    ("mirror resume", &["semel mirror resume old"]),
    (
        "mirror cutover",
        &[
            "semel mirror cutover old --dry-run",
            "semel mirror cutover old --quiet-for 5s --wait 10m",
            "semel mirror cutover old --force --dry-run",
        ],
    ),
    ("mirror copy-back", &["semel mirror copy-back old"]),
    ("mirror rollback", &["semel mirror rollback old --dry-run", "semel mirror rollback old"]),
    ("mirror delete", &["semel mirror delete old", "semel mirror delete old --delete-topics --dry-run"]),
    ("txn list", &["semel txn list --open-for 5m"]),
    ("txn describe", &["semel txn describe billing-1"]),
    ("txn find-hanging", &["semel txn find-hanging --topic orders --open-for 20m"]),
    (
        "txn abort",
        &["semel txn abort billing-1", "semel txn abort -t orders -p 0 --producer 1042 --offset 5300"],
    ),
    ("explain group", &["semel explain group billing", "semel explain group billing --stuck-after 2m"]),
    ("explain queue", &["semel explain queue billing"]),
    ("explain topic", &["semel explain topic orders"]),
    ("explain txn", &["semel explain txn billing-1 --output json"]),
    ("config list", &["semel config list --changed", "semel config list --topic orders --verbose"]),
    ("config get", &["semel config get num.partitions", "semel config get retention.ms --topic orders"]),
    (
        "config set",
        &["semel config set log.retention.ms=30d", "semel config set max.connections=5000 --broker 1"],
    ),
    ("config unset", &["semel config unset retention.ms --topic orders"]),
    ("quota list", &["semel quota list"]),
    (
        "quota set",
        &[
            "semel quota set --user billing --produce 10MB",
            "semel quota set --default-client --consume 50MB",
            "semel quota set --default-user --request-percentage 50 --producer-ids 1000",
            "semel quota set --default-ip --connections 20",
        ],
    ),
    ("quota unset", &["semel quota unset --user billing"]),
    ("user list", &["semel user list"]),
    (
        "user set",
        &[
            "semel user set alice",
            "semel user set alice --password-file alice.txt",
            "semel --user admin --password-file admin.txt user set alice --password-file alice.txt",
        ],
    ),
    ("user apply", &["semel user apply /etc/semel/users"]),
    ("user delete", &["semel user delete alice"]),
    ("acl list", &["semel acl list", "semel acl list alice --output json", "semel acl list --topic orders"]),
    (
        "acl add",
        &[
            "semel acl add alice read,describe-configs --topic orders",
            "semel acl add ops all --topic team- --prefixed --host 10.0.0.0/8",
            "semel acl add '*' delete --topic audit --deny",
        ],
    ),
    ("acl remove", &["semel acl remove alice read --topic orders", "semel acl remove alice --all --dry-run"]),
    (
        "acl grant",
        &[
            "semel acl grant shop --producer --topic orders",
            "semel acl grant billing --consumer --topic orders --group billing",
            "semel acl grant clerk --processor --from orders --to invoices --group clerk --transactional-id clerk- --prefixed=transactional-id",
            "semel acl grant stats --streams totals --from orders --to sums",
        ],
    ),
    ("acl replace", &["semel acl replace alice --file alice.json --dry-run"]),
    ("acl apply", &["semel acl apply acls.json --dry-run", "semel acl apply acls.json --yes"]),
    ("acl explain", &["semel acl explain alice write --topic orders"]),
    (
        "whoami",
        &["semel whoami --user alice --password-file alice.txt", "semel whoami --token-file token.jwt"],
    ),
    (
        "cluster health",
        &["semel cluster health", "semel cluster health --max-transaction-age 30s --output json"],
    ),
    ("cluster status", &["semel cluster status"]),
    ("cluster brokers", &["semel cluster brokers"]),
    ("cluster quorum", &["semel cluster quorum"]),
    ("cluster add-controller", &["semel cluster add-controller 4 controller-4:9191"]),
    ("cluster remove-controller", &["semel cluster remove-controller 4"]),
    ("cluster features", &["semel cluster features", "semel cluster features --set transaction.version=2"]),
    ("cluster upgrade", &["semel cluster upgrade --dry-run"]),
    ("cluster rebalance", &["semel cluster rebalance --dry-run", "semel cluster rebalance --throttle 50MB"]),
    ("cluster drain", &["semel cluster drain 3 --throttle 50MB"]),
    ("cluster unregister", &["semel cluster unregister 3"]),
    ("cluster make-way", &["semel cluster make-way --brokers 3 --controllers 3"]),
    ("cluster settle", &["semel cluster settle --brokers 5 --max-wait 10m"]),
    ("cluster watch", &["semel cluster watch --output json"]),
    ("cluster log-dirs", &["semel cluster log-dirs --broker 1 --verbose"]),
    ("bench produce", &["semel bench produce orders --size 1KiB --seconds 30s"]),
    ("bench consume", &["semel bench consume orders -n 1_000_000"]),
    ("profile list", &["semel profile list"]),
    ("profile show", &["semel profile show", "semel profile show prod"]),
    ("profile set", &["semel profile set prod --server broker-1,broker-2 --tls-dir ~/certs"]),
    ("profile use", &["semel profile use prod", "semel profile use --none"]),
    ("profile delete", &["semel profile delete prod"]),
    ("completion", &["source <(semel completion bash)", "semel completion zsh > ~/.zfunc/_semel"]),
];

/// The section that ends the help of the command at `path`.
pub(crate) fn help(path: &str) -> Option<String> {
    let (_, examples) = EXAMPLES.iter().find(|(command, _)| *command == path)?;
    Some(format!("Examples:\n  {}", examples.join("\n  ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The binary declares these, and tests them.
    const OF_THE_BINARY: [&str; 7] =
        ["", "dev", "console", "demo bank", "demo orders", "demo restore", "import"];

    fn leaves(command: &clap::Command, path: &str) -> Vec<String> {
        if !command.has_subcommands() {
            assert!(command.get_after_help().is_some(), "`semel {path}` needs a row in EXAMPLES");
            return vec![path.to_owned()];
        }
        let inner =
            |inner: &clap::Command| leaves(inner, format!("{path} {}", inner.get_name()).trim_start());
        command.get_subcommands().flat_map(inner).collect()
    }

    #[test]
    fn every_command_has_an_example_and_every_example_parses() {
        let leaves = leaves(&crate::tests::declaration(), "");
        for (path, examples) in EXAMPLES.iter().filter(|(path, _)| !OF_THE_BINARY.contains(path)) {
            assert!(leaves.iter().any(|leaf| leaf == path), "there is no command `semel {path}`");
            for example in *examples {
                let start = example.find("semel ").filter(|_| example.contains(path)).expect(example);
                let words = shlex::split(example[start..].split(['|', '>', ')']).next().unwrap()).unwrap();
                if let Err(error) = crate::parse::<crate::tests::Cli>(words) {
                    panic!("{example}: {error}");
                }
            }
        }
    }
}
