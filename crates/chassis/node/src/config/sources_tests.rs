//! Files and variables as people write them, loaded for a role like the broker.

use std::collections::BTreeMap;

use super::*;

const KAFKAS: &str =
    "process.roles=broker\nnode.id=2\nlog.dirs=/a, /b\ncontroller.quorum.bootstrap.servers=c:9093\n";

/// `--check-config`'s lines with single spaces, then the warnings; or the error.
fn check(name: &str, bytes: impl AsRef<[u8]>, variables: &[(&str, &str)]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    std::fs::write(&path, bytes).unwrap();
    let keys = vec![
        Key::new("node-id", Kind::Integer),
        Key::new("log-dirs", Kind::Paths),
        Key::new("controllers", Kind::Addresses(9191)),
        Key::new("voters", Kind::AddressesById(9191)),
        Key::new("rack", Kind::Text),
        Key::new("wait-seconds", Kind::Seconds),
        Key::new("kafka.listen", Kind::Listen).or("0.0.0.0:9092"),
        Key::new("kafka.advertised", Kind::Advertised),
        Key::new("grpc.listen", Kind::Listen).or("0.0.0.0:9190"),
        Key::new("grpc.advertised", Kind::Advertised),
    ];
    #[derive(serde::Deserialize)]
    struct File {
        settings: BTreeMap<String, String>,
    }
    let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let loaded = Sources::read(keys, Some(&path), variables).and_then(|mut sources| {
        let topology = Topology::take(&mut sources);
        topology.expect_role(&mut sources, "broker", "controller");
        for (key, setting) in
            [("node-id", &topology.node_id), ("log-dirs", &topology.log_dirs), ("rack", &topology.rack)]
        {
            setting.iter().for_each(|setting| sources.offer(key, &setting.value, setting));
        }
        topology.offer_controllers(&mut sources);
        topology.listeners.offer_kafka(&mut sources, name == "has-run.toml");
        topology.listeners.secure_grpc(&mut sources, false);
        topology.listeners.derive_grpc_hosts(&mut sources);
        sources.finish::<File>()
    });
    let text = match loaded {
        Ok((file, report)) => report.describe(&file.settings) + &report.warnings().join("\n"),
        Err(error) => error.to_string(),
    };
    let text = text.replace(&format!("{}/", dir.path().display()), "");
    text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n").collect()
}

#[track_caller]
fn has(printed: &str, expected: &[&str]) {
    for part in expected {
        assert!(printed.contains(part), "no {part:?} in:\n{printed}");
    }
}

fn properties(more: &str) -> String {
    check("s.properties", format!("{KAFKAS}{more}"), &[])
}

#[test]
fn values_are_read_as_they_are_meant() {
    for (text, expected) in [
        ("Node_ID = \"1_0\"", "node-id = 10 #"),
        ("log-dirs = [\"~/x\", \"/a,b\", \"~x\"]", "log-dirs = /home/u/x,/a,b,~x #"),
        ("controllers = \"a, http://b:1\"", "controllers = a:9191,b:1 #"),
        ("controllers = [\"a b\", \"c\"]", "controllers = c:9191 #"),
        ("controllers = [\"a b\"]", "key 'controllers': \"a b\" is not an address"),
        ("voters = \"1@a,2=b:1\"", "voters = 1=a:9191,2=b:1 #"),
        ("rack = 1", "rack = 1 #"),
        ("wait-seconds = \"2M\"", "minutes or months"),
        ("wait-seconds = \"2 Min\"", "wait-seconds = 120 #"),
        ("wait-seconds = \"500ms\"", "expected a whole number of seconds"),
        ("kafka.listen = 1", "kafka.listen = 0.0.0.0:1 #"),
        ("kafka.listen = \"PLAINTEXT://:1\"", "kafka.listen = 0.0.0.0:1 #"),
        ("kafka.listen = \"ssl://:1\"", "it requires SSL: set semel.tls.dir"),
        ("kafka.advertised = \"PLAINTEXT://h:1\"", "kafka.advertised = h:1 #"),
        ("kafka = {listen = \":7\", advertised = \"h\"}", "kafka.advertised = h:7 #"),
        ("kafka.advertised = \"fd00::1:9092\"", "kafka.advertised = [fd00::1]:9092 #"),
        ("kafka.advertised = \"PLAINTEXT://h{id}:{1+id}\"", "kafka.advertised = h{id}:{1+id} #"),
        ("kafka.advertised = \"a:1,b:2\"", "clients will not be able to connect"),
        ("kafka.advertised = 9092", "has no host"),
        ("telemetry.log-format = \"JSON\"", "log-format = json #"),
        ("nod-id = 1", "key 'nod-id': unknown key; did you mean node-id?"),
        ("num.partitions = 1", "Kafka's settings go in [settings]"),
        ("[tls]", "tls.dir is not set"),
    ] {
        has(&check("b.toml", text, &[("HOME", "/home/u")]), &[expected]);
    }
}

