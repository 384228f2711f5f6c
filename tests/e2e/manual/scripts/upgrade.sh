# shellcheck shell=bash
released=$SOURCE/.tools/released/c12d60a/semel
serve node "$released" dev
"$released" topic create orders
echo alice:10 | "$released" produce orders -k :
stop node

serve node semel dev
await holds orders alice:10
run docs/how-to/upgrade/upgrade-the-nodes.sh
printed healthy metadata.version
capture semel cluster features
grep -qE 'metadata.version +31' "$OUTPUT"
