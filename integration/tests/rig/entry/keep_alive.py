#!/usr/bin/env python3
"""Sends one request after another on a kept connection, until DIR/stop appears.

keep_alive.py HOST ADDRESS PATH DIR

It connects again only when a response or an error ends the connection, and repeats no request.
Each request prints a line with its status or its error. The CA certificate is DIR/ca.pem.
"""

import http.client
import pathlib
import socket
import ssl
import sys
import time

HOST, ADDRESS, PATH, DIR = sys.argv[1:]
CONTEXT = ssl.create_default_context(cafile=f"{DIR}/ca.pem")
REQUESTS_MAX = 3_000
PAUSE = 0.2
TIMEOUT = 30


def request(connection: http.client.HTTPConnection) -> str:
    try:
        if connection.sock is None:
            plain = socket.create_connection((ADDRESS, 443), timeout=TIMEOUT)
            connection.sock = CONTEXT.wrap_socket(plain, server_hostname=HOST)
        connection.request("GET", PATH)
        response = connection.getresponse()
        response.read()
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        return repr(error)
    return str(response.status)


kept = http.client.HTTPConnection(HOST)
for _ in range(REQUESTS_MAX):
    if pathlib.Path(DIR, "stop").exists() or not pathlib.Path(DIR).exists():
        break
    print(request(kept), flush=True)
    time.sleep(PAUSE)
