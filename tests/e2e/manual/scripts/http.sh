# shellcheck shell=bash
serve node semel dev --data ./semel-data

semel topic create orders
curl -fsS http://127.0.0.1:9490/v1/topics/orders/records -H 'Idempotency-Key: order-123' -d '2 lamps'

run docs/how-to/http/publish-a-record.sh
printed "$(<"$BLOCKS/docs/how-to/http/publish-a-record.json")"
run docs/how-to/http/publish-an-atomic-batch.sh
printed '"offset":1' '"offset":2'
run docs/how-to/http/receive-webhooks.sh
printed '"duplicate":false' '"duplicate":true'
if grep 'late retry' "$OUTPUT"; then fail "the manual's settings cause a warning"; fi
capture semel topic create pushes --set semel.http.idempotency.key=header:X-GitHub-Delivery
printed 'a late retry can be stored twice; set semel.idempotency.window.ms=7d'
run docs/how-to/http/read-records.sh
printed '"key":"alice","value":"2 lamps"' '"next_offset":1'
run docs/how-to/http/stream-server-sent-events.sh
printed 'id: ' ':0' desk ':2' '"value_base64":"AAEC"'
