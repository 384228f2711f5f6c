# shellcheck shell=bash
# The quickstart, and the guides that continue on its node.
PATH=$SOURCE/.tools/clients/bin:$PATH

# has_lag GROUP RECORDS
has_lag() { [[ $(semel group describe "$1" --output json | python3 -c 'import json, sys; print(json.load(sys.stdin)["lag"])') == "$2" ]]; }

run_serving docs/getting-started/quickstart/1-start-a-node.sh
# The node keeps writing to this file, so later blocks need another.
node_output=$OUTPUT OUTPUT=$SCRATCH/later-output
while read -r line; do await grep -qxF "$line" "$node_output"; done <"$BLOCKS/docs/getting-started/quickstart/1-start-a-node.text"
run docs/getting-started/quickstart/2-create-a-topic.sh
run docs/getting-started/quickstart/3-write-and-read-records.sh
printed alice=10 alice=30
run docs/getting-started/quickstart/4-read-in-a-consumer-group.sh
has_lag billing 1
run docs/getting-started/quickstart/4-read-in-a-consumer-group-2.sh
test "$(grep -xE '[0-9]+' "$OUTPUT")" = 40
capture curl -fsS --noproxy '*' http://127.0.0.1:9390/
run docs/getting-started/quickstart/check-the-result.sh

run docs/how-to/reset-offsets/reset-a-groups-offsets.sh
run docs/how-to/reset-offsets/1-stop-the-consumers.sh
run docs/how-to/reset-offsets/2-preview-the-reset.sh
has_lag shipping 0
run docs/how-to/reset-offsets/3-reset-the-offsets.sh
has_lag shipping 10
run docs/how-to/reset-offsets/3-reset-the-offsets-2.sh
run docs/how-to/reset-offsets/check-the-result.sh
has_lag shipping 3
run docs/how-to/reset-offsets/check-the-result-2.sh
diff "$OUTPUT" <(seq 8 10)
# The other positions in the page's table, each with the lag that it leaves.
for position in -1h=10 -3=3 latest=0 2020-11-29T21:00Z=10; do
  capture semel group reset-offsets shipping --topic orders --to "${position%=*}"
  has_lag shipping "${position#*=}"
done

run docs/how-to/add-partitions/add-partitions-to-a-topic.sh
run docs/how-to/add-partitions/2-check-whether-the-topic-uses-idempotency-keys.sh
printed true
run docs/how-to/add-partitions/4-add-the-partitions.sh
run docs/how-to/add-partitions/check-the-result.sh
run docs/how-to/add-partitions/check-the-result-2.sh
test "$(grep -c 'alice lamp' "$OUTPUT")" = 1
test "$(semel consume purchases -eq -f '%p\n' | sort -u | wc -l)" = 2
test "$(semel consume purchases --group warehouse -eq)" = desk

run docs/how-to/exactly-once-application/1-create-the-topics-and-100-payments.sh
cp "$BLOCKS/docs/how-to/exactly-once-application/2-write-the-application.python" receipts.py
run docs/how-to/exactly-once-application/3-run-it-and-kill-it.sh
await grep -q 'kill me now' "$OUTPUT"
run docs/how-to/exactly-once-application/3-run-it-and-kill-it-2.sh
printed receipts-1
run docs/how-to/exactly-once-application/4-restart-it.sh
if capture semel group reset-offsets receipts --topic shop.payments --to earliest; then fail "a group with a member was reset"; fi
run docs/how-to/exactly-once-application/check-the-result.sh
printed 'exactly one receipt for each payment'
await has_lag receipts 0
# The kill left receipts that would have been duplicates without the transaction.
test "$(semel consume shop.receipts -eq --isolation uncommitted | wc -l)" -gt 100