#[test]
fn settings_need_no_quotes() {
    let text = "[settings]\n\"log.retention.hours\" = 168\nmax.connections = 9\nmax.connections.per.ip = 2\n\
                log.cleanup.policy = [\"compact\", \"delete\"]\nLog.Preallocate = true\n[settings.log.cleaner]\nmin.cleanable.ratio = 0.5";
    let expected = [
        "log.retention.hours = 168 # b.toml",
        "max.connections = 9 #",
        "max.connections.per.ip = 2 #",
        "log.cleanup.policy = compact,delete #",
        "log.preallocate = true #",
        "log.cleaner.min.cleanable.ratio = 0.5 #",
    ];
    has(&check("b.toml", text, &[]), &expected);
}

#[test]
fn variables_win_and_foreign_ones_are_only_named() {
    let variables = [
        ("SEMEL_CONTROLLERS", "h:1"),
        ("SEMEL_LOG_DIRS", "[\"/x\", \"/y\"]"),
        ("SEMEL_RACK", "007"),
        ("SEMEL_VOTERS__2", "new:2"),
        ("SEMEL_KAFKA_LISTEN", "[::1]:5"),
        ("SEMEL_GRPC", "{advertised=\"g:1\"}"),
        ("SEMEL_SETTINGS__LOG_RETENTION_HOURS", "24"),
        ("SEMEL_TAG", "0.1.0"),
        ("SEMEL_NOD_ID", "1"),
    ];
    let text = "controllers = [\"old:1\"]\n[voters]\n1 = \"a:1\"\n2 = \"old:2\"\n[settings]\nlog.retention.hours = 1";
    let expected = [
        "controllers = h:1 # environment variable SEMEL_CONTROLLERS",
        "log-dirs = /x,/y #",
        "rack = 007 #",
        "voters = 1=a:1,2=new:2 #",
        "kafka.listen = [::1]:5 #",
        "grpc.advertised = g:1 #",
        "log.retention.hours = 24 #",
        "SEMEL_TAG is not a configuration key of this program, and is ignored\n",
        "SEMEL_NOD_ID is not a configuration key of this program, and is ignored; did you mean node-id?",
    ];
    has(&check("b.toml", text, &variables), &expected);
    has(&check("b.toml", "", &[("SEMEL_TLS__FOLDER", "/tls")]), &["tls.dir is not set"]);
}

#[test]
fn the_encoding_of_a_file_changes_nothing() {
    for (name, clean) in [("f.toml", "node-id = 1\n[settings]\na.b = 1\n"), ("f.properties", KAFKAS)] {
        let saved = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
        let utf16: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let expected = check(name, clean, &[]);
        has(&expected, &["node-id = "]);
        for bytes in [saved.as_bytes(), &utf16] {
            for other in [name, &name.replace("toml", "conf")] {
                assert_eq!(check(other, bytes, &[]).replace(other, name), expected);
            }
        }
    }
}

