#!/usr/bin/env python3
"""A mock of Hetzner Cloud's API and of a webhook, until DIR/stop appears.

provider.py ADDRESS FLOATING_IP DIR SERVER_ADDRESS...

The Nth server address belongs to server N. Like the real network, the mock routes the floating
address to the server that has it. Lists have one entry per page. While DIR/limited exists, every
request exceeds the rate limit. DIR/calls gets a line for each request.
"""

import http.server
import json
import pathlib
import subprocess
import sys
import time
import urllib.parse

ADDRESS, FLOATING_IP, DIR, *SERVERS = sys.argv[1:]
PORT = 8080
ASSIGNED = pathlib.Path(DIR, "assigned")
DEADLINE = time.monotonic() + 900

Json = dict[str, object]


def route(server_address: str) -> None:
    command = ["ip", "route", "replace", f"{FLOATING_IP}/32", "via", server_address]
    subprocess.run(command, check=True)


def failure(status: int, code: str, message: str) -> tuple[int, Json]:
    return status, {"error": {"code": code, "message": message, "details": None}}


def floating_ips() -> list[Json]:
    server = int(ASSIGNED.read_text()) if ASSIGNED.exists() else None
    return [
        {"id": 4710, "type": "ipv6", "ip": "2001:db8::/64", "server": None, "blocked": False},
        {"id": 4711, "type": "ipv4", "ip": FLOATING_IP, "server": server, "blocked": False},
    ]


def servers() -> list[Json]:
    return [
        {
            "id": number,
            "name": f"server-{number}",
            "status": "running",
            "public_net": {"ipv4": {"ip": address}, "ipv6": None},
            "private_net": [],
        }
        for number, address in enumerate(SERVERS, 1)
    ]


def hetzner(method: str, target: str, body: Json) -> tuple[int, Json]:
    url = urllib.parse.urlsplit(target)
    match method, url.path.removeprefix("/v1/"):
        case "GET", ("floating_ips" | "servers") as name:
            entries = floating_ips() if name == "floating_ips" else servers()
            page = int(urllib.parse.parse_qs(url.query)["page"][0])
            pagination = {"page": page, "next_page": page + 1 if page < len(entries) else None}
            return 200, {name: [entries[page - 1]], "meta": {"pagination": pagination}}
        case "PUT", "floating_ips/4711" if body == {}:
            return 200, {"floating_ip": floating_ips()[1]}
        case "POST", "floating_ips/4711/actions/assign":
            return 201, {"action": {"id": body["server"], "status": "running", "error": None}}
        case "GET", path if path.startswith("actions/"):
            # An assignment takes effect only when its action has finished.
            server = int(path.removeprefix("actions/"))
            ASSIGNED.write_text(str(server))
            route(SERVERS[server - 1])
            return 200, {"action": {"id": server, "status": "success", "error": None}}
    return failure(404, "not_found", "not found")


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, body: Json) -> tuple[int, Json]:
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        if pathlib.Path(DIR, "limited").exists():
            return failure(429, "rate_limit_exceeded", f"limit reached for {token}")
        if token not in ("writing-t0ken", "reading-t0ken"):
            return failure(401, "unauthorized", f"unable to authenticate {token}")
        if token == "reading-t0ken" and self.command != "GET":
            return failure(403, "token_readonly", "the token is read-only")
        if self.path == "/hook":
            route(str(body["node_address"]))
            return 200, {}
        return hetzner(self.command, self.path, body)

    def do_GET(self) -> None:
        text = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        status, body = self.answer(json.loads(text or "{}"))
        with pathlib.Path(DIR, "calls").open("a") as calls:
            calls.write(f"{status} {self.command} {self.path} {text}\n")
        encoded = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(encoded)))
        self.end_headers()
        self.wfile.write(encoded)

    def do_POST(self) -> None:
        self.do_GET()

    def do_PUT(self) -> None:
        self.do_GET()


def main() -> None:
    server = http.server.HTTPServer((ADDRESS, PORT), Handler)
    server.timeout = 1
    calls = pathlib.Path(DIR, "calls")
    calls.touch()
    while calls.exists() and not pathlib.Path(DIR, "stop").exists() and time.monotonic() < DEADLINE:
        server.handle_request()


main()
