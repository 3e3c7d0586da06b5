"""Gives the same labels to the ingress and to Traefik, and compares what they do with requests.

Usage: traefik.py compose       prints a compose file with the labels
       traefik.py compare DIR   prints each difference, and then the number of requests

The comparison runs on a host of the rig, on which that file is deployed. It serves the ports of all
tasks itself, and plays the Docker Engine from which Traefik reads the labels.
"""

import contextlib
import gzip
import http.client
import http.server
import json
import socket
import ssl
import subprocess
import sys
import threading
import time
from base64 import b64encode
from collections.abc import Iterator
from typing import NamedTuple

ENGINE_PORT, AUTH_PORT, FIRST_PORT, TLS_PORT = 7375, 9091, 8001, 8900
INGRESS, TRAEFIK = {"http": 80, "https": 443}, {"http": 7080, "https": 7443}

# The password of each is "secret".
USERS = (
    "ann:$apr1$Zx81.q/k$XWiqDdqs7hoDBkYeNEPuV0,"
    "bob:$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW,"
    "cid:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="
)

# Each middleware protects the host NAME.test.
MIDDLEWARES = {
    "basic": [f"basicauth.users={USERS}", "basicauth.headerfield=X-User"],
    "hidden": [f"basicauth.users={USERS}", "basicauth.removeheader=true", "basicauth.realm=Staff"],
    "sso": [
        f"forwardauth.address=http://localhost:{AUTH_PORT}/verify?rd=1",
        "forwardauth.authresponseheaders=X-User,X-Asked",
        "forwardauth.authresponseheadersregex=^X-Group",
    ],
    "lan": ["ipallowlist.sourcerange=127.0.0.8/31, 10.0.0.0/8"],
    "limit": ["ratelimit.average=1", "ratelimit.period=1h", "ratelimit.burst=2"],
    "headers": [
        "headers.customrequestheaders.X-Set=a, b",
        "headers.customrequestheaders.X-Gone=",
        "headers.customresponseheaders.X-Added=1",
        "headers.customresponseheaders.X-Backend=",
        "headers.stsseconds=600",
        "headers.stsincludesubdomains=true",
        "headers.stspreload=true",
        "headers.framedeny=true",
        "headers.customframeoptionsvalue=SAMEORIGIN",
        "headers.contenttypenosniff=true",
        "headers.browserxssfilter=true",
        "headers.referrerpolicy=no-referrer",
        "headers.contentsecuritypolicy=default-src 'self'",
    ],
    "cors": [
        "headers.accesscontrolalloworiginlist=https://a.test,https://b.test",
        "headers.accesscontrolallowmethods=GET,PUT",
        "headers.accesscontrolallowheaders=X-One,X-Two",
        "headers.accesscontrolallowcredentials=true",
        "headers.accesscontrolmaxage=100",
        "headers.addvaryheader=true",
    ],
    "upgrade": ["redirectscheme.scheme=https", "redirectscheme.permanent=true"],
    "moved": [
        r"redirectregex.regex=^https://moved\.test/old/(.*)",
        "redirectregex.replacement=https://new.test/${1}",
    ],
    "strip": ["stripprefix.prefixes=/api,/v1"],
    "stripre": ["stripprefixregex.regex=^/u/[0-9]+"],
    "add": ["addprefix.prefix=/public"],
    "replace": ["replacepath.path=/fixed"],
    "rewrite": ["replacepathregex.regex=^/a/(.*)", "replacepathregex.replacement=/b/$1"],
    "gzip": ["compress=true"],
    "small": ["buffering.maxrequestbodybytes=10"],
    "chain": ["chain.middlewares=headers,lan@docker,strip,add"],
}

