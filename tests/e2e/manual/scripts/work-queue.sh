# shellcheck shell=bash
serve node semel dev --data ./semel-data
is_counted() { semel queue describe billing | grep -F "$1"; }

run docs/how-to/work-queue/create-a-queue.sh
run docs/how-to/work-queue/choose-how-jobs-are-retried.sh
run docs/how-to/work-queue/work-with-curl.sh
run docs/how-to/work-queue/work-with-curl-2.sh
printed '"outcome":"applied"'

semel queue alter billing --max-attempts 1
printf '%s\n' '{"order": 2, "total": 15}' 'not JSON' | semel produce orders
run docs/reference/queues/http.sh &
await is_counted '0 ready, 0 running, 0 delayed, 0 waiting, 1 dead'
kill $!
run docs/how-to/work-queue/handle-dead-jobs.sh
printed orders/0/2
run docs/how-to/work-queue/check-the-result.sh
printed 80 15 '0 dead'
