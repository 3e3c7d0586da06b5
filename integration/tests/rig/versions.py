"""A registry on this host's loopback with the images app:1 to app:4: busybox and 20 MB of zeros.

app:multi is an index of app:1 and an image for s390x.
app:latest is the image whose tag is in the file /run/latest.
Layers are held back while /run/hold exists. Returns once it listens, and ends with the host.
"""

import gzip
import hashlib
import http.server
import io
import json
import os
import platform
import shutil
import tarfile
import time

TYPE = "application/vnd.docker."
MANIFEST = TYPE + "distribution.manifest.v2+json"
INDEX = TYPE + "distribution.manifest.list.v2+json"
NATIVE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
FILLER_BYTES = 20_000_000
content: dict[str, bytes] = {"": b"{}"}


def digest(data: bytes) -> str:
    return "sha256:" + hashlib.sha256(data).hexdigest()


def blob(kind: str, data: bytes) -> dict[str, object]:
    content[digest(data)] = data
    return {"mediaType": TYPE + kind, "size": len(data), "digest": digest(data)}


def add_image(tag: str, architecture: str = NATIVE) -> None:
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        tar.add(os.path.realpath(shutil.which("busybox") or "busybox"), "busybox")
        filler = tarfile.TarInfo("version-" + tag)
        filler.size = FILLER_BYTES
        tar.addfile(filler, io.BytesIO(bytes(FILLER_BYTES)))
    config = {
        "os": "linux",
        "architecture": architecture,
        "config": {"Cmd": ["/busybox", "sleep", "900"], "StopSignal": "SIGKILL"},
        "rootfs": {"type": "layers", "diff_ids": [digest(layer.getvalue())]},
    }
    manifest = {
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": blob("container.image.v1+json", json.dumps(config).encode()),
        "layers": [blob("image.rootfs.diff.tar.gzip", gzip.compress(layer.getvalue(), 1))],
    }
    body = json.dumps(manifest).encode()
    content[tag] = content[digest(body)] = body


def add_index(tag: str, images: dict[str, str]) -> None:
    manifests = [
        {
            "mediaType": MANIFEST,
            "size": len(content[image]),
            "digest": digest(content[image]),
            "platform": {"os": "linux", "architecture": architecture},
        }
        for architecture, image in images.items()
    ]
    body = json.dumps({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}).encode()
    content[tag] = content[digest(body)] = body


class Registry(http.server.BaseHTTPRequestHandler):
    # containerd falls back to HTTP only if the answer to its TLS handshake has a status line.
    default_request_version = "HTTP/1.0"

    def do_GET(self) -> None:
        while "/blobs/" in self.path and os.path.exists("/run/hold"):
            if self.is_config():
                break
            time.sleep(0.1)
        if os.path.exists("/run/latest"):
            with open("/run/latest") as tag:
                content["latest"] = content[tag.read().strip()]
        found = content.get(self.path.rsplit("/", 1)[1])
        error = {"errors": [{"code": "MANIFEST_UNKNOWN", "message": "manifest unknown"}]}
        body = found or json.dumps(error).encode()
        self.send_response(200 if found else 404)
        kind = INDEX if body == content["multi"] else MANIFEST
        self.send_header("Content-Type", kind if found else "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Docker-Content-Digest", digest(body))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    def do_HEAD(self) -> None:
        self.do_GET()

    def is_config(self) -> bool:
        """The lookup of a tag reads the image's configuration, so that is never held back."""
        return content.get(self.path.rsplit("/", 1)[1], b"").startswith(b"{")


for number in range(1, 5):
    add_image(str(number))
add_image("foreign", "s390x")
add_index("multi", {NATIVE: "1", "s390x": "foreign"})
server = http.server.ThreadingHTTPServer(("127.0.0.1", 5000), Registry)
if os.fork() == 0:
    os.setsid()
    for stream in range(3):
        os.dup2(os.open(os.devnull, os.O_RDWR), stream)
    server.serve_forever()
