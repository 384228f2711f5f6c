# shellcheck shell=bash
grpcurl() { "$SOURCE/.tools/bin/grpcurl" "$@"; }
serve node semel dev --data ./semel-data

run README/once-even-across-a-restart.sh
printed '"topic": "orders"' '"duplicate": true'
diff <(semel consume orders -eq) - <<<'2 lamps'
