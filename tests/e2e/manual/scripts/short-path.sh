# shellcheck shell=bash
# The short path, in its order: the quickstart on a development node, and the other pages on one cluster. Its brokers are then replaced.
# shellcheck source=tests/e2e/manual/scripts/hosts.sh
. "$SOURCE/tests/e2e/manual/scripts/hosts.sh"

# The libraries that the pages tell the reader to download come from .tools and from Go's cache.
PATH=$SOURCE/.tools/wheel/bin:$PATH
mkdir libs
ln -s "$SOURCE"/.tools/kafka/libs/{kafka-clients,slf4j-api}-*.jar libs
ln -s "$SOURCE/.tools/matrix/kafkajs/node_modules" .
cp "$SOURCE"/tests/clients/go/go.{mod,sum} .
go() { env -u XDG_CONFIG_HOME GOPROXY=off go "$@"; }
export JDK_JAVA_OPTIONS='-XX:+UseSerialGC -XX:TieredStopAtLevel=1'

# save BLOCK FILE: where a how-to page says "Save this as".
save() { cp "$BLOCKS/docs/how-to/$1" "$2"; }

# page NAME: starts another output file, because programs of earlier pages may still write to theirs.
page() {
  echo "$SECONDS s: $1"
  OUTPUT=$SCRATCH/$1.output
}

# has_lag GROUP RECORDS
has_lag() { [[ $(semel group describe "$1" --output json | python3 -c 'import json, sys; print(json.load(sys.stdin)["lag"])') == "$2" ]]; }

# The steps of the application's page that follow the program.
kill_the_application() {
  run docs/how-to/exactly-once-application/3-run-it-and-kill-it.sh
  await grep -q 'kill me now' "$OUTPUT"
  run docs/how-to/exactly-once-application/3-run-it-and-kill-it-2.sh
  printed shop.receipts-1
  run docs/how-to/exactly-once-application/4-restart-it.sh
  if capture semel group reset-offsets --yes shop.receipts --topic shop.payments --to earliest; then fail "a group with a member was reset"; fi
  run docs/how-to/exactly-once-application/check-the-result.sh
  printed 'exactly one receipt for each payment'
  await has_lag shop.receipts 0
  # The kill left receipts that would have been duplicates without the transaction.
  test "$(semel consume shop.receipts -eq --isolation uncommitted | wc -l)" -gt 100
}

# The same for the queue's page.
work_on_the_queue() {
  run docs/how-to/work-queue/write-a-worker.sh
  printed '"due"'
  OUTPUT=$OUTPUT-later
  run docs/how-to/work-queue/choose-how-jobs-are-retried.sh
  run docs/how-to/work-queue/handle-dead-jobs.sh
  printed JSONDecodeError
  run docs/how-to/work-queue/handle-dead-jobs-2.sh
  run docs/how-to/work-queue/check-the-result.sh
  printed '0 ready, 0 running, 0 delayed, 0 waiting, 0 dead'
  wait $!
  test "$(semel consume shop.invoices -eq | tr -d ' ')" = '{"order":1,"due":80}'
}

run_serving docs/getting-started/quickstart/1-start-a-node.sh
node=$!
while read -r line; do await grep -qxF "$line" "$OUTPUT"; done <"$BLOCKS/docs/getting-started/quickstart/1-start-a-node.text"
page quickstart
run docs/getting-started/quickstart/2-create-a-topic.sh
run docs/getting-started/quickstart/3-write-and-read-records.sh
printed alice=10 alice=30
run docs/getting-started/quickstart/4-read-in-a-consumer-group.sh
has_lag billing 1
run docs/getting-started/quickstart/4-read-in-a-consumer-group-2.sh
test "$(grep -xE '[0-9]+' "$OUTPUT")" = 40
capture curl -fsS http://127.0.0.1:9390/
run docs/getting-started/quickstart/check-the-result.sh

