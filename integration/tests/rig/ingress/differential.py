"""Sends generated HTTP/1.1 exchanges through the ingress, nginx and Traefik, and compares them.

Usage: differential.py DIR INGRESS_ADDRESS SEED ROUNDS

It runs on a host of the rig, where the ingress routes web.test to port 8000, and serves that port
itself. It prints each feature in which the ingress behaves like neither of the other proxies.
"""

import contextlib
import http.client
import random
import socket
import socketserver
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

Address = tuple[str, int]
Observation = dict[str, object]

HOST = "web.test"
BACKEND = ("127.0.0.1", 8000)
NGINX = ("127.0.0.1", 8443)
TRAEFIK = ("127.0.0.1", 9443)
TIMEOUT = 30

# Headers of the client and the task that no proxy has a reason to change.
COMPARED = ("x-a", "x_b", "cookie", "set-cookie", "authorization", "range", "location", "upgrade")


@dataclass(frozen=True)
class Exchange:
    method: str
    target: str
    headers: str
    body: bytes
    is_chunked: bool
    status: int
    response_headers: str
    response_body: bytes
    framing: str
    interim: str = ""


def chunks(body: bytes) -> bytes:
    parts = [body[at : at + 5000] for at in range(0, len(body), 5000)]
    return b"".join(b"%x\r\n%s\r\n" % (len(part), part) for part in [*parts, b""])


def ordinary(rng: random.Random) -> Exchange:
    def word() -> str:
        return "".join(rng.choices("abcXYZ019-_~", k=rng.randint(1, 8)))

    def body() -> bytes:
        return rng.randbytes(rng.choice([2, 900, 70_000, 300_000]))

    method = rng.choice(["GET", "POST", "PUT", "PATCH", "DELETE"])
    has_body = method in ("POST", "PUT", "PATCH")
    return Exchange(
        method=method,
        target=f"/{word()}/{word()}" + rng.choice(["", "/", f"?{word()}={word()}&{word()}"]),
        headers=f"X-A: {word()}\r\nCookie: a={word()}\r\n",
        body=body() if has_body else b"",
        is_chunked=has_body and rng.random() < 0.5,
        status=rng.choice([200, 201, 206, 404, 418, 500, 503]),
        response_headers=f"X-A: {word()}\r\nSet-Cookie: a={word()}\r\nSet-Cookie: b=2\r\n",
        response_body=body(),
        framing=rng.choice(["length", "chunked", "close"]),
    )


def variants(base: Exchange) -> Iterator[tuple[str, Exchange]]:
    """Yields the exchange with one unusual feature at a time."""
    yield "ordinary", base
    for name, target in {
        "encoded slash": "/a%2Fb%20c",
        "double slash": "//a//b",
        "dot beside an encoded slash": "/f/.%2Fa.txt",
        "dot segment": "/a/../b",
        "parameters": "/a;b=c?d;e",
        "empty query": "/a?",
        "braces in the target": "/{a}|b?q={a}|[b]",
        "UTF-8 in the target": "/\xc3\xa9?\xc3\xa9",
        "quotation mark in the query": '/?q={"a":1}',
        "backtick in the path": "/a`b",
        "Latin-1 in the target": "/\xe9?\xe9",
        "long target": "/" + "a" * 6000,
        "absolute target": f"https://{HOST}/a?b",
    }.items():
        yield name, replace(base, target=target)
    for name, lines in {
        "repeated request header": "X-A: 2\r\nCookie: b=2\r\n",
        "underscore in a name": "X_B: 1\r\n",
        "empty value": "Authorization:\r\n",
        "Latin-1 in a value": "Authorization: \xe9\r\n",
        "range": "Range: bytes=0-1\r\n",
        "header named in Connection": "Connection: x-a\r\n",
        "large header": f"Authorization: {'a' * 7000}\r\n",
        "more than 100 request headers": "X-C: 1\r\n" * 120,
        "folded request header": "Authorization: a\r\n b\r\n",
        "space before a request's colon": "Authorization : a\r\n",
        "two hosts": "Host: other.test\r\n",
    }.items():
        yield name, replace(base, headers=base.headers + lines)
    for name, lines in {
        "folded response header": "Location: a\r\n b\r\n",
        "space before a response's colon": "Location : a\r\n",
        "many cookies": "Set-Cookie: c=3\r\n" * 120,
        "absolute location": "Location: http://127.0.0.1:8000/a\r\n",
        "Latin-1 in a response": "Location: /\xe9\r\n",
    }.items():
        yield name, replace(base, response_headers=base.response_headers + lines)
    for framing in ["chunked with a length", "two lengths", "conflicting lengths", "truncated"]:
        yield framing, replace(base, framing=framing)
    for status in [204, 304]:
        yield f"status {status}", replace(base, status=status, response_body=b"", framing="close")
    yield "HEAD", replace(base, method="HEAD", body=b"", is_chunked=False, framing="length")
    yield "chunked GET", replace(base, method="GET", body=b"query", is_chunked=True)
    yield "extension method", replace(base, method="PROPFIND")
    yield "early hints", replace(base, interim="HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n")
    upgrade = replace(base, method="GET", body=b"", is_chunked=False)
    for protocol in ["websocket", "DERP"]:
        lines = f"Connection: upgrade\r\nUpgrade: {protocol}\r\n"
        yield f"refused upgrade to {protocol}", replace(upgrade, headers=lines)


