# shellcheck shell=bash
# shellcheck source=tests/e2e/manual/scripts/receipts.sh
. "$SOURCE/tests/e2e/manual/scripts/receipts.sh"
# With the modules of the test client, which are in Go's cache.
cp "$SOURCE"/tests/clients/go/go.{mod,sum} .
cp "$BLOCKS/docs/getting-started/clients/go.go" main.go
capture env -u XDG_CONFIG_HOME GOPROXY=off go build -o receipts main.go
receipts ./receipts
