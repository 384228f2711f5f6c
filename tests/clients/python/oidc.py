#!/usr/bin/env python3
"""oidc.py BOOTSTRAP TOKEN_URL: librdkafka gets its own tokens, and writes and reads the topic `logins` for eight seconds."""
import sys
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition


def main(bootstrap: str, token_url: str) -> None:
    login = {
        "bootstrap.servers": bootstrap, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.method": "oidc", "sasl.oauthbearer.token.endpoint.url": token_url, "sasl.oauthbearer.extensions": "trace=test",
        "sasl.oauthbearer.client.id": "librdkafka", "sasl.oauthbearer.client.secret": "secret",
    }
    producer, consumer = Producer(login), Consumer({**login, "group.id": "unused", "enable.auto.commit": False})
    for number in range(40):
        value = f"librdkafka {number}".encode()
        producer.produce("logins", value, partition=0)
        if producer.flush(60):
            sys.exit("a record was not acknowledged")
        if number == 0:
            consumer.assign([TopicPartition("logins", 0, OFFSET_BEGINNING)])
        while (message := consumer.poll(60)) is None or message.value() != value:
            if message is None or message.error():
                sys.exit(f"record {number} did not come back: {message and message.error()}")
        time.sleep(0.2)
    consumer.close()


main(*sys.argv[1:])
