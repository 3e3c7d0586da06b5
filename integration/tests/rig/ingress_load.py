#!/usr/bin/env python3
"""Sends requests to an ingress until a file appears, never repeats one, and prints the outcomes.

ingress_load.py HOST CA_FILE STOP_FILE ADDRESS...
"""

import collections
import http.client
import json
import pathlib
import socket
import ssl
import sys
import threading
import time

HOST, CA_FILE, STOP_FILE, *ADDRESSES = sys.argv[1:]
CONTEXT = ssl.create_default_context(cafile=CA_FILE)
DEADLINE = time.monotonic() + 600

# Name, method, path and size of the body. The task answers with the size that it received.
KINDS = [
    ("get", "GET", "/zero", 0),
    ("post", "POST", "/cgi-bin/count", 1_000),
    ("upload", "POST", "/cgi-bin/count", 300_000),
    ("long", "POST", "/cgi-bin/slow", 200_000),
]


class Connection(http.client.HTTPConnection):
    """Speaks TLS with one entry node, whatever DNS says."""

    def connect(self) -> None:
        plain = socket.create_connection((self.host, 443), timeout=60)
        self.sock = CONTEXT.wrap_socket(plain, server_hostname=HOST)


def send(address: str, kind: tuple[str, str, str, int], outcomes: list[str]) -> None:
    name, method, path, size = kind
    connection = Connection(address)
    while not pathlib.Path(STOP_FILE).exists() and time.monotonic() < DEADLINE:
        try:
            connection.request(method, path, b"x" * size or None, {"Host": HOST})
            response = connection.getresponse()
            body = response.read().strip()
            is_right = response.status == 200 and body == str(size).encode()
            outcomes.append(name if is_right else f"failed {name}: {response.status} {body!r}")
        except (OSError, http.client.HTTPException) as error:
            outcomes.append(f"failed {name} at {address}: {error!r}")
            connection.close()
        time.sleep(0.01 if name == "get" else 0.1)


def main() -> None:
    outcomes: list[str] = []
    threads = [
        threading.Thread(target=send, args=(address, kind, outcomes))
        for address in ADDRESSES
        for kind in KINDS
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    print(json.dumps(collections.Counter(outcomes)))


main()
