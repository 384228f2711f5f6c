# shellcheck shell=bash
# shellcheck source=tests/e2e/manual/scripts/receipts.sh
. "$SOURCE/tests/e2e/manual/scripts/receipts.sh"
receipts "$SOURCE/.tools/clients/bin/python" "$SOURCE/docs/examples/kafka/python/receipts.py"
