# shellcheck shell=bash
STORE=file://$PWD/store
serve old semel dev --set semel.object.store.url="$STORE" --set semel.backup.interval.ms=1s
semel topic create orders
echo alice:10 | semel produce orders -k :
cuts() { semel backup list --from "$STORE" | grep -c Z || true; }
wanted=$(($(cuts) + 2))
has_cut() { (($(cuts) >= wanted)); }
await has_cut
capture semel backup verify --from "$STORE"
printed intact
stop old

run docs/reference/backups/restore-a-cluster.sh
printed nodes/controller-1 nodes/broker-3
run docs/reference/backups/restore-on-separate-hosts.sh
printed 'broker-2: broker-data'
capture semel backup restore --from "$STORE" --to restored
printed 'To start it' 'For a rehearsal, restore with --new-store'
serve new semel dev --data restored --set semel.object.store.url="$STORE"
await holds orders alice:10
await semel cluster health
