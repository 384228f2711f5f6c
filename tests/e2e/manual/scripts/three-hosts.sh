# shellcheck shell=bash
# Three guides share one cluster: its setup, the checklist, and the replacement of brokers.
# shellcheck source=tests/e2e/manual/scripts/hosts.sh
. "$SOURCE/tests/e2e/manual/scripts/hosts.sh"

run docs/how-to/three-hosts/2-create-the-certificates.sh
for host in semel-{1,2,3}; do new_host "$host"; done
run_on docs/how-to/three-hosts/3-write-the-configuration-files.sh semel-{1,2,3}
run_on docs/how-to/three-hosts/4-start-the-services.sh semel-{1,2,3}
[[ ! -s $OUTPUT ]] || fail "the configuration has warnings"
for host in semel-{1,2,3}; do await_ready "$host" 929{0,1,2,3}; done
run docs/how-to/three-hosts/5-connect-from-the-workstation.sh
printed semel-{1,2,3}:9092 semel-{1,2,3}:9191
run_on docs/how-to/three-hosts/6-replace-voters-with-join.sh semel-{1,2,3}
on semel-1 'grep -q ^join /etc/semel/controller.toml'
run docs/how-to/three-hosts/check-the-result.sh
printed $'\n100\n'

run docs/how-to/production-checklist/1-redundancy.sh
printed __consumer_offsets
run docs/how-to/production-checklist/2-durability-and-retention.sh
diff "$OUTPUT" "$BLOCKS/docs/how-to/production-checklist/2-durability-and-retention.text"
run docs/how-to/production-checklist/2-durability-and-retention-2.sh
run docs/how-to/production-checklist/3-security.sh
printed authorizer.class.name super.users
run_failing docs/how-to/production-checklist/3-security-2.sh
printed SASL_AUTHENTICATION_FAILED
run_on docs/how-to/production-checklist/4-hosts.sh semel-1
run docs/how-to/production-checklist/5-monitoring.sh
# On a busy machine, a node can miss the deadline of a single health check.
passes_checklist() {
  run docs/how-to/production-checklist/check-the-result.sh
}
await passes_checklist

power_off semel-1
run docs/how-to/three-hosts/check-the-result-2.sh
printed 'no record lost or duplicated'
run_failing docs/how-to/replace-broker/replace-a-dead-broker.sh
for cause in broker_fenced controller_unreachable partitions_under_replicated; do printed "$cause"; done
power_on semel-1
run docs/how-to/three-hosts/check-the-result-3.sh

run docs/how-to/replace-broker/replace-a-running-broker.sh
new_host semel-4
run_on docs/how-to/three-hosts/3-write-the-configuration-files.sh semel-4
run_on docs/how-to/replace-broker/replace-a-running-broker-2.sh semel-4
await_ready semel-4 9290
run docs/how-to/replace-broker/replace-a-running-broker-3.sh
run_on docs/how-to/replace-broker/replace-a-running-broker-4.sh semel-3
run docs/how-to/replace-broker/replace-a-running-broker-5.sh
run docs/how-to/replace-broker/check-the-result.sh
printed semel-{1,2,4}:9092

power_off semel-2
new_host semel-2
run_on docs/how-to/three-hosts/3-write-the-configuration-files.sh semel-2
run_on docs/how-to/replace-broker/replace-a-dead-broker-2.sh semel-2
await_ready semel-2 9290
run docs/how-to/replace-broker/check-the-result.sh

# Both replacements have every record on their own disks, and the group has kept its offsets.
stores_everything() {
  local log
  [[ $(for log in "$HOSTS/$1"/lib/semel/broker/smoke-test-?; do semel log read --json "$log"; done | wc -l) == 200 ]]
}
for host in semel-{2,4}; do await stores_everything "$host"; done
semel consume smoke-test --group smoke-test -eq | sort -n | diff - <(seq 101 200)
