#!/usr/bin/env python3
"""Sends large requests, responses and datagrams, and prints those that do not arrive.

transfer.py serve PORT
transfer.py tcp PORT ADDRESS...
transfer.py udp PORT ATTEMPTS ADDRESS...

The server answers `POST /N` with N bytes, and echoes datagrams.
"""

import concurrent.futures
import http.client
import http.server
import socket
import sys
import threading

LARGE = 300_000
TIMEOUT_SECONDS = 20
# Sizes around the MTU of each kind of network, and one that is always fragmented.
DATAGRAMS = [1100, 1180, 1230, 1250, 1290, 1340, 1370, 1400, 1420, 4000]


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        body = bytes(int(self.path[1:]))
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(http.server.ThreadingHTTPServer):
    address_family = socket.AF_INET6
    request_queue_size = 128

    def server_bind(self) -> None:
        # The base class would look up the host name.
        self.socket.bind(self.server_address)


def serve(port: int) -> None:
    echo = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    echo.bind(("::", port))
    threading.Thread(target=Server(("::", port), Handler).serve_forever).start()
    while True:
        echo.sendto(*echo.recvfrom(65_535))


def request(address: str, port: int, sent: int, wanted: int) -> str:
    connection = http.client.HTTPConnection(address, port, timeout=TIMEOUT_SECONDS)
    try:
        connection.request("POST", f"/{wanted}", bytes(sent))
        connection.getresponse().read()
    except (OSError, http.client.HTTPException) as error:
        return f"tcp {address}, {sent} bytes up and {wanted} down: {error!r}\n"
    return ""


def is_echoed(address: str, port: int, size: int, attempts: int) -> bool:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    for attempt in range(1, attempts + 1):
        with socket.socket(family, socket.SOCK_DGRAM) as udp:
            udp.settimeout(5 if attempt == attempts else 0.5)
            try:
                udp.sendto(bytes(size), (address, port))
                return len(udp.recv(65_535)) == size
            except OSError:
                continue
    return False


def datagrams(address: str, port: int, attempts: int) -> str:
    lost = [size for size in DATAGRAMS if not is_echoed(address, port, size, attempts)]
    return f"udp {address}: lost {lost}\n" if lost else ""


def main(verb: str, port: int, words: list[str]) -> None:
    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        if verb == "serve":
            serve(port)
        elif verb == "udp":
            print(
                *pool.map(lambda to: datagrams(to, port, int(words[0])), words[1:]),
                sep="",
                end="",
            )
        else:
            # The upload comes first, because a download may teach the path's MTU to both ends.
            for sent, wanted in ((LARGE, 1), (1, LARGE)):
                jobs = [pool.submit(request, to, port, sent, wanted) for to in words]
                print(*(job.result() for job in jobs), sep="", end="")


main(sys.argv[1], int(sys.argv[2]), sys.argv[3:])