# Two later pages say which line to change for a development node.
page development-node
on_dev() { grep -oE "\`$2 = [^\`]+\`" "$SOURCE/docs/how-to/$1.md" | tr -d '`'; }
run docs/how-to/exactly-once-application/1-create-the-topics-and-100-payments.sh
save exactly-once-application/2-write-the-application.python receipts.py
sed -i "/^cluster = /,/^}/c $(on_dev exactly-once-application cluster)" receipts.py
kill_the_application
run docs/how-to/work-queue/create-a-queue.sh
save work-queue/write-a-worker.python worker.py
sed -i "/^client = /,/^)/c $(on_dev work-queue client)" worker.py
work_on_the_queue
kill "$(pgrep -P "$node")"
wait "$node"

page three-hosts
for host in semel-{1,2,3}; do new_host "$host"; done
run docs/how-to/three-hosts/2-create-the-files.sh
run_on docs/how-to/three-hosts/3-start-the-services.sh semel-{1,2,3}
for role in controller broker {transaction,group}-coordinator registry; do
  said=$(on semel-1 "/var/lib/programs/semel-$role --config /etc/semel/$role.toml --check-config" 2>&1 >/dev/null)
  [[ -z $said ]] || fail "the $role's file has warnings: $said"
done
for host in semel-{1,2,3}; do await_ready "$host" 929{0,1,2,3}; done
run docs/how-to/three-hosts/4-connect-from-the-workstation.sh
printed semel-{1,2,3}:9092 semel-{1,2,3}:9191
run docs/how-to/three-hosts/5-finish-the-setup.sh
on semel-1 'grep -q ^join /etc/semel/controller.toml'
run docs/how-to/three-hosts/check-the-result.sh
printed $'\n100\n'
power_off semel-1
run docs/how-to/three-hosts/check-the-result-2.sh
printed 'no record lost or duplicated'
run_failing docs/how-to/replace-broker/replace-a-dead-broker.sh
for cause in broker_fenced controller_unreachable partitions_under_replicated; do printed "$cause"; done
if capture semel cluster health --for-restart; then fail "a restart was allowed while a host is down"; fi
power_on semel-1
run docs/how-to/three-hosts/check-the-result-3.sh

page connect-clients
run docs/how-to/connect-clients/1-create-a-topic-and-a-user.sh
run docs/how-to/connect-clients/2-set-the-address-and-the-password.sh
save connect-clients/java.java Hello.java
run docs/how-to/connect-clients/java.sh
printed 'hello from Java'
save connect-clients/python.python hello.py
run docs/how-to/connect-clients/python.sh
printed 'hello from Python'
save connect-clients/go.go hello.go
run docs/how-to/connect-clients/go.sh
printed 'hello from Go'
save connect-clients/nodejs.js hello.mjs
run docs/how-to/connect-clients/nodejs.sh
printed 'hello from Node.js'
run docs/how-to/connect-clients/check-the-result.sh
printed 'hello from '{Java,Python,Go,Node.js} shop.hello-{go,java,node,python}
PASSWORD=wrong run_failing docs/how-to/connect-clients/go.sh
printed SASL_AUTHENTICATION_FAILED

page exactly-once-application
run docs/how-to/exactly-once-application/1-create-the-topics-and-100-payments.sh
save exactly-once-application/2-write-the-application.python receipts.py
kill_the_application

page work-queue
run docs/how-to/work-queue/create-a-queue.sh
save work-queue/write-a-worker.python worker.py
work_on_the_queue

