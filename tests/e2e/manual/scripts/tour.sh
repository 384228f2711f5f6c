# shellcheck shell=bash
serve node semel dev --data ./semel-data

printf 'alice:10\nbob:20\n' | kcat -b 127.0.0.1:9092 -P -t payments -K: -X enable.idempotence=true -z zstd
capture kcat -b 127.0.0.1:9092 -C -t payments -e -f '%p/%o %k=%s\n'
printed $'0/0 alice=10\n0/1 bob=20\n'
capture kcat -b 127.0.0.1:9092 -G billing -X auto.offset.reset=earliest -e payments
printed $'10\n20\n'
capture semel group describe billing
printed 'lag             0 records'

run docs/getting-started/from-kafka/coming-from-kafka.sh
printed 'Created topic orders' payments 'key: bob payload: 20'

run docs/concepts/once/idempotency-keys.sh
printed '1 duplicate not stored again: it is at offset 0'
run docs/concepts/once/conditional-append.sh
printed '--expect-offset 1' '--expect-offset 2'

run docs/how-to/share-groups/configure-the-group.sh
run docs/how-to/share-groups/check-the-result.sh
printed $'dlq.jobs\n'

run docs/concepts/settings/settings.sh
capture semel config get log.retention.ms
printed 2592000000
capture semel quota list
printed billing

run docs/how-to/retention/change-retention-and-allow-large-records.sh
run docs/how-to/retention/1-change-the-retention.sh
run docs/how-to/retention/2-allow-large-records.sh
run docs/how-to/retention/check-the-result.sh
printed max.message.bytes retention.bytes retention.ms $'\n5000000\n'
