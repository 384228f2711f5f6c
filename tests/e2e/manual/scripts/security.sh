# shellcheck shell=bash
run docs/security/try-tls-and-a-user.sh
printed 'broker 0 at 127.0.0.1:9092'
