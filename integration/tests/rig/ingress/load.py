#!/usr/bin/env python3
"""Sends requests to an ingress until DIR/stop appears, and prints their outcomes.

load.py HOST CA_FILE DIR ADDRESS...

It repeats no request, and keeps the number of requests so far in DIR/sent. With SOAK set, it also
keeps WebSockets to /echo open, and does not pause between GET requests.
"""

import collections
import http.client
import json
import os
import pathlib
import socket
import ssl
import subprocess
import sys
import threading
import time

HOST, CA_FILE, DIR, *ADDRESSES = sys.argv[1:]
CONTEXT = ssl.create_default_context(cafile=CA_FILE)
IS_SOAK = "SOAK" in os.environ
DEADLINE = time.monotonic() + (3_000 if IS_SOAK else 600)
REQUESTS_MAX = 2_000_000

# The user ann with the password "secret", for the routes that ask for a login.
LOGIN = "Basic YW5uOnNlY3JldA=="
HEADERS = {"Host": HOST, "Authorization": LOGIN}

# Name, method, path and size of the body. The task answers with the size that it received.
KINDS = [
    ("get", "GET", "/zero", 0),
    ("post", "POST", "/cgi-bin/count", 1_000),
    ("upload", "POST", "/cgi-bin/count", 300_000),
    ("long", "POST", "/cgi-bin/slow", 200_000),
]

outcomes: list[str] = []
echoes: list[str] = []


class Connection(http.client.HTTPConnection):
    """Speaks TLS with one entry node, whatever DNS says."""

    def connect(self) -> None:
        plain = socket.create_connection((self.host, 443), timeout=60)
        self.sock = CONTEXT.wrap_socket(plain, server_hostname=HOST)


def continues() -> bool:
    is_bounded = time.monotonic() < DEADLINE and len(outcomes) < REQUESTS_MAX
    return is_bounded and not pathlib.Path(DIR, "stop").exists()


def echo(address: str) -> None:
    """Keeps one WebSocket from the start to the end."""
    connection = Connection(address)
    try:
        connection.connect()
        head = f"GET /echo HTTP/1.1\r\nHost: {HOST}\r\nConnection: upgrade\r\nUpgrade: websocket"
        connection.sock.sendall(f"{head}\r\nAuthorization: {LOGIN}\r\n\r\n".encode())
        lines = connection.sock.makefile("rb")
        while lines.readline().strip():
            pass
        while continues():
            connection.sock.sendall(b"ping\n")
            if (answer := lines.readline()) != b"ping\n":
                raise ConnectionError(answer)
            echoes.append("echo")
            time.sleep(0.5)
    except OSError as error:
        echoes.append(f"failed echo at {address}: {error!r}")


def send(address: str, kind: tuple[str, str, str, int]) -> None:
    name, method, path, size = kind
    connection = Connection(address)
    while continues():
        try:
            connection.request(method, path, b"x" * size or None, HEADERS)
            response = connection.getresponse()
            body = response.read().strip()
            is_right = response.status == 200 and body == str(size).encode()
            outcome = name if is_right else f"failed {name}: {response.status} {body!r}"
        except (OSError, http.client.HTTPException) as error:
            outcome = f"failed {name} at {address}: {error!r}"
            connection.close()
        outcomes.append(outcome)
        time.sleep(0.1 if outcome != "get" else 0 if IS_SOAK else 0.01)


def send_http2(address: str) -> None:
    """As a browser does, curl sends a request again that a closing connection has refused."""
    command = ["curl", "-s", "-m60", "--noproxy", "*", "--cacert", CA_FILE, "--rate", "20/s"]
    command += ["--resolve", f"{HOST}:443:{address}", "--data-binary", "x" * 1_000]
    command += ["-H", f"Authorization: {LOGIN}"]
    command += ["-w", " %{http_version} %{http_code} %{exitcode}|"]
    command += [f"https://{HOST}/cgi-bin/count?[1-100]"]
    while continues():
        said = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout
        for answer in said.split("|")[:-1]:
            is_right = answer.split() == ["1000", "2", "200", "0"]
            outcomes.append("http2" if is_right else f"failed http2: {answer.split()}")


def main() -> None:
    threads = [threading.Thread(target=send, args=(a, kind)) for a in ADDRESSES for kind in KINDS]
    for work in [send_http2, echo] if IS_SOAK else [send_http2]:
        threads += [threading.Thread(target=work, args=(address,)) for address in ADDRESSES]
    for thread in threads:
        thread.start()
    while continues():
        pathlib.Path(DIR, "sending").write_text(str(len(outcomes)))
        pathlib.Path(DIR, "sending").replace(pathlib.Path(DIR, "sent"))
        time.sleep(1)
    for thread in threads:
        thread.join()
    print(json.dumps(collections.Counter(outcomes + echoes), sort_keys=True))


main()
