# shellcheck shell=bash
run_serving docs/how-to/backup/turn-on-continuous-backup.sh
old=$!
semel topic create orders
echo alice:10 | semel produce orders -k :
cuts() { semel backup list --from "file://$PWD/store" | grep -c Z || true; }
wanted=$(($(cuts) + 2))
has_cut() { (($(cuts) >= wanted)); }
await has_cut
run docs/how-to/backup/list-and-verify-cuts.sh
printed CLUSTER intact
kill "$(pgrep -P "$old")"
wait "$old"

run docs/how-to/backup/restore-several-nodes.sh
printed nodes/controller-1 nodes/broker-3
run docs/how-to/backup/restore-on-separate-hosts.sh
printed 'broker-2: broker-data'
run_serving docs/how-to/backup/restore-a-cluster.sh
await holds orders alice:10
await semel cluster health