page backup
# The reader's bucket is a MinIO on the workstation's address. Only the endpoint differs from the page.
mkdir -p bucket/acme
# start_minio SECRET
start_minio() {
  MINIO_ROOT_USER=your-key-id MINIO_ROOT_PASSWORD=$1 MINIO_BROWSER=off MINIO_UPDATE=off \
    "$SOURCE/.tools/bin/minio" server --quiet --config-dir minio --address 192.0.2.100:9000 bucket >minio.log 2>&1 &
  echo $! >minio.pid
  await curl -fsS http://192.0.2.100:9000/minio/health/cluster
}
start_minio your-secret-key
save backup/turn-on-continuous-backup-2.ini store.keys
save backup/turn-on-continuous-backup.ini store.env
sed -i 's|https://s3.example.com|http://192.0.2.100:9000|' store.env
run docs/how-to/backup/turn-on-continuous-backup.sh
# The old key is revoked. That does not hold up a rolling restart, and the new key needs none.
stop minio
start_minio renewed-secret-key
allows_restart_despite() { semel cluster health --for-restart >causes && grep -q "$1" causes; }
await allows_restart_despite object_store_failing
sed -i s/your-secret-key/renewed-secret-key/ store.keys
run docs/how-to/backup/turn-on-continuous-backup-2.sh
await semel cluster health
run docs/how-to/backup/list-and-verify-cuts.sh
printed intact CLUSTER
run docs/how-to/backup/rehearse-a-restore.sh
printed 'Restored as cluster' "semel dev --data rehearsal --set semel.object.store.url=file://$PWD/rehearsal-store"
await compgen -G 'rehearsal-store/*/claims/*'
await semel --profile rehearsal cluster health
# The bucket has only the production cluster's prefix.
test "$(find bucket/acme/semel -mindepth 1 -maxdepth 1 | wc -l)" = 1
run docs/how-to/backup/check-the-result.sh
printed 'all receipts restored' 'lag             0 records'
run docs/reference/backups/restore-one-topic.sh
printed 'records: 100'

page production-checklist
run docs/how-to/production-checklist/1-redundancy.sh
printed __consumer_offsets
run docs/how-to/production-checklist/2-durability-and-retention.sh
diff "$OUTPUT" "$BLOCKS/docs/how-to/production-checklist/2-durability-and-retention.text"
run docs/how-to/production-checklist/3-security.sh
printed shop authorizer.class.name super.users
run_failing docs/how-to/production-checklist/3-security-2.sh
printed SASL_AUTHENTICATION_FAILED
run docs/how-to/production-checklist/5-monitoring.sh
# On a busy machine, a node can miss the deadline of a single health check.
passes_checklist() {
  run docs/how-to/production-checklist/check-the-result.sh
}
await passes_checklist

# The hosts restart on the same programs. upgrade.sh starts from a released one.
page upgrade
run docs/how-to/upgrade/upgrade-the-nodes.sh
run docs/how-to/upgrade/raise-the-metadata-version.sh
is_upgraded() {
  run docs/how-to/upgrade/check-the-result.sh
}
await is_upgraded
semel consume shop.receipts -eq -f '%k\n' | sort -n | diff - <(seq 1 100)

page replace-broker
new_host semel-4
run docs/how-to/replace-broker/replace-a-running-broker.sh
run_on docs/how-to/replace-broker/replace-a-running-broker-2.sh semel-4
await_ready semel-4 9290
run docs/how-to/replace-broker/replace-a-running-broker-3.sh
run docs/how-to/replace-broker/check-the-result.sh
printed semel-{1,2,4}:9092
if grep -q semel-3:9092 <(semel cluster brokers); then fail "broker 3 is still registered"; fi

power_off semel-2
new_host semel-2
run docs/how-to/replace-broker/replace-a-dead-broker-2.sh
run_on docs/how-to/replace-broker/replace-a-dead-broker-3.sh semel-2
await_ready semel-2 9290
run docs/how-to/replace-broker/check-the-result.sh

# Both replacements have every record on their own disks, and the group has kept its offsets.
stores_everything() {
  local log
  [[ $(for log in "$HOSTS/$1"/lib/semel/broker/smoke-test-?; do semel log read --json "$log"; done | wc -l) == 200 ]]
}
for host in semel-{2,4}; do await stores_everything "$host"; done
semel consume smoke-test --group smoke-test -eq -f '%k\n' | sort -n | diff - <(seq 101 200)

# The new controller is added as soon as it has been started, while it may still be joining.
page move-the-controller
on semel-4 'systemctl enable --now semel-controller'
run docs/how-to/replace-broker/move-the-controller-and-the-coordinators.sh
printed 'controller 4 is a voter now' 'controller 3 was removed' semel-{1,2,4}:9191
if grep 'warning: the quorum\|observer' "$OUTPUT"; then fail "the quorum is not whole"; fi
capture semel cluster remove-controller --yes 4
printed 'warning: the quorum has 2 voters left, and tolerates 0 failures instead of 1'
