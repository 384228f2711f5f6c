# shellcheck shell=bash
serve node semel dev --data ./semel-data

run README/once-even-across-a-restart.sh
printed '"duplicate":false' '"duplicate":true' '"value":"2 lamps"'
diff <(semel consume orders -eq) - <<<'2 lamps'

run docs/how-to/http/publish-a-record.sh
printed "$(<"$BLOCKS/docs/how-to/http/publish-a-record.json")"
run docs/how-to/http/publish-an-atomic-batch.sh
printed '"offset":1' '"offset":2'
run docs/how-to/http/receive-webhooks.sh
printed '"duplicate":false' '"duplicate":true'
run docs/how-to/http/read-records.sh
printed '"key":"alice","value":"2 lamps"' '"next_offset":1'
run docs/how-to/http/stream-server-sent-events.sh
printed 'id: 0' 'id: 1' desk 'id: 2' '"value_base64":"AAEC"'
