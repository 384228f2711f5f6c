# shellcheck shell=bash
PATH=$SOURCE/.tools/wheel/bin:$PATH

# What `scripts/start` does after its build.
serve node semel dev --data ./semel-data
await grep -q "^semel rest " node.out
diff node.out "$BLOCKS/README/run-it.text"

cp "$BLOCKS/README/an-exactly-once-program.python" worker.py
run README/an-exactly-once-program.sh
printed '"duplicate":false' '"duplicate":true' '"due"'
wait $!
test "$(semel consume orders -eq | wc -l)" = 1
test "$(semel consume invoices -eq --isolation committed | tr -d ' ')" = '{"order":1,"due":80}'
