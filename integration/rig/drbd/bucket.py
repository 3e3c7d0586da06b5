"""An S3 bucket beside the machines."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bed import ENV, HERE, attempt, wait

CURL = ["curl", "-fsS", "--noproxy", "*", "-m", "10", "-u", "test:s3cret",
        "--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]


def stores_objects(outside: list[str], url: str) -> bool:
    attempt(*outside, *CURL, "-X", "PUT", url)
    attempt(*outside, *CURL, "-X", "PUT", "-d", "ready", f"{url}/probe")
    return attempt(*outside, *CURL, f"{url}/probe").stdout == "ready"


@contextmanager
def bucket(outside: list[str], address: str, directory: Path) -> Iterator[list[str]]:
    """Yields the arguments that `backup target add` takes after the name.

    `outside` runs a command in the network namespace that has `address`.
    """
    url = f"http://{address}:8333/backups"
    directory.mkdir(exist_ok=True)
    (directory / "keys").write_text("AWS_ACCESS_KEY_ID=test\nAWS_SECRET_ACCESS_KEY=s3cret\n")
    words = [*outside, str(HERE.parent / "weed.sh"), address]
    with open(directory / "log", "ab") as log:
        server = subprocess.Popen(words, env=ENV, cwd=directory, stdout=log, stderr=log)
    try:
        wait("the S3 server", lambda: stores_objects(outside, url), 2)
        yield [f"s3:{url}/shop", "--credentials-file", str(directory / "keys")]
    finally:
        server.kill()
        server.wait()
