# shellcheck shell=bash
# shellcheck source=tests/e2e/manual/scripts/receipts.sh
. "$SOURCE/tests/e2e/manual/scripts/receipts.sh"
cp "$BLOCKS/docs/clients/java.java" Receipts.java
classes=$(printf '%s:' "$SOURCE"/.tools/kafka/libs/*.jar).
capture java -m jdk.compiler/com.sun.tools.javac.Main -proc:none -cp "$classes" Receipts.java
receipts java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$classes" Receipts
