# shellcheck shell=bash
# receipts COMMAND...: takes a program of docs/examples/kafka through a transaction that fails, a restart, and a takeover.
receipts() {
  local long first
  # Random, so that it is too large after compression too.
  long=$(openssl rand -hex 500)
  serve node semel dev
  semel topic create payments receipts

  # One receipt is refused, so the other must not count either, and the program must end.
  semel topic alter receipts --set max.message.bytes=300
  printf 'alice:10\nbob:%s\n' "$long" | semel produce payments -k :
  if capture "$@"; then fail "a refused receipt did not end the program"; fi
  grep -qiE 'too.?large|larger than' "$OUTPUT"

  semel topic alter receipts --unset max.message.bytes
  "$@" >first.log 2>&1 &
  first=$!
  await holds receipts "alice:received 10"$'\n'"bob:received $long"

  # A second instance with the same ids fences the first.
  "$@" >second.log 2>&1 &
  echo $! >second.pid
  await test ! -d "/proc/$first"
  grep -qi fenced first.log
  echo carol:30 | semel produce payments -k :
  await holds receipts "alice:received 10"$'\n'"bob:received $long"$'\n'"carol:received 30"
}