#[test]
fn kafkas_names_for_the_node_become_its_keys() {
    let printed = properties(
        "listeners=PLAINTEXT://:9092,CONTROLLER://:9093\nadvertised.listeners=PLAINTEXT://b2:19092,CONTROLLER://b2:9093\n\
         broker.rack=z\nnum.network.threads=3\nsemel.durability=os\nsemel.telemetry.log.format=json\n\
         controller.quorum.voters=1@c1:9093,2@c2:9093\ninter.broker.listener.name=PLAINTEXT",
    );
    let expected = [
        "node-id = 2 # node.id in s.properties:2",
        "log-dirs = /a,/b #",
        "controllers = c1:9093,c2:9093 #",
        "rack = z #",
        "kafka.listen = 0.0.0.0:9092 #",
        "kafka.advertised = b2:19092 #",
        "grpc.advertised = b2:9190 # advertised.listeners in",
        "log-format = json #",
    ];
    has(&printed, &expected);
    let settings = printed.split_once("[settings]\n").unwrap().1;
    assert_eq!(
        settings,
        "num.network.threads = 3 # s.properties:8\nsemel.durability = os # s.properties:9\n"
    );
    has(&properties("listeners=PLAINTEXT://localhost:9092"), &["grpc.listen = localhost:9190 #"]);
    has(&properties("process.roles=controller"), &["run semel-controller"]);
    has(&properties("node.id=3"), &["node-id = 3 #", "node.id is given twice"]);
}

#[test]
fn the_own_key_wins_with_a_warning() {
    let text = "node-id = 1\nlog-dirs = [\"/a\"]\n[settings]\nnode.id = 2\nlog.dirs = \"/a\"\nbroker.rack = \"z\"\n\
                advertised.listeners = \"PLAINTEXT://0.0.0.0:1\"\nlisteners = \"what ever\"";
    let printed = check("b.toml", text, &[("SEMEL_RACK", "")]);
    let expected = [
        "node-id = 1 #",
        "rack = z #",
        "node.id in b.toml is ignored: it is 2, but node-id in b.toml is 1",
        "advertised.listeners in b.toml is ignored: clients cannot connect",
        "\nlisteners in b.toml is ignored",
    ];
    has(&printed, &expected);
    assert!(!printed.contains("log.dirs"), "{printed}");
}

#[test]
fn named_listeners_are_all_opened() {
    let printed = properties(
        "listeners=INTERNAL://10.0.0.1:29092,outside://:9092,CONTROLLER://:9093\n\
         advertised.listeners=INTERNAL://b{id}:29092,OUTSIDE://h:{31000+id}\ninter.broker.listener.name=INTERNAL\n\
         listener.security.protocol.map=INTERNAL:PLAINTEXT,OUTSIDE:sasl_ssl,SSL:SSL\nsemel.node.secret.file=/s\n\
         listener.name.outside.semel.tls.dir=/tls\nlistener.name.outside.sasl.enabled.mechanisms=PLAIN\nsemel.tls.mode=required",
    );
    let expected = [
        "kafka.listen = 10.0.0.1:29092 #",
        "kafka.advertised = b{id}:29092 #",
        "grpc.advertised = b{id}:9190 #",
        "\nlisteners = INTERNAL://10.0.0.1:29092,OUTSIDE://0.0.0.0:9092 #",
        "advertised.listeners = OUTSIDE://h:{31000+id} #",
        "listener.security.protocol.map = INTERNAL:PLAINTEXT,OUTSIDE:SASL_SSL #",
        "semel.node.secret.file = /s #",
        "semel.tls.mode = required #",
    ];
    has(&printed, &expected);
    has(
        &properties("listeners=PLAINTEXT://:1,SSL://:2\nsemel.tls.dir=/tls"),
        &["map = PLAINTEXT:PLAINTEXT,SSL:SSL #"],
    );
}

