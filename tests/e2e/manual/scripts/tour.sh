# shellcheck shell=bash
# What `scripts/start` does after its build.
serve node semel dev --data ./semel-data
await grep -q "^semel rest " node.out
diff node.out "$BLOCKS/README/build-run-and-test.text"

run README/a-tour.sh
printed $'0/0 alice=10\n0/1 bob=20\n' $'10\n20\n'
run README/a-tour-2.sh
printed 'topic invoices created' 'dave=40' 'lag             0 records' healthy

run docs/getting-started/from-kafka/coming-from-kafka.sh
printed 'Created topic orders' payments 'key: bob payload: 20'

run docs/concepts/once/idempotency-keys.sh
printed '1 duplicate not stored again: it is at offset 0'
run docs/concepts/once/conditional-append.sh
printed '--expect-offset 1' '--expect-offset 2'

run docs/how-to/share-groups/configure-the-group.sh
run docs/how-to/share-groups/configure-the-group-2.sh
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
