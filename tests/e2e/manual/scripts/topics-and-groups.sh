# shellcheck shell=bash
# has_lag GROUP RECORDS
has_lag() { [[ $(semel group describe "$1" --output json | python3 -c 'import json, sys; print(json.load(sys.stdin)["lag"])') == "$2" ]]; }

serve node semel dev --data data

run docs/how-to/reset-offsets/reset-a-groups-offsets.sh
run docs/how-to/reset-offsets/1-stop-the-consumers.sh
run docs/how-to/reset-offsets/2-preview-the-reset.sh
has_lag shipping 0
run docs/how-to/reset-offsets/3-reset-the-offsets.sh
has_lag shipping 10
run docs/how-to/reset-offsets/3-reset-the-offsets-2.sh
has_lag shipping 3
run docs/how-to/reset-offsets/check-the-result.sh
diff "$OUTPUT" <(seq 8 10)
# The other positions in the page's table, each with the lag that it leaves.
for position in -1h=10 -3=3 latest=0 2020-11-29T21:00Z=10; do
  capture semel group reset-offsets --yes shipping --topic orders --to "${position%=*}"
  has_lag shipping "${position#*=}"
done

run docs/how-to/add-partitions/add-partitions-to-a-topic.sh
capture semel consume purchases --group warehouse --exit-at-end
run docs/how-to/add-partitions/2-add-the-partitions.sh
run docs/how-to/add-partitions/check-the-result.sh
test "$(grep -c 'alice lamp' "$OUTPUT")" = 1
test "$(semel consume purchases -eq -f '%p\n' | sort -u | wc -l)" = 2
test "$(semel consume purchases --group warehouse -eq)" = desk

semel topic create prices --set cleanup.policy=compact
capture semel topic add-partitions prices --total 2
printed 'warning: prices is compacted'
capture semel topic apply --yes - <<<'{"name": "prices", "partitions": 3}'
printed 'warning: prices is compacted'

# The only replica loses its log. The election reports the group that would skip new records, and no other.
capture semel group reset-offsets --yes shipping --topic orders --to 10
capture semel group reset-offsets --yes audit --topic orders --to 0
stop node
rm -r data/log/orders-0
serve node semel dev --data data
needs_election() { semel topic elect-leaders orders --unclean --dry-run | grep 'would elect'; }
await needs_election
await has_lag warehouse 0
capture semel topic elect-leaders --yes orders --unclean
printed 'warning: group shipping has offset 10 in orders-0' 'reset-offsets shipping --topic orders --partition 0 --to 0'
test "$(grep -c warning "$OUTPUT")" = 1
