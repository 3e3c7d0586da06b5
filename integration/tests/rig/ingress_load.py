#!/usr/bin/env python3
"""Sends requests to an ingress until a file appears, never repeats one, and prints the outcomes.

ingress_load.py HOST CA_FILE STOP_FILE ADDRESS...

With REQUESTS set, it also keeps WebSockets to /echo open, does not pause between GET requests, and
continues until it has sent that many.
"""

import collections
import http.client
import json
import os
import pathlib
import socket
import ssl
import sys
import threading
import time

HOST, CA_FILE, STOP_FILE, *ADDRESSES = sys.argv[1:]
CONTEXT = ssl.create_default_context(cafile=CA_FILE)
REQUESTS = int(os.environ.get("REQUESTS", "0"))
DEADLINE = time.monotonic() + (1_500 if REQUESTS else 600)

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


def continues(outcomes: list[str]) -> bool:
    is_wanted = len(outcomes) < REQUESTS or not pathlib.Path(STOP_FILE).exists()
    return is_wanted and time.monotonic() < DEADLINE


def echo(address: str, outcomes: list[str], echoes: list[str]) -> None:
    connection = Connection(address)
    try:
        connection.connect()
        head = f"GET /echo HTTP/1.1\r\nHost: {HOST}\r\nConnection: upgrade\r\nUpgrade: websocket"
        connection.sock.sendall(head.encode() + b"\r\n\r\n")
        lines = connection.sock.makefile("rb")
        while lines.readline().strip():
            pass
        while continues(outcomes):
            connection.sock.sendall(b"ping\n")
            answer = lines.readline()
            echoes.append("echo" if answer == b"ping\n" else f"failed echo: {answer!r}")
            time.sleep(0.5)
    except OSError as error:
        echoes.append(f"failed echo at {address}: {error!r}")


def send(address: str, kind: tuple[str, str, str, int], outcomes: list[str]) -> None:
    name, method, path, size = kind
    connection = Connection(address)
    while continues(outcomes):
        try:
            connection.request(method, path, b"x" * size or None, {"Host": HOST})
            response = connection.getresponse()
            body = response.read().strip()
            is_right = response.status == 200 and body == str(size).encode()
            outcomes.append(name if is_right else f"failed {name}: {response.status} {body!r}")
        except (OSError, http.client.HTTPException) as error:
            outcomes.append(f"failed {name} at {address}: {error!r}")
            connection.close()
        time.sleep(0.1 if name != "get" else 0 if REQUESTS else 0.01)


def main() -> None:
    outcomes: list[str] = []
    threads = [
        threading.Thread(target=send, args=(address, kind, outcomes))
        for address in ADDRESSES
        for kind in KINDS
    ]
    echoes: list[str] = []
    if REQUESTS:
        threads += [threading.Thread(target=echo, args=(a, outcomes, echoes)) for a in ADDRESSES]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    print(json.dumps(collections.Counter(outcomes + echoes)))


main()
