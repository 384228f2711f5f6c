//! The commands and flags of rpk, kcat and Kafka's tools, and their equivalents in Semel.

use Rule::{Hint, Rename, Replace, Value};

/// What to do with another tool's flag.
#[derive(Clone, Copy)]
pub(crate) enum Rule {
    /// Another name for this flag, with the same value and meaning.
    Rename(&'static str),
    /// A flag without a value, replaced by these words. There are none if it asks for Semel's default.
    Replace(&'static str),
    /// A flag with a value, replaced by these words with the value in place of `{}`.
    Value(&'static str),
    /// There is no exact equivalent: fail with this advice.
    Hint(&'static str),
}

/// Commands and their replacements, applied in order. `|` separates alternatives. A flag may be anywhere after the command.
pub(crate) const COMMANDS: &[(&str, &str)] = &[
    ("rpk|kcat|kafkacat", ""),
    ("version", "--version"),
    ("topics|kafka-topics", "topic"),
    ("groups|consumer-group|consumer-groups|kafka-consumer-groups|kafka-groups", "group"),
    ("acls|kafka-acls|security acl", "acl"),
    ("users|security user|acl user", "user"),
    ("queues", "queue"),
    ("schemas|registry schema|registry subject", "schema"),
    ("configs|kafka-configs|cluster config", "config"),
    ("quotas|cluster quotas", "quota"),
    ("transaction|transactions|kafka-transactions|cluster txn", "txn"),
    ("topic produce|kafka-console-producer|console-producer|-P", "produce"),
    ("topic consume|-C", "consume"),
    ("topic --create|--create", "topic create"),
    ("topic --list", "topic list"),
    ("topic --describe|topic info|topic show|-L", "topic describe"),
    ("topic --delete", "topic delete"),
    ("topic --alter|topic alter-config", "topic alter"),
    ("topic config|topic describe-config", "topic configs"),
    ("topic trim-prefix|topic trim", "topic delete-records"),
    ("kafka-get-offsets", "topic offsets"),
    ("group --list|group ls", "group list"),
    ("group --describe|group lag|group info", "group describe"),
    ("group --delete|group rm", "group delete"),
    ("group --reset-offsets|group seek|group reset", "group reset-offsets"),
    ("cluster info|cluster metadata|cluster describe|kafka-cluster cluster-id|status", "cluster status"),
    ("health", "cluster health"),
    ("redpanda admin brokers list|brokers list|broker list|brokers", "cluster brokers"),
    ("cluster logdirs describe|cluster logdirs|kafka-log-dirs --describe|kafka-log-dirs", "cluster log-dirs"),
    ("kafka-metadata-quorum describe", "cluster quorum"),
    ("kafka-features describe", "cluster features"),
    ("cluster partitions move-status|kafka-reassign-partitions --list", "topic reassignments"),
    ("acl --list|acl describe", "acl list"),
    ("config --describe|config describe|config ls", "config list"),
    ("quota describe|quota ls", "quota list"),
    ("user ls", "user list"),
    ("txn ls", "txn list"),
    ("profile print|profile current", "profile show"),
    ("generate shell-completion", "completion"),
    ("kafka-producer-perf-test", "bench produce"),
    ("kafka-consumer-perf-test", "bench consume"),
];

/// Commands that have no exact equivalent, checked after [`COMMANDS`].
pub(super) const COMMAND_HINTS: &[(&str, &str)] = &[
    (
        "kafka-console-consumer|console-consumer",
        "use `semel consume TOPIC --from latest`; without --from it starts at the earliest offset",
    ),
    ("--registry", "put it after the command: semel schema list --registry URL"),
    ("-G", "use `semel consume TOPIC... --group GROUP`"),
    ("-Q", "use `semel topic offsets TOPIC --partition N --at @TIME`"),
    ("--list", "use `semel topic list`, `semel group list` or `semel acl list`"),
    ("--describe", "use `semel topic describe TOPIC`, `semel group describe GROUP` or `semel config list`"),
    ("--delete", "use `semel topic delete TOPIC` or `semel group delete GROUP`"),
    ("--reset-offsets", RESET),
    ("--alter|config --alter|config alter|config edit|config import|config export", CONFIG),
    ("-t|--topic", "use `semel consume TOPIC` or `semel produce TOPIC`"),
    ("acl create|acl --add|acl --remove", ACL),
    ("acl delete", "use `semel acl remove PRINCIPAL OPERATION --topic NAME`"),
    (
        "user create|user add|user update",
        "use `semel user set NAME --password-file FILE`, which creates the user or replaces its password",
    ),
    (
        "profile create|profile edit",
        "use `semel profile set NAME --server HOST:PORT`, then `semel profile use NAME`",
    ),
    ("quota alter", "use `semel quota set --user NAME --produce 10MB` or `semel quota unset --user NAME`"),
    (
        "group offset-delete|group --delete-offsets",
        "`semel group delete GROUP` deletes all of a group's offsets; for one topic, run kafka-consumer-groups.sh --delete-offsets against the Kafka port",
    ),
    (
        "txn describe-producers",
        "use `semel txn find-hanging --topic TOPIC --open-for 0` or `semel txn describe ID`",
    ),
    ("kafka-delete-records", "use `semel topic delete-records TOPIC --partition N --before OFFSET`"),
    ("kafka-leader-election", "use `semel topic elect-leaders TOPIC`"),
    (
        "kafka-reassign-partitions|cluster partitions",
        "use `semel topic describe`, `semel topic reassign TOPIC --partition N --replicas 1,2,3` or `semel cluster rebalance`",
    ),
    (
        "redpanda admin brokers decommission|cluster decommission",
        "use `semel cluster drain BROKER`, stop the broker, then run `semel cluster unregister BROKER`",
    ),
    (
        "cluster maintenance",
        "there is no maintenance mode: check `semel cluster health`, then stop the broker with SIGTERM",
    ),
    ("topic describe-storage", "use `semel cluster log-dirs --verbose`"),
    ("kafka-broker-api-versions", "`semel cluster brokers` lists the brokers and their versions"),
    ("kafka-dump-log", "use `semel log read DIR`"),
    ("container|redpanda start|start|kafka-server-start", "use `semel dev` to start a single-node cluster"),
];

const ACL: &str = "use `semel acl add PRINCIPAL OPERATION --topic NAME` (with --deny, --host or --prefixed if needed), `semel acl remove` with the same arguments, or `semel acl grant PRINCIPAL --producer --topic NAME`";
const CONFIG: &str = "use `semel config list`, `semel config set NAME=VALUE` or `semel config unset NAME`, with --topic, --group or --broker; for users and clients, see `semel user` and `semel quota`";
const CONNECTION: &str = "client properties are flags in Semel: --server, --tls-dir, --user, --password-file, --mechanism and others; save them with `semel profile set NAME`";
const ENCODE: &str = "write --encode=all, --encode=key or --encode=value, with the equals sign";
const RESET: &str = "use `semel group reset-offsets GROUP --topic TOPIC --to POSITION` for each topic, where POSITION is earliest, latest, an offset, -1h or @TIME; `semel group describe GROUP` shows the current offsets";

/// The commands that a rule applies to (by prefix), the flags, and the rule. The first match wins, and Semel's own flags win over all.
pub(crate) const FLAGS: &[(&str, &str, Rule)] = &[
    ("topic list", "--topic", Hint("use `semel topic describe TOPIC`")),
    ("topic|produce|consume|bench", "--topic|-t", Value("{}")),
    ("topic create|topic alter", "--config|--topic-config|-c|-s", Rename("--set")),
    ("topic create", "--replicas", Rename("--replication-factor")),
    ("topic create", "--dry|-d", Replace("--dry-run")),
    ("topic", "--replica-assignment", Hint("use --assign 0=1,2 for each partition")),
    ("topic alter", "--delete|--delete-config|-d", Value("--unset {}")),
    ("topic alter", "--add-config", Hint("use --set NAME=VALUE for each setting")),
    (
        "topic alter|topic add-partitions",
        "--partitions|-p|--num|-n",
        Hint(
            "use `semel topic add-partitions TOPIC --total COUNT`; COUNT is the new total, not the number to add",
        ),
    ),
    ("topic list", "-i", Replace("--internal")),
    ("topic list", "--exclude-internal", Replace("")),
    ("topic list", "--detailed|-d", Hint("use `semel topic describe`")),
    ("topic describe", "--print-partitions|-p|--print-summary|-s", Replace("")),
    (
        "topic describe",
        "--print-configs|-c|--print-all|-a|--topics-with-overrides",
        Hint("use `semel topic configs TOPIC` for settings, and `semel topic offsets TOPIC` for offsets"),
    ),
    (
        "topic describe",
        "--under-replicated-partitions|--unavailable-partitions|--under-min-isr-partitions|--at-min-isr-partitions",
        Hint("use `semel cluster health`, or the HEALTH column of `semel topic list`"),
    ),
    ("topic delete-records", "--offset|-o", Value("--before {}")),
    ("topic offsets", "--time", Hint("use --at earliest, --at latest or --at @TIME")),
    ("topic delete-records|topic offsets|consume", "--partitions", Rename("--partition")),
    (
        "topic|consume|group",
        "--regex|-r|--include|--whitelist",
        Hint(
            "patterns are not supported: give the names, which `semel topic list` and `semel group list` show",
        ),
    ),
    ("produce|consume", "-K", Rename("--key-delimiter")),
    ("produce", "--compression|--compression-codec", Rename("--codec")),
    ("produce", "--request-required-acks", Rename("--acks")),
    ("produce", "--batch-size", Rename("--batch-bytes")),
    ("produce", "-Z|--tombstone", Replace("--null=")),
    (
        "produce",
        "--property|--reader-property|--format|-f",
        Hint("use --key-delimiter : for lines of KEY:VALUE, --header NAME=VALUE, --null TEXT, or --json"),
    ),
    (
        "produce",
        "--allow-auto-topic-creation",
        Hint("create the topic first: semel topic create TOPIC --if-not-exists"),
    ),
    ("consume", "-n|--num|--max-messages", Rename("--count")),
    ("consume", "--offset", Rename("--from")),
    ("consume", "--from-beginning", Replace("--from earliest")),
    ("consume", "-G", Rename("--group")),
    ("consume", "--isolation-level|isolation.level", Rename("--isolation")),
    ("consume", "--read-committed", Replace("--isolation committed")),
    ("consume", "-J", Replace("--json")),
    ("consume", "-Z", Replace("--null NULL")),
    ("consume", "-u", Replace("")),
    (
        "consume",
        "--use-schema-registry|-s",
        Hint("use --decode, --decode=key or --decode=value for records with a schema"),
    ),
    (
        "consume|produce|schema",
        "-r|--schema-registry|--schema-registry-url|--registry-url",
        Rename("--registry"),
    ),
    (
        "produce",
        "--schema-id|--schema-key-id|--schema-type|--schema|--subject",
        Hint(
            "use --encode for the latest schema of TOPIC-value, or --value-subject, --value-schema-id, --value-message and their --key- forms",
        ),
    ),
    ("consume", "--timeout-ms", Hint("use --exit-at-end or --count COUNT to stop consuming")),
    (
        "consume",
        "--property|--formatter-property|--formatter|--meta-only|--pretty-print|-O",
        Hint(
            r"use --key-delimiter : to print keys, --format '%p %o %T %h %k %s\n' to choose fields, or --json",
        ),
    ),
    ("group", "--group|-g", Value("{}")),
    (
        "group describe",
        "--members|--offsets|--state|--verbose|--print-summary|-s|--print-commits|-c",
        Replace(""),
    ),
    (
        "group",
        "--all-groups",
        Hint("give one group at a time; `semel group list` shows every group with its state and lag"),
    ),
    (
        "group list",
        "--state|--states|--type",
        Hint("`semel group list` always shows each group's state and protocol"),
    ),
    ("group reset-offsets", "--topics", Value("--topic {}")),
    ("group reset-offsets", "--to-earliest", Replace("--to earliest")),
    ("group reset-offsets", "--to-latest", Replace("--to latest")),
    ("group reset-offsets", "--to-offset", Value("--to {}")),
    ("group reset-offsets", "--to-datetime", Value("--to @{}")),
    ("group reset-offsets", "--execute|--allow-new-topics", Replace("")),
    (
        "group reset-offsets",
        "--all-topics|--shift-by|--by-duration|--to-current|--to-group|--to-file|--from-file|--export",
        Hint(RESET),
    ),
    ("txn", "--transactional-id", Value("{}")),
    ("txn abort", "--start-offset", Value("--offset {}")),
    ("acl list", "--principal", Value("{}")),
    ("acl list", "--allow-principal|--deny-principal", Hint("use `semel acl list PRINCIPAL`")),
    (
        "acl",
        "--allow-principal|--deny-principal|--principal|--operation|--allow-host|--deny-host|--resource-pattern-type|--producer|--consumer",
        Hint(ACL),
    ),
    ("config", "--entity-type|--entity-name|--entity-default|--add-config|--delete-config", Hint(CONFIG)),
    ("config list", "--all", Replace("")),
    ("cluster log-dirs", "--broker-list", Rename("--broker")),
    ("cluster quorum", "--status|--replication", Replace("")),
    (
        "cluster health",
        "--watch|-w|--exit-when-healthy|-e",
        Hint("to wait for a healthy cluster: until semel cluster health; do sleep 2; done"),
    ),
    ("bench", "--num-records|--messages", Rename("--records")),
    ("bench produce", "--record-size", Rename("--size")),
    (
        "bench produce",
        "--throughput",
        Hint("use --rate N in records per second, or leave it out for no limit"),
    ),
    (
        "",
        "--bootstrap-server|--bootstrap-servers|--broker-list|--brokers|-b|brokers|bootstrap.servers",
        Rename("--server"),
    ),
    ("", "--sasl-mechanism|sasl.mechanism|sasl.mechanisms", Rename("--mechanism")),
    ("", "--format", Rename("--output")),
    ("", "--json|-J", Replace("--output json")),
    ("", "--no-confirm", Replace("--yes")),
    (
        "",
        "--zookeeper|--bootstrap-controller",
        Hint("use --server HOST:PORT with a broker's gRPC port, 9190 by default"),
    ),
    (
        "",
        "--password|--new-password|pass|sasl.password",
        Hint("use --password-file FILE, because other users can see a password on the command line"),
    ),
    (
        "",
        "--tls|--tls-enabled|--tls-truststore|--tls-cert|--tls-key",
        Hint("use --tls-dir DIR, a directory with ca.crt and optionally tls.crt and tls.key"),
    ),
    (
        "",
        "-X|-F|--config|--command-config|--command-property|--consumer.config|--producer.config|--consumer-property|--producer-property|--producer-props",
        Hint(CONNECTION),
    ),
];

/// Advice for a command whose usage error mentions the given text.
pub(super) const ERROR_HINTS: &[(&str, &str, &str)] = &[
    (
        "consume",
        "for '--from",
        "for a range, use --from START --to END; for `:end`, use --exit-at-end; for `stored`, use --group GROUP",
    ),
    (
        "consume",
        "'--group",
        "a group resumes from its committed offsets, and a new group starts at the earliest offset; to move it, use `semel group reset-offsets`",
    ),
    ("consume", "'--from <POSITION>' cannot be used multiple", "for a range, use --from START --to END"),
    ("produce|topic create", "'-1'", "leave the flag out to use the default"),
    ("produce", "argument 'all'", ENCODE),
    ("produce", "argument 'key'", ENCODE),
    ("produce", "argument 'value'", ENCODE),
    (
        "produce",
        "unexpected argument",
        "records are read from standard input or --file PATH; add --whole to send each file as one record",
    ),
];
