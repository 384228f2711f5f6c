# shellcheck shell=bash
page=docs/how-to/tiered-storage
serve dev bash -c "exec $(<"$BLOCKS/$page/try-it.sh")"
run $page/try-it-2.sh
has_left_the_disk() { [[ -z $(find . -path '*/events-0/*0000.log') ]]; }
await has_left_the_disk
run $page/try-it-3.sh
printed $'\n1\n2\n' $'\n1000\n'
run $page/delete-tiered-records.sh
run $page/delete-tiered-records-2.sh
is_empty() { semel consume events -eq >left && [[ ! -s left ]]; }
await is_empty
