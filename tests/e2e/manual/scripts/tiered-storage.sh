# shellcheck shell=bash
run_serving docs/how-to/tiered-storage/try-it.sh
run docs/how-to/tiered-storage/try-it-2.sh
create_tiered() { semel topic create "$@" --config remote.storage.enable=true 2>&1; }
[[ $(create_tiered unlimited) == *'tiering saves no disk space'* ]] || fail 'no warning without a local retention'
[[ $(create_tiered limited --config local.retention.bytes=1GiB) == 'topic limited created'* ]] || fail 'a needless warning'
has_left_the_disk() { [[ -z $(find . -path '*/events-0/*0000.log') ]]; }
await has_left_the_disk
run docs/how-to/tiered-storage/try-it-3.sh
printed $'\n1\n2\n' $'\n1000\n'
run docs/how-to/tiered-storage/delete-tiered-records.sh
run docs/how-to/tiered-storage/delete-tiered-records-2.sh
is_empty() { semel consume events -eq >left && [[ ! -s left ]]; }
await is_empty