def request_bytes(case: Exchange) -> bytes:
    head = f"{case.method} {case.target} HTTP/1.1\r\nHost: {HOST}\r\n{case.headers}"
    if case.is_chunked:
        return f"{head}Transfer-Encoding: chunked\r\n\r\n".encode("latin-1") + chunks(case.body)
    length = f"Content-Length: {len(case.body)}\r\n" if case.body else ""
    return f"{head}{length}\r\n".encode("latin-1") + case.body


def response_bytes(case: Exchange) -> bytes:
    body, chunked = case.response_body, "Transfer-Encoding: chunked\r\n"
    length = f"Content-Length: {len(body)}\r\n"
    lines, body = {
        "length": (length, body),
        "chunked": (chunked, chunks(body)),
        "close": ("", body),
        "chunked with a length": (f"Content-Length: 1\r\n{chunked}", chunks(body)),
        "two lengths": (length * 2, body),
        "conflicting lengths": (f"{length}Content-Length: 1\r\n", body),
        "truncated": (length, body[:-1]),
    }[case.framing]
    status = f"{case.interim}HTTP/1.1 {case.status} Text\r\nConnection: close\r\n"
    head = f"{status}{case.response_headers}{lines}\r\n".encode("latin-1")
    return head if case.method == "HEAD" else head + body


def compared(headers: list[tuple[str, str]], prefix: str) -> Observation:
    """Returns the compared headers, in a form that ignores how repeated ones are joined."""
    found: Observation = {}
    for name in COMPARED:
        values = [" ".join(value.split()) for key, value in headers if key.strip().lower() == name]
        found[f"{prefix} {name}"] = ("; " if name == "cookie" else ", ").join(values)
    return found


class Backend(socketserver.StreamRequestHandler):
    """Records a request, and answers with the response of the current exchange."""

    case = ordinary(random.Random(0))
    seen: Observation | None = None

    def read_body(self, headers: dict[str, str]) -> bytes:
        if "transfer-encoding" not in headers:
            return self.rfile.read(int(headers.get("content-length", "0")))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        self.rfile.readline()
        return body

    def handle(self) -> None:
        line, headers = self.rfile.readline().decode("latin-1"), []
        if not line:
            return
        while text := self.rfile.readline().decode("latin-1").strip():
            name, _, value = text.partition(":")
            headers.append((name.lower(), value))
        body = self.read_body(dict(headers))
        Backend.seen = {"request line": line, "request body": body, **compared(headers, "request")}
        self.wfile.write(response_bytes(Backend.case))


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True


