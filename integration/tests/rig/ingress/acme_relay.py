#!/usr/bin/env python3
"""Stands in front of Pebble, and loses the first answer to each kind of request.

acme_relay.py ADDRESS PORT PEBBLE_PORT

Pebble has then acted on the request, and the file lost/KIND exists. An order for a host that begins
with `limited.` gets a rate limit. The current directory has the certificate api.pem and api.key.
"""

import base64
import http.client
import http.server
import json
import pathlib
import ssl
import sys

ADDRESS, PORT, PEBBLE_PORT = sys.argv[1:]
LIMITED = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many orders"}


class Relay(http.server.BaseHTTPRequestHandler):
    def answer(self, status: int, headers: list[tuple[str, str]], body: bytes) -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def relay(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", "0")))
        kind = self.path.split("/")[1]
        payload = base64.urlsafe_b64decode(json.loads(body)["payload"] + "==") if body else b""
        if kind == "order-plz" and b'"limited.' in payload:
            self.answer(429, [("Retry-After", "86400")], json.dumps(LIMITED).encode())
            return
        context = ssl.create_default_context(cafile="api.pem")
        pebble = http.client.HTTPSConnection(ADDRESS, int(PEBBLE_PORT), timeout=60, context=context)
        # Pebble builds its URLs from the Host header, so they lead here again.
        pebble.request(self.command, self.path, body or None, dict(self.headers))
        response = pebble.getresponse()
        content = response.read()
        lost = pathlib.Path("lost", kind)
        if self.command == "POST" and not lost.exists():
            lost.touch()
            # Returns when the leader is dead.
            self.rfile.read(1)
        else:
            self.answer(response.status, response.getheaders(), content)

    do_GET = do_HEAD = do_POST = relay


pathlib.Path("lost").mkdir()
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("api.pem", "api.key")
server = http.server.ThreadingHTTPServer((ADDRESS, int(PORT)), Relay)
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
