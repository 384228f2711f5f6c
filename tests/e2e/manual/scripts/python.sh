# shellcheck shell=bash
# shellcheck source=tests/e2e/manual/scripts/receipts.sh
. "$SOURCE/tests/e2e/manual/scripts/receipts.sh"
receipts "$SOURCE/.tools/clients/bin/python" "$BLOCKS/docs/getting-started/clients/python.python"