# The rule of each further service, and its other labels.
ROUTERS = {
    "site": ["rule=Host(`rules.test`) || Host(`alias.test`)"],
    "api": ["rule=Host(`rules.test`) && PathPrefix(`/api`) && !Method(`DELETE`)"],
    "admin": ["rule=Host(`rules.test`) && Path(`/api/admin`)", "priority=99", "middlewares=basic"],
    "beta": ["rule=Host(`rules.test`) && (Header(`X-Beta`, `1`) || Query(`beta`, `1`))"],
    "tenant": [r"rule=HostRegexp(`^t[0-9]+\.test$`)"],
    "plain": ["rule=Host(`plain.test`)", "entrypoints=web"],
    "tls": ["rule=Host(`tls.test`)"],
}

FLAGS = ["--entrypoints.web.address=:{http}", "--entrypoints.websecure.address=:{https}"]
FLAGS += ["--entrypoints.websecure.http.tls=true", "--providers.docker.exposedbydefault=false"]

# Headers that describe the proxy itself, or the framing.
IGNORED = {"date", "content-length", "transfer-encoding", "connection", "x-forwarded-server"}

# The proxies word their own answers differently.
IGNORED_IN_OWN_ANSWERS = {"content-type", "x-content-type-options", "retry-after", "x-retry-in"}


class Request(NamedTuple):
    url: str
    status: int
    headers: tuple[tuple[str, str], ...] = ()
    method: str = "GET"
    source: str = "127.0.0.1"
    body: bytes | None = None


def login(text: str) -> tuple[tuple[str, str], ...]:
    return (("Authorization", f"Basic {b64encode(text.encode()).decode()}"), ("X-User", "eve"))


def requests() -> Iterator[Request]:
    """Yields the requests, each with the status that shows that its middleware was at work."""
    for host in ["basic", "hidden"]:
        yield Request(f"https://{host}.test/", 401)
        yield Request(f"https://{host}.test/", 401, login("ann:wrong"))
        for user in ["ann", "bob", "cid"]:
            yield Request(f"https://{host}.test/", 200, login(f"{user}:secret"))
    yield Request("https://sso.test/x?y", 302)
    claims = (("Cookie", "ok"), ("X-User", "eve"), ("X-Group-Admin", "1"))
    yield Request("https://sso.test/x?y", 200, claims, "POST", body=b"abc")
    for host in ["lan", "chain"]:
        yield Request(f"https://{host}.test/api/x", 403, (("X-Forwarded-For", "10.0.0.1"),))
        yield Request(f"https://{host}.test/api/x", 200, source="127.0.0.9")
    for source, status in [(2, 200), (2, 200), (2, 429), (3, 200)]:
        yield Request("https://limit.test/", status, source=f"127.0.0.{source}")
    for scheme in ["http", "https"]:
        yield Request(f"{scheme}://headers.test/", 200, (("X-Gone", "1"), ("X-Set", "0")))
    for origin in [("Origin", "https://b.test"), ("Origin", "https://c.test")]:
        preflight = (origin, ("Access-Control-Request-Method", "PUT"))
        yield Request("https://cors.test/", 200, (origin,))
        yield Request("https://cors.test/", 200, preflight, "OPTIONS")
    yield Request("http://upgrade.test/a?b", 301)
    yield Request("http://upgrade.test/a?b", 308, method="DELETE")
    yield Request("https://upgrade.test/a?b", 200)
    yield Request("https://moved.test/old/a?b", 302)
    yield Request("https://moved.test/old/a", 307, method="DELETE")
    for host in ["moved", "strip", "stripre", "add", "replace", "rewrite"]:
        for target in ["/", "/api", "/apis/x?q=1", "/v1/a%20b", "/u/12/x", "/a/b/c?d"]:
            yield Request(f"https://{host}.test{target}", 200)
    for target in ["/large", "/"]:
        for encoding in ["gzip, deflate", "identity"]:
            yield Request(f"https://gzip.test{target}", 200, (("Accept-Encoding", encoding),))
    for size, status in [(10, 200), (11, 413)]:
        yield Request("https://small.test/", status, method="POST", body=b"x" * size)
    for target in ["/", "/api", "/apis", "/api/admin/x", "/?beta=1", "/api?beta=1"]:
        yield Request(f"https://rules.test{target}", 200)
    yield Request("https://rules.test/api", 200, method="DELETE")
    yield Request("https://rules.test/", 200, (("X-Beta", "1"),))
    yield Request("https://rules.test/api/admin?beta=1", 401)
    for url in ["https://alias.test/api", "https://t7.test/", "http://plain.test/"]:
        yield Request(url, 200)
    yield Request("https://tls.test/", 200)
    for url in ["https://plain.test/", "http://tx.test/"]:
        yield Request(url, 404)


