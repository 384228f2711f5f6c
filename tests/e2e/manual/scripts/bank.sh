# shellcheck shell=bash
run README/exactly-once-with-everything-breaking.sh
printed books=exact
