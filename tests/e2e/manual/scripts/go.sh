# shellcheck shell=bash
# shellcheck source=tests/e2e/manual/scripts/receipts.sh
. "$SOURCE/tests/e2e/manual/scripts/receipts.sh"
# Its modules have the versions of the test client's, which are in Go's cache.
cp "$SOURCE"/docs/examples/kafka/go/{go.mod,go.sum,main.go} .
capture env -u XDG_CONFIG_HOME GOPROXY=off go build -o receipts main.go
receipts ./receipts
