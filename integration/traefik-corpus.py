#!/usr/bin/env python3
"""Measures the share of public compose files whose Traefik routers need no edit.

    traefik-corpus.py SWARMCTL REPOSITORY...

Each repository is a directory. A file counts once if it has an HTTP router and
`swarmctl compose config` reads it. A second file supplies what the repository defines elsewhere:
networks, secrets, the middlewares in labels, and its Traefik service unless the file has one. That
is the service in the file with the shortest path. If it mounts a configuration file from its
author's machine, it gets the file of that name from its own directory. Missing `env_file`s are
created empty, so use copies of the repositories. No program reaches an engine or a cluster.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

TIMEOUT_SECONDS = 60
PROXY = "traefik-of-repository"
LOGIN = "ann:$apr1$Zx81.q/k$XWiqDdqs7hoDBkYeNEPuV0"

# Values for variables without a default, by the first pattern that matches the name.
VALUES = [
    (r"ENABLED?$", "true"),
    (r"PORT$", "8080"),
    (r"ENTRY_?POINTS?$", "websecure"),
    (r"HASH", LOGIN.partition(":")[2]),
    (r"AUTH$|USERS$|HTPASSWD|CREDENTIALS$", LOGIN),
    (r"(^|_)(IP|IPS|RANGE|CIDR|SUBNET)$", "192.0.2.1"),
    (r"DIR|PATH|FOLDER|ROOT|HOME|VOLUME", "/srv"),
]

UNDEFINED = re.compile(r'(network|secret|volume) "([^"]+)" is not')
ENV_FILE = re.compile(r"(?m)^\s*env_file:(.*(?:\n\s*[-#].*)*)")
TRAEFIK = re.compile(r"(^|/)traefik(:(?!v?1\.)|$)")
MIDDLEWARE = re.compile(r"traefik\.http\.middlewares\.([^.]+)\.", re.IGNORECASE)

Labels = dict[str, str]


@dataclass
class File:
    path: Path
    variables: dict[str, str]
    # The second file.
    rest: dict[str, dict[str, object]] = field(default_factory=dict)
    middlewares: dict[str, Labels] = field(default_factory=dict)
    has_routers: bool = False
    # Its Traefik service, with absolute paths.
    traefik: dict[str, object] | None = None


def variables_of(text: str) -> dict[str, str]:
    """Returns plausible values for the variables that a user must set."""
    names = re.findall(r"(?<!\$)\$(?:\{(\w+)(?:\}|:?\?)|([A-Z_]\w*))", text)
    optional = set(re.findall(r"\$\{(\w+):?-", text))
    return {
        name: next(
            (value for pattern, value in VALUES if re.search(pattern, name.upper())),
            name.lower().replace("_", ""),
        )
        for name in {braced or bare for braced, bare in names} - optional
    }


def config(swarmctl: str, file: File, scratch: Path, *flags: str) -> tuple[str, str, bool]:
    """Returns the output and the messages of `compose config`, and whether it succeeded."""
    rest = scratch / "rest.yaml"
    rest.write_text(json.dumps({"services": {}} | file.rest))
    project = ["-p", "app", "--profile=*", "-f", file.path.name, "-f", str(rest)]
    done = subprocess.run(
        [swarmctl, "compose", *project, "config", "--format=json", *flags],
        cwd=file.path.parent,
        env=file.variables | {"HOME": str(scratch), "SWARM_SOCKET": f"{scratch}/control.sock"},
        capture_output=True,
        text=True,
        errors="replace",
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    return done.stdout, done.stderr, done.returncode == 0


def create_env_files(path: Path, text: str, repository: Path) -> None:
    """Creates the files of variables that a user is expected to write."""
    for listed in ENV_FILE.findall(text):
        for name in re.findall(r"[\w./-]*\w", re.sub(r"#.*|path:", "", listed)):
            file = (path.parent / name).resolve()
            if file.is_relative_to(repository.resolve()) and not os.path.lexists(file):
                file.parent.mkdir(parents=True, exist_ok=True)
                file.touch()


def installed(mount: dict[str, str], directory: Path) -> dict[str, str]:
    """Points a mount at the configuration file that a user would have copied to its source."""
    source = Path(mount["source"])
    if source.suffix not in (".yml", ".yaml", ".toml") or source.exists():
        return mount
    return mount | {"source": str(min(directory.absolute().rglob(source.name), default=source))}


def load(swarmctl: str, file: File, scratch: Path) -> bool:
    """Reads the labels of a file. Returns whether that is possible."""
    while True:
        output, messages, is_loaded = config(swarmctl, file, scratch)
        if is_loaded:
            break
        missing = UNDEFINED.search(messages)
        if not missing or missing[2] in file.rest.setdefault(f"{missing[1]}s", {}):
            print(f"unread {file.path}: {messages.strip().splitlines()[-2:]}")
            return False
        file.rest[f"{missing[1]}s"][missing[2]] = {"external": True}
    for service in json.loads(output)["services"].values():
        if TRAEFIK.search(service.get("image", "")):
            references = ("depends_on", "networks", "secrets", "configs", "container_name")
            binds = [mount for mount in service.get("volumes", []) if mount["type"] == "bind"]
            kept = {key: value for key, value in service.items() if key not in references}
            file.traefik = kept | {"volumes": [installed(bind, file.path.parent) for bind in binds]}

        labels = service.get("labels", {}) | (service.get("deploy") or {}).get("labels", {})
        for key, value in labels.items():
            file.has_routers |= key.lower().startswith("traefik.http.routers.")
            if name := MIDDLEWARE.match(key):
                file.middlewares.setdefault(name[1].lower(), {})[key] = value
    return True


def outcome(
    swarmctl: str, file: File, shared: dict[str, Labels], proxy: File | None, scratch: Path
) -> str:
    """Translates the labels of a file, and returns the row that it counts in."""
    proxy = None if file.traefik else proxy
    defined = file.middlewares | (proxy.middlewares if proxy else {})
    others = (labels for name, labels in shared.items() if name not in defined)
    labels = {key: value for one in others for key, value in one.items()}
    file.rest["services"] = {"rest-of-repository": {"image": "none", "labels": labels}}
    if proxy:
        file.rest["services"][PROXY] = proxy.traefik

    output, messages, is_translated = config(swarmctl, file, scratch, "--traefik-labels")
    if not is_translated:
        causes = (cause for cause in ("plugin", "@file") if cause in messages)
        row = f"refused for {next(causes, 'another cause')}"
    elif "for TCP or UDP" in messages:
        row = "a TCP or UDP router is left out"
    elif not any("x-routes" in s for n, s in json.loads(output)["services"].items() if n != PROXY):
        row = "no route"
    else:
        return "translated, with port 80 assumed" if "name no port" in messages else "translated"
    print(f"{row} {file.path}: {' | '.join(messages.splitlines())}", flush=True)
    return row


def measure(swarmctl: str, repository: Path, seen: set[str], scratch: Path) -> Counter[str]:
    """Counts the outcomes of a repository's files."""
    files = []
    for path in sorted(one for one in repository.rglob("*.y*ml") if one.is_file()):
        text = path.read_text(errors="replace")
        has_labels = re.search(r"(?m)^[^#\n]*(traefik\.http\.|image:.*traefik)", text)
        if has_labels and re.search(r"(?m)^services:", text) and text not in seen:
            seen.add(text)
            create_env_files(path, text, repository)
            files.append(File(path, variables_of(text)))
    files = [file for file in files if load(swarmctl, file, scratch)]
    shared = {name: labels for file in files for name, labels in file.middlewares.items()}
    proxies = (file for file in files if file.traefik)
    proxy = min(proxies, key=lambda f: ("test" in f.path.name, len(str(f.path))), default=None)
    print(f"Traefik of {repository}: {proxy.path if proxy else 'none'}")
    return Counter(outcome(swarmctl, f, shared, proxy, scratch) for f in files if f.has_routers)


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    swarmctl = str(Path(sys.argv[1]).absolute())
    seen: set[str] = set()
    with tempfile.TemporaryDirectory() as scratch:
        counts = {name: measure(swarmctl, Path(name), seen, Path(scratch)) for name in sys.argv[2:]}
    counts = {name: rows for name, rows in counts.items() if rows}
    for name, rows in counts.items():
        good = sum(count for row, count in rows.items() if row.startswith("translated"))
        print(f"{name}: {good} of {rows.total()}")
    rows = sum(counts.values(), Counter[str]())
    print(f"{rows.total()} files from {len(counts)} repositories")
    for row, count in rows.most_common():
        print(f"{row}: {count} ({100 * count / rows.total():.1f} %)")


if __name__ == "__main__":
    main()