def services() -> dict[str, tuple[int, dict[str, str]]]:
    """Returns the port and the labels of each service."""
    routers = {name: [f"rule=Host(`{name}.test`)", f"middlewares={name}"] for name in MIDDLEWARES}
    found = {}
    for at, (name, options) in enumerate({**routers, **ROUTERS}.items()):
        port, scheme = (TLS_PORT, "https") if name == "tls" else (FIRST_PORT + at, "http")
        server = f"http.services.{name}.loadbalancer.server"
        lines = ["enable=true", f"{server}.port={port}", f"{server}.scheme={scheme}"]
        lines += [f"http.routers.{name}.{option}" for option in options]
        lines += [f"http.middlewares.{name}.{option}" for option in MIDDLEWARES.get(name, [])]
        pairs = (line.partition("=") for line in lines)
        found[name] = (port, {f"traefik.{key}": value for key, _, value in pairs})
    return found


def compose() -> str:
    proxy = {"image": "traefik:v3", "ports": ["80:80", "443:443"]}
    model: dict[str, object] = {
        "traefik": {**proxy, "command": [flag.format(**INGRESS) for flag in FLAGS]}
    }
    for name, (_, labels) in services().items():
        task = {"image": "none", "command": ["sleep", "900"], "networks": ["host"]}
        model[name] = {**task, "labels": labels}
    return json.dumps({"services": model, "networks": {"host": {"external": True}}}).replace("$", "$$")


class Handler(http.server.BaseHTTPRequestHandler):
    """Answers as the engine, as the authentication service or as a task, by its port."""

    protocol_version = "HTTP/1.1"

    def answer(self, status: int, headers: dict[str, str], body: object) -> None:
        content = json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Type": "application/json", **headers}.items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)

    def engine(self) -> None:
        parts = self.path.split("?")[0].split("/")
        body: object = {"ApiVersion": "1.44", "Version": "28.0.0"}
        if parts[-1] == "events":
            time.sleep(600)
        elif parts[-2:] == ["containers", "json"]:
            body = [{"Id": name} for name in services()]
        elif parts[-1] == "json":
            body = {
                "Id": parts[-2],
                "Name": f"/{parts[-2]}",
                "State": {"Running": True, "Status": "running"},
                "HostConfig": {"NetworkMode": "bridge"},
                "Config": {"Labels": services()[parts[-2]][1]},
                "NetworkSettings": {"Networks": {"bridge": {"IPAddress": "127.0.0.1"}}},
            }
        self.answer(200, {"Api-Version": "1.44"}, body)

    def respond(self) -> None:
        port = self.connection.getsockname()[1]
        size = len(self.rfile.read(int(self.headers.get("Content-Length", "0"))))
        if port == ENGINE_PORT:
            self.engine()
        elif port == AUTH_PORT and self.headers.get("Cookie") != "ok":
            self.answer(302, {"Location": "https://login.test/", "Set-Cookie": "a=1"}, "log in")
        elif port == AUTH_PORT:
            parts = ["Method", "Proto", "Host", "Uri", "For"]
            asked = [self.command, self.path, *(self.headers[f"X-Forwarded-{p}"] for p in parts)]
            granted = {"X-User": "ann", "X-Group-Staff": "1", "X-Other": "1"}
            self.answer(200, {"X-Asked": " ".join(asked), **granted}, "")
        else:
            seen = {f"request {name}": value for name, value in joined(self.headers.items())}
            seen |= {"backend": str(port), "line": self.requestline, "size": str(size)}
            seen |= {"padding": "p" * 2_000} if self.path == "/large" else {}
            self.answer(200, {"X-Backend": "1"}, seen)

    do_GET = do_HEAD = do_POST = do_DELETE = do_OPTIONS = respond

    def log_message(self, *_: object) -> None:
        pass