#[test]
fn listeners_that_an_earlier_version_passed_over_open_no_plain_port() {
    let listeners = "PLAINTEXT://:1,SSL://:2";
    for printed in [
        check("b.toml", format!("tls.dir = '/tls'\n[settings]\nlisteners = '{listeners}'"), &[]),
        check("b.toml", "tls.dir = '/tls'", &[("SEMEL_SETTINGS__LISTENERS", listeners)]),
    ] {
        has(&printed, &["kafka.listen = 0.0.0.0:2 #", "listener PLAINTEXT://:1 is not opened"]);
        assert!(!printed.contains("\nlisteners ="), "{printed}");
    }
}

#[test]
fn what_asks_for_security_never_comes_up_open() {
    for (more, remedy) in [
        ("listeners=SSL://:9093", "semel.tls.dir"),
        ("advertised.listeners=SSL://h:9093", "semel.tls.dir"),
        ("listeners=PLAINTEXT://:9092,SASL_SSL://:9093", "semel.tls.dir"),
        ("listeners=SASL_SSL://:9093\nsemel.tls.dir=/tls", "set sasl.enabled.mechanisms"),
        (
            "listeners=PLAINTEXT://:1\nlistener.security.protocol.map=plaintext:sasl_plaintext",
            "sasl.enabled.mechanisms",
        ),
        ("listener.security.protocol.map=PLAINTEXT:SASL_SSL\nsemel.tls.dir=/tls", "the default listener"),
        ("listeners=A://:1", "must map A to one of"),
        ("listeners=PLAINTEXT://:1,plaintext://:2", "lists PLAINTEXT twice"),
        ("listeners=GRPC://:1\nlistener.security.protocol.map=GRPC:PLAINTEXT", "cannot be named"),
        (
            "listeners=SASL_PLAINTEXT://:1,PLAINTEXT://:2\nsasl.enabled.mechanisms=SCRAM-SHA-256\n\
             listener.name.sasl_plaintext.sasl.enabled.mechanisms=",
            "set sasl.enabled.mechanisms",
        ),
        ("listeners=A://:1\nlistener.security.protocol.map=A:TLS", "must map A to one of"),
        ("listeners=\"SSL://:1\"", "without quotes"),
        ("listener.security.protocol.map=CONTROLLER:SSL", "between nodes"),
        ("security.inter.broker.protocol=SASL_PLAINTEXT", "between nodes"),
        ("semel.tls.directory=/tls", "unknown key"),
    ] {
        has(&properties(more), &["configuration is not valid", remedy]);
    }
    let secured = properties(
        "listeners=SASL_SSL://:9093\nsemel.tls.dir=/tls\nlistener.name.sasl_ssl.sasl.enabled.mechanisms=SCRAM-SHA-512",
    );
    has(&secured, &["kafka.listen = 0.0.0.0:9093 #", "\nsasl.enabled.mechanisms = SCRAM-SHA-512 #"]);

    let toml = "[settings]\nlisteners = \"SSL://:9093\"";
    has(&check("b.toml", toml, &[]), &["configuration is not valid"]);
    has(&check("has-run.toml", toml, &[]), &["kafka.listen = 0.0.0.0:9092 # default", "NOT secured"]);
}

#[test]
fn passwords_are_never_printed() {
    for printed in [
        properties("ssl.keystore.password=hunter2\nssl.keystore.password=hunter22\nssl.keystore.key=hunter2"),
        properties("listener.name.a.plain.sasl.jaas.config=M required \\\n user_a=\"hunter2\";"),
        properties("semel.telemetry.otlp.endpoint=http://u:hunter2@h:1"),
        properties("semel.telemetry.otlp.endpoint=u:hunter2@h:1"),
        properties("semel.telemetry.otlp.endpoint=https://h:1/otlp/hunter2"),
        properties("semel.telemetry.otlp.endpoint=https://h:1/?key=hunter2"),
        properties("ssl.key.password=hunter2\\u"),
        check("b.toml", "[settings]\nssl.key.password = hunter2", &[]),
        check("b.toml", "", &[("SEMEL_PASSWORD", "hunter2")]),
    ] {
        assert!(!printed.contains("hunter"), "{printed}");
    }
}
