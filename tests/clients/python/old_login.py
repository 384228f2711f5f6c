#!/usr/bin/env python3
"""old_login.py BOOTSTRAP CA_FILE MECHANISM SECRET: kafka-python 2.0 logs in as alice, by SaslHandshake v0, and writes a record."""
import sys
from types import SimpleNamespace

from kafka import KafkaProducer


def main(bootstrap: str, ca_file: str, mechanism: str, secret: str) -> None:
    producer = KafkaProducer(
        bootstrap_servers=bootstrap, api_version=(2, 5, 0), security_protocol="SASL_SSL", ssl_cafile=ca_file, sasl_mechanism=mechanism,
        sasl_plain_username="alice", sasl_plain_password=secret, sasl_oauth_token_provider=SimpleNamespace(token=lambda: secret))
    producer.send("logins", mechanism.encode()).get(60)
    producer.close()


main(*sys.argv[1:])
