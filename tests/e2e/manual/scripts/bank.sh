# shellcheck shell=bash
run README/with-everything-breaking.sh
printed books=exact