def read_response(stream: ssl.SSLSocket, method: str) -> Observation:
    response = http.client.HTTPResponse(stream, method=method)
    response.begin()
    has_hints = response.status == http.HTTPStatus.EARLY_HINTS
    if has_hints:
        reader = response.fp
        # Keep the first reader, which may have buffered the final response.
        response.fp = stream.makefile("rb")
        response = http.client.HTTPResponse(stream, method=method)
        response.fp = reader
        response.begin()
    headers = compared(response.getheaders(), "response")
    return {"status": response.status, "hints": has_hints, "body": response.read(), **headers}


def observe(proxy: Address, case: Exchange) -> Observation:
    Backend.case, Backend.seen = case, None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    raw = socket.create_connection(proxy, TIMEOUT)
    with context.wrap_socket(raw, server_hostname=HOST) as stream:
        # A proxy that refuses the request may close before it has all of it.
        with contextlib.suppress(OSError):
            stream.sendall(request_bytes(case))
        try:
            answer = read_response(stream, case.method)
        except (OSError, http.client.HTTPException):
            answer = {"status": "incomplete" if Backend.seen else "refused"}
    if Backend.seen is None:
        return {"status": "refused"}
    if answer["status"] == http.HTTPStatus.BAD_GATEWAY:
        answer = {"status": "bad gateway"}
    return {**answer, **Backend.seen}


def start_peers(directory: Path, stack: contextlib.ExitStack) -> None:
    certificate = "req -x509 -newkey rsa:2048 -nodes -subj /CN=web -keyout key.pem -out cert.pem"
    subprocess.run(["openssl", *certificate.split()], cwd=directory, check=True, capture_output=True)
    kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
    paths = " ".join(f"{kind}_temp_path {directory};" for kind in kinds)
    (directory / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid {directory}/nginx.pid; events {{}}
        http {{ access_log off; {paths} server {{
          listen {NGINX[0]}:{NGINX[1]} ssl; ssl_certificate cert.pem; ssl_certificate_key key.pem;
          location / {{
            proxy_pass http://{BACKEND[0]}:{BACKEND[1]}; proxy_http_version 1.1; proxy_redirect off;
            proxy_set_header Host $host; proxy_set_header Upgrade $http_upgrade;
          }}
        }} }}""")
    (directory / "routes.yml").write_text(f"""
        http:
          routers: {{web: {{rule: 'Host(`{HOST}`)', service: web, tls: {{}}}}}}
          services: {{web: {{loadBalancer: {{servers: [{{url: 'http://{BACKEND[0]}:{BACKEND[1]}'}}]}}}}}}
        """)
    traefik = [
        "traefik",
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        "--providers.file.filename=routes.yml",
        f"--entrypoints.https.address={TRAEFIK[0]}:{TRAEFIK[1]}",
    ]
    for command in [["nginx", "-e", "nginx.log", "-c", f"{directory}/nginx.conf"], traefik]:
        process = subprocess.Popen(command, cwd=directory, stdout=sys.stderr)
        stack.enter_context(process)
        stack.callback(process.kill)


def wait_until_serving(proxy: Address) -> None:
    case, deadline = ordinary(random.Random(0)), time.monotonic() + 120
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if observe(proxy, case).get("body") == case.response_body:
                return
        time.sleep(0.5)
    sys.exit(f"{proxy} does not forward requests")


def main() -> None:
    directory, address, seed, rounds = sys.argv[1:]
    proxies, rng = [(address, 443), NGINX, TRAEFIK], random.Random(int(seed))
    threading.Thread(target=Server(BACKEND, Backend).serve_forever, daemon=True).start()
    different = set()
    with contextlib.ExitStack() as stack:
        start_peers(Path(directory), stack)
        for proxy in proxies:
            wait_until_serving(proxy)
        for _ in range(int(rounds)):
            for feature, case in variants(ordinary(rng)):
                ours, *peers = (observe(proxy, case) for proxy in proxies)
                for key, value in ours.items():
                    theirs = [peer.get(key) for peer in peers]
                    if value not in theirs:
                        shown = [repr(one)[:80] for one in [value, *theirs]]
                        print(f"{feature}: {key}: {shown}", file=sys.stderr)
                        different.add(feature)
    print("\n".join(sorted(different)))


if __name__ == "__main__":
    main()
