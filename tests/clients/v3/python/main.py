"""The Python package etcd3. See ../README.md."""

import itertools
import os
import sys
import time
import urllib.parse

import etcd3
import grpc

COUNTER = "/app/counter"


def connect(url):
    address = urllib.parse.urlsplit(url)
    user, _, password = os.getenv("ETCDCTL_USERNAME", "").partition(":")
    client = etcd3.client(
        address.hostname,
        address.port,
        ca_cert=os.getenv("ETCDCTL_CA_FILE"),
        cert_cert=os.getenv("ETCDCTL_CERT_FILE"),
        cert_key=os.getenv("ETCDCTL_KEY_FILE"),
        user=user or None,
        password=password or None,
        timeout=10,
    )
    if address.scheme == "http":
        # grpcio refuses call credentials without TLS. The library also sends its token as metadata.
        client.call_credentials = client.watcher._credentials = None
    return client


def increment(client):
    value, read = client.get(COUNTER)
    following = str(int(value) + 1)
    unchanged = client.transactions.mod(COUNTER) == read.mod_revision
    if client.transaction([unchanged], [client.transactions.put(COUNTER, following)], [])[0]:
        print("swapped", following, flush=True)
        if int(following) % 100 >= 80:
            time.sleep(1)


def main():
    lease, revision = None, 1
    # The library knows only one member, so the program changes to the next one itself.
    for url in itertools.cycle(sys.argv[1:]):
        try:
            with connect(url) as client:
                lease = lease or client.lease(15).id
                client.put("/app/alive/python", "1", lease=lease)
                responses = []
                client.add_watch_callback(COUNTER, responses.append, start_revision=revision)
                while True:
                    list(client.refresh_lease(lease))
                    increment(client)
                    while responses:
                        response = responses.pop(0)
                        if isinstance(response, Exception):
                            raise response
                        for event in response.events:
                            print("event", event.value.decode(), flush=True)
                            revision = event.mod_revision + 1
                    time.sleep(0.1)
        except (etcd3.Etcd3Exception, grpc.RpcError) as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.1)


main()
