# shellcheck shell=bash
# The libraries that the page tells the reader to download come from .tools and from Go's cache.
PATH=$SOURCE/.tools/clients/bin:$PATH
mkdir libs
ln -s "$SOURCE"/.tools/kafka/libs/{kafka-clients,slf4j-api}-*.jar libs
ln -s "$SOURCE/.tools/matrix/kafkajs/node_modules" .
cp "$SOURCE"/tests/clients/go/go.{mod,sum} .
go() { env -u XDG_CONFIG_HOME GOPROXY=off go "$@"; }
export JDK_JAVA_OPTIONS='-XX:+UseSerialGC -XX:TieredStopAtLevel=1'

page=$BLOCKS/docs/how-to/connect-clients
cp "$page/java.java" Hello.java
cp "$page/python.python" hello.py
cp "$page/go.go" hello.go
cp "$page/nodejs.js" hello.mjs

run docs/how-to/connect-clients/connect-java-python-go-and-nodejs-with-tls-and-a-login.sh
await grep -q ' ready ' node.log
run docs/how-to/connect-clients/1-create-a-topic-and-a-user.sh
run docs/how-to/connect-clients/2-set-the-address-and-the-password.sh
run docs/how-to/connect-clients/java.sh
printed 'hello from Java'
run docs/how-to/connect-clients/python.sh
printed 'hello from Python'
run docs/how-to/connect-clients/go.sh
printed 'hello from Go'
run docs/how-to/connect-clients/nodejs.sh
printed 'hello from Node.js'
run docs/how-to/connect-clients/check-the-result.sh
printed 'hello from '{Java,Python,Go,Node.js} hello-{go,java,node,python}

export PASSWORD=wrong
run_failing docs/how-to/connect-clients/go.sh
printed SASL_AUTHENTICATION_FAILED
