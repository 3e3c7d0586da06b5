#!/usr/bin/env python3
"""Opens a new connection ten times a second, until DIR/stop appears.

load.py HOST CA_FILE ADDRESS DIR

One in ten uses HTTPS, because more handshakes would overload a debug build on a busy machine.
Each request adds a line to DIR/ADDRESS.load: its start and end in Unix milliseconds, and "ok",
"unconnected" if no TCP connection came about, or "broken" if the request failed after that.
"""

import http.client
import pathlib
import socket
import ssl
import sys
import threading
import time

HOST, CA_FILE, ADDRESS, DIR = sys.argv[1:]
CONTEXT = ssl.create_default_context(cafile=CA_FILE)
REQUESTS_MAX = 6_000
PERIOD_MS = 100
TIMEOUT = 10


def request(is_https: bool) -> str:
    try:
        plain = socket.create_connection((ADDRESS, 443 if is_https else 80), timeout=TIMEOUT)
    except OSError:
        return "unconnected"
    connection = http.client.HTTPConnection(HOST)
    try:
        connection.sock = CONTEXT.wrap_socket(plain, server_hostname=HOST) if is_https else plain
        connection.request("GET", "/")
        return "ok" if connection.getresponse().status < 400 else "broken"
    except (OSError, http.client.HTTPException):
        return "broken"
    finally:
        connection.close()


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def record(start: int) -> None:
    outcome = request(is_https=start // PERIOD_MS % 10 == 0)
    with pathlib.Path(DIR, f"{ADDRESS}.load").open("a") as log:
        log.write(f"{start} {now_ms()} {outcome}\n")


# Starts are logged as planned, so a gap between two of them is a request that has not ended.
FIRST = now_ms()
for planned in range(FIRST, FIRST + REQUESTS_MAX * PERIOD_MS, PERIOD_MS):
    if pathlib.Path(DIR, "stop").exists() or not pathlib.Path(DIR).exists():
        break
    time.sleep(max(0, planned - now_ms()) / 1_000)
    threading.Thread(target=record, args=(planned,)).start()
