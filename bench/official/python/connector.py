"""Tests that TigerBeetle's `amqp` connector publishes every change once and in order, with four groups and a killed leader.

connector.py CLUSTER_BINARY TIGERBEETLE_BINARY PORT; a RabbitMQ of your own listens on that port of the loopback. Needs the package pika.
"""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pika
import tigerbeetle as tb

from check import Cluster, account, statuses, transfer

LEDGERS = range(1, 5)
BATCH, REQUESTS, WRITERS = 40, 40, 3


def write(cluster, writer):
    """Each request has transfers in all groups."""
    with tb.ClientSync(cluster_id=7, replica_addresses=cluster.addresses) as client:
        for request in range(REQUESTS):
            first = 1 + (writer * REQUESTS + request) * BATCH
            batch = [transfer(id, 1 + id % 4, 11 + id % 4, 21 + id % 4) for id in range(first, first + BATCH)]
            assert statuses(client.create_transfers(batch)) == ["CREATED"] * BATCH
            if (writer, request) == (0, REQUESTS // 2):
                cluster.order("kill " + cluster.order("leader"))


def read(channel, queue, count):
    changes = []
    for _, _, body in channel.consume(queue, auto_ack=True, inactivity_timeout=60):
        assert body, f"only {len(changes)} of {count} changes were published"
        changes.append(json.loads(body))
        if len(changes) == count:
            return changes


def main(binary, tigerbeetle, port):
    count = BATCH * REQUESTS * WRITERS
    broker = pika.ConnectionParameters("127.0.0.1", int(port))
    with Cluster(binary, 3, len(LEDGERS)) as cluster, pika.BlockingConnection(broker) as connection:
        with tb.ClientSync(cluster_id=7, replica_addresses=cluster.addresses) as client:
            client.create_accounts([account(side + ledger, ledger) for ledger in LEDGERS for side in (10, 20)])
        channel = connection.channel()
        queue = channel.queue_declare("", exclusive=True).method.queue
        connector = subprocess.Popen([
            tigerbeetle, "amqp", "--cluster=7", f"--addresses={cluster.addresses}", f"--host=127.0.0.1:{port}", "--vhost=/",
            "--user=guest", "--password=guest", f"--publish-routing-key={queue}", "--timestamp-last=0",
            "--event-count-max=97", "--idle-interval-ms=1"])
        try:
            with ThreadPoolExecutor(WRITERS) as pool:
                list(pool.map(lambda writer: write(cluster, writer), range(WRITERS)))
            changes = read(channel, queue, count)
        finally:
            connector.kill()
            connector.wait()
    assert sorted(int(change["transfer"]["id"]) for change in changes) == list(range(1, count + 1))
    times = [int(change["timestamp"]) for change in changes]
    assert times == sorted(set(times))
    print(f"{count} changes, each once and with a timestamp of its own")


if __name__ == "__main__":
    main(*sys.argv[1:])
