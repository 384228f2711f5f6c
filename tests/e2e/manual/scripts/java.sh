# shellcheck shell=bash
# shellcheck source=tests/e2e/manual/scripts/receipts.sh
. "$SOURCE/tests/e2e/manual/scripts/receipts.sh"
cp "$SOURCE/docs/examples/kafka/java/Receipts.java" .
classes=$(printf '%s:' "$SOURCE"/.tools/kafka/libs/*.jar).
capture java -m jdk.compiler/com.sun.tools.javac.Main -proc:none -cp "$classes" Receipts.java
receipts java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$classes" Receipts

# No rebalance can be timed to fall between a poll and its commit, so the error that it causes is thrown there once.
stop second
sed -i '/producer.sendOffsetsToTransaction/i producer.flush(); if (new java.io.File("abort").delete()) throw new CommitFailedException();' Receipts.java
capture java -m jdk.compiler/com.sun.tools.javac.Main -proc:none -cp "$classes" Receipts.java
touch abort
semel topic delete-records --yes receipts --all-partitions --before latest
echo dave:40 | semel produce payments -k :
java -cp "$classes" Receipts >third.log 2>&1 &
await holds receipts 'dave:received 40'
test "$(semel consume receipts -eq --isolation uncommitted | grep -c 'received 40')" = 2