def joined(headers: list[tuple[str, str]]) -> Iterator[tuple[str, str]]:
    for name in {name.lower() for name, _ in headers} - IGNORED:
        yield name, ",".join(value for key, value in headers if key.lower() == name)


def observe(ports: dict[str, int], request: Request) -> dict[str, object]:
    scheme, _, host, target = request.url.split("/", 3)
    connection = http.client.HTTPConnection(host)
    address = ("127.0.0.1", ports[scheme[:-1]])
    connection.sock = socket.create_connection(address, 60, (request.source, 0))
    if scheme == "https:":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection.sock = context.wrap_socket(connection.sock, server_hostname=host)
    with contextlib.closing(connection):
        connection.request(request.method, f"/{target}", request.body, dict(request.headers))
        response = connection.getresponse()
        headers, body = dict(joined(response.getheaders())), response.read()
    body = gzip.decompress(body) if headers.get("content-encoding") == "gzip" else body
    if "server" not in headers:
        kept = {name: headers[name] for name in headers.keys() - IGNORED_IN_OWN_ANSWERS}
        return {"status": response.status, **kept}
    seen = json.loads(body)
    return {"status": response.status, **headers, **(seen if isinstance(seen, dict) else {})}


def serve(directory: str) -> None:
    certificate = "req -x509 -newkey rsa:2048 -nodes -subj /CN=task -keyout key.pem -out cert.pem"
    subprocess.run(["openssl", *certificate.split()], cwd=directory, check=True, capture_output=True)
    for port in [ENGINE_PORT, AUTH_PORT, *(port for port, _ in services().values())]:
        server = http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler)
        if port == TLS_PORT:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(f"{directory}/cert.pem", f"{directory}/key.pem")
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()


def wait_until_serving(ports: dict[str, int]) -> None:
    deadline = time.monotonic() + 180
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if observe(ports, Request("http://plain.test/", 200))["status"] == http.HTTPStatus.OK:
                return
        time.sleep(0.5)
    sys.exit(f"the proxy on {ports} does not forward requests")


def compare(directory: str) -> None:
    serve(directory)
    command = ["traefik", "--global.checknewversion=false", "--global.sendanonymoususage=false"]
    command += [f"--providers.docker.endpoint=tcp://127.0.0.1:{ENGINE_PORT}"]
    command += ["--serverstransport.insecureskipverify=true"]
    command += [flag.format(**TRAEFIK) for flag in FLAGS]
    with subprocess.Popen(command, cwd=directory, stdout=sys.stderr) as traefik:
        try:
            wait_until_serving(INGRESS)
            wait_until_serving(TRAEFIK)
            for request in requests():
                ours, theirs = observe(INGRESS, request), observe(TRAEFIK, request)
                if theirs["status"] != request.status:
                    print(f"{request}: Traefik answers {theirs['status']}")
                for key in sorted(ours.keys() | theirs.keys()):
                    if ours.get(key) != theirs.get(key):
                        print(f"{request}: {key}: {ours.get(key)!r} and {theirs.get(key)!r}")
        finally:
            traefik.kill()
    print(f"compared {len(list(requests()))} requests")


if __name__ == "__main__":
    if sys.argv[1] == "compose":
        print(compose())
    else:
        compare(sys.argv[2])
