#!/usr/bin/env python3
"""A mock of the DNS APIs of Cloudflare and Hetzner, for the zone example.org.

Usage: provider.py DIR. It listens on a loopback port, which it prints. DIR/zone holds the records,
one per line as `NAME TYPE TTL VALUE`; tests may edit it. DIR/calls lists the requests. While
DIR/limited exists, all requests meet the rate limit. A page holds two entries. The token
`writing-t0ken` may write, `reading-t0ken` may read, and any other is repeated in the error.

An action at Hetzner takes the seconds in DIR/action-time, and DIR/overlap gets the largest number
that ran at once. Cloudflare also has the zone bücher.example, which it knows only in Unicode.
"""

import hashlib
import json
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, urlsplit

ZONE = "example.org"
PAGE_SIZE = 2
DIR = Path(sys.argv[1])

Json = dict[str, Any]

# When each action ends. Its index is its ID.
action_ends: list[float] = []
overlaps = [0]


class Record(NamedTuple):
    name: str
    kind: str
    ttl: int
    value: str

    def identifier(self) -> str:
        return hashlib.sha256(f"{self.name} {self.kind} {self.value}".encode()).hexdigest()[:32]


class RefusedError(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


def load() -> list[Record]:
    lines = [line.split(" ", 3) for line in (DIR / "zone").read_text().splitlines()]
    return [Record(name, kind, int(ttl), value) for name, kind, ttl, value in lines]


def store(records: list[Record]) -> None:
    aliases = {record.name for record in records if record.kind == "CNAME"}
    if any(record.name in aliases and record.kind in ("A", "AAAA") for record in records):
        raise RefusedError(400, "a CNAME excludes other records")
    if len({record.identifier() for record in records}) < len(records):
        raise RefusedError(400, "an identical record exists")
    if any(record.kind == "TXT" and not record.value.startswith('"') for record in records):
        raise RefusedError(400, "a TXT value needs quotes")
    (DIR / "new").write_text("".join(" ".join(map(str, record)) + "\n" for record in records))
    (DIR / "new").replace(DIR / "zone")


def page(entries: list[Json], query: dict[str, str]) -> tuple[list[Json], int, int]:
    """Returns the entries of the requested page, its number, and the number of pages."""
    entries = [entry for entry in entries if query.get("name", entry["name"]) == entry["name"]]
    number = int(query.get("page", "1"))
    return entries[(number - 1) * PAGE_SIZE :][:PAGE_SIZE], number, -(-len(entries) // PAGE_SIZE)


def cloudflare(method: str, path: list[str], query: dict[str, str], body: Json) -> Json:
    records = load()
    if (method, path) == ("GET", ["zones"]):
        zones = [{"id": "z1", "name": name, "name_servers": []} for name in (ZONE, "bücher.example")]
        return {"success": True, "result": page(zones, query)[0]}
    if (method, path) == ("GET", ["zones", "z1", "dns_records"]):
        listed: list[Json] = [
            {"id": r.identifier(), "name": r.name, "type": r.kind, "content": r.value}
            | {"proxied": r.ttl == 1}
            for r in records
        ]
        result, _, pages = page(listed, query)
        return {"success": True, "result": result, "result_info": {"total_pages": pages}}
    if (method, path) != ("POST", ["zones", "z1", "dns_records", "batch"]):
        raise RefusedError(404, "no such endpoint")
    known = {record.identifier(): record for record in records}
    for entry in body.get("deletes", []) + body.get("patches", []):
        if known.pop(entry["id"], None) is None:
            raise RefusedError(400, "the record does not exist")
    written = body.get("patches", []) + body.get("posts", [])
    store([*known.values(), *(Record(e["name"], e["type"], e["ttl"], e["content"]) for e in written)])
    return {"success": True, "result": {}}


def hetzner_list(query: dict[str, str]) -> Json:
    sets: dict[tuple[str, str], Json] = {}
    for record in load():
        name = record.name.removesuffix(ZONE).rstrip(".") or "@"
        empty = {"name": name, "type": record.kind, "ttl": record.ttl, "records": []}
        sets.setdefault((name, record.kind), empty)["records"].append({"value": record.value})
    rrsets, number, pages = page(list(sets.values()), query)
    following = number + 1 if number < pages else None
    return {"rrsets": rrsets, "meta": {"pagination": {"next_page": following}}}


def describe_action(number: int) -> Json:
    status = "running" if time.monotonic() < action_ends[number] else "success"
    return {"action": {"id": number, "status": status, "error": None}}


def start_action(default_seconds: float) -> Json:
    setting, now = DIR / "action-time", time.monotonic()
    action_ends.append(now + (float(setting.read_text()) if setting.exists() else default_seconds))
    overlaps.append(sum(end > now for end in action_ends))
    (DIR / "overlap").write_text(str(max(overlaps)))
    return describe_action(len(action_ends) - 1)


def hetzner(method: str, path: list[str], query: dict[str, str], body: Json) -> Json:
    if (method, path[0]) == ("GET", "actions"):
        return describe_action(int(path[1]))
    if path[:3] != ["zones", ZONE, "rrsets"]:
        raise RefusedError(404, "zone not found")
    if method == "GET":
        return hetzner_list(query)
    key = (ZONE if path[3] == "@" else f"{path[3]}.{ZONE}", path[4])
    records, action = load(), path[-1] if method == "POST" else "delete"
    old = [record for record in records if record[:2] == key]
    if not old and action != "add_records":
        raise RefusedError(404, "rrset not found")
    ttl, values = body.get("ttl") or old[0].ttl, [record.value for record in old]
    if old and ttl != old[0].ttl and action != "change_ttl":
        raise RefusedError(422, "the TTL differs from that of the rrset")
    given = [record["value"] for record in body.get("records", [])]
    if action == "set_records" and not given:
        raise RefusedError(422, "records must not be empty")
    values = {
        "add_records": values + given,
        "set_records": given,
        "remove_records": [value for value in values if value not in given],
        "change_ttl": values,
        "delete": [],
    }[action]
    store([r for r in records if r not in old] + [Record(*key, ttl, value) for value in values])
    # Some actions are always still running when the answer is sent.
    return start_action(0.1 if action == "set_records" else 0)


class Handler(BaseHTTPRequestHandler):
    def answer(self) -> Json:
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        if (DIR / "limited").exists():
            raise RefusedError(429, "too many requests")
        if token not in ("writing-t0ken", "reading-t0ken") or (DIR / "revoked").exists():
            raise RefusedError(401, f"unknown token {token}")
        if token != "writing-t0ken" and self.command != "GET":
            raise RefusedError(403, "the token is read-only")
        url = urlsplit(self.path)
        _, provider, *path = url.path.split("/")
        api = cloudflare if provider == "cloudflare" else hetzner
        return api(self.command, path, dict(parse_qsl(url.query)), body)

    def serve(self) -> None:
        try:
            status, answer = 200, self.answer()
        except RefusedError as refusal:
            status, error = refusal.status, {"message": str(refusal)}
            is_cloudflare = self.path.startswith("/cloudflare")
            answer = {"success": False, "errors": [error]} if is_cloudflare else {"error": error}
        with (DIR / "calls").open("a") as calls:
            print(status, self.command, self.path, file=calls)
        text = json.dumps(answer).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(text)))
        if status == 429 and self.path.startswith("/hetzner"):
            self.send_header("RateLimit-Limit", "3600")
            self.send_header("RateLimit-Reset", str(int(time.time()) + 120))
        elif status == 429:
            self.send_header("Retry-After", "4")
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_DELETE = serve


server = HTTPServer(("127.0.0.1", 0), Handler)
print(server.server_port, flush=True)
server.serve_forever()
