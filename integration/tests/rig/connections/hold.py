"""Holds idle connections for ten minutes, and keeps "OPEN ENDED" in a file.

hold.py FILE PORT                  accepts connections
hold.py FILE PORT ADDRESS COUNT    opens them

A connection to port 80 asks for a WebSocket.
"""

import os
import resource
import selectors
import socket
import sys
import time
from typing import cast

UPGRADE = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n"

file, port, *call = sys.argv[1:]
resource.setrlimit(resource.RLIMIT_NOFILE, (12_000, 12_000))
selector = selectors.DefaultSelector()
listener, ended = None, 0

if call:
    for _ in range(int(call[1])):
        connection = socket.create_connection((call[0], int(port)), 30)
        if port == "80":
            connection.sendall(f"GET / HTTP/1.1\r\nHost: db.internal\r\n{UPGRADE}".encode())
            assert b" 101 " in connection.recv(4096)
        selector.register(connection, selectors.EVENT_READ)
else:
    listener = socket.create_server(("", int(port)), backlog=4096)
    selector.register(listener, selectors.EVENT_READ)

deadline = time.monotonic() + 600
while time.monotonic() < deadline:
    with open(f"{file}.new", "w") as report:
        report.write(f"{len(selector.get_map()) - bool(listener)} {ended}")
    os.replace(f"{file}.new", file)

    # Nobody sends data, so a connection that can be read has ended.
    for key, _ in selector.select(5):
        if key.fileobj is listener:
            selector.register(listener.accept()[0], selectors.EVENT_READ)
        else:
            selector.unregister(key.fileobj)
            cast(socket.socket, key.fileobj).close()
            ended += 1
