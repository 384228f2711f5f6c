# shellcheck shell=bash
is_ill() { ! semel cluster health; }
own_var_lib
mkdir /var/lib/semel
mount -t tmpfs -o size=64m manual /var/lib/semel
printf '%s\n' 'node-id = 2' 'log-dirs = "/var/lib/semel"' 'controller-dir = "controller"' >node.toml
serve node semel dev --config node.toml
semel topic create orders --partitions 2
head -c 64M /dev/zero >/var/lib/semel/filler || true
await is_ill
run_failing docs/reference/health/health.console
printed_as_shown docs/reference/health/health.console
stop node

serve node semel dev
semel topic create orders
seq 10 | semel produce orders
semel consume orders --group billing --count 10
"$SOURCE/.tools/clients/bin/python" - <<'END'
from confluent_kafka import Producer
producer = Producer({"bootstrap.servers": "127.0.0.1:9092", "transactional.id": "checkout-1"})
producer.init_transactions()
producer.begin_transaction()
producer.list_topics("orders")
producer.produce("orders", b"open")
producer.produce("orders", b"still open")
producer.flush()
END
run docs/reference/health/lag-behind-a-transaction.console
printed_as_shown docs/reference/health/lag-behind-a-transaction.console
