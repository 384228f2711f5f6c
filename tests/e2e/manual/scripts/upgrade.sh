# shellcheck shell=bash
released=$SOURCE/.tools/released/c12d60a/semel
serve node "$released" dev
"$released" topic create orders
echo alice:10 | "$released" produce orders -k :
stop node

serve node semel dev
await holds orders alice:10
capture semel cluster health
capture semel cluster upgrade --dry-run
run docs/how-to/upgrade/raise-the-metadata-version.sh
printed metadata.version
run docs/how-to/upgrade/check-the-result.sh
grep -qE 'metadata.version +32' "$OUTPUT"
