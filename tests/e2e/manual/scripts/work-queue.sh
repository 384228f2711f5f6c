# shellcheck shell=bash
serve node semel dev --data ./semel-data
is_counted() { semel queue describe billing | grep -F "$1"; }

semel topic create orders invoices
semel queue create billing --topic orders --max-attempts 1
echo '{"order": 1, "total": 80}' | semel produce orders
queue=http://127.0.0.1:9490/v1/queues/billing
receipt=$(curl -fsS -X POST "$queue/receive" | jq -r '.jobs[0].receipt')
capture curl "$queue/settle" -d '{"acks": [{"receipt": "'"$receipt"'", "outputs": [{"topic": "invoices", "value": {"order": 1, "due": 80}}]}]}'
printed '"outcome":"applied"'

printf '%s\n' '{"order": 2, "total": 15}' 'not JSON' | semel produce orders
run docs/reference/queues/http.sh &
await is_counted '0 ready, 0 running, 0 delayed, 0 waiting, 1 dead'
kill $!
capture semel queue jobs billing --state dead
printed orders/0/2
capture semel queue redrive billing --all
is_counted '0 dead'
capture semel consume invoices -e --isolation committed
printed 80 15
