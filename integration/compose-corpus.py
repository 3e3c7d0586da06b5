#!/usr/bin/env python3
"""Measures the share of public compose files that `swarmctl compose up --dry-run` accepts.

    compose-corpus.py SWARMCTL DOCKER_COMPOSE COLLECTION...

Each collection is a directory. A file counts if `DOCKER_COMPOSE config` reads it. Neither program
reaches an engine or a cluster. Each refusal is printed, followed by a line for each collection.
"""

import re
import subprocess
import sys
import tempfile
from pathlib import Path

TIMEOUT_SECONDS = 120


def form_defaults(directory: Path) -> dict[str, str]:
    """Returns the variables that 1Panel's installer would set for an application."""
    form = directory / "data.yml"
    if not form.is_file():
        return {}
    variables = {"CONTAINER_NAME": "app"}
    for field in re.split(r"(?m)^ {0,8}- (?=\w+:)", form.read_text(errors="replace")):
        name = re.search(r"(?m)^ *envKey: *[\"']?(\w+)", field)
        value = re.search(r"(?m)^ *default: *(.*)$", field)
        if name:
            default = value[1].strip().strip("\"'") if value else ""
            variables[name[1]] = default or "value"
    return variables


def failure(line: list[str], file: Path, empty: Path) -> str | None:
    """Runs a command beside a compose file, and returns its messages if it fails."""
    variables = form_defaults(file.parent) | {
        "HOME": str(empty),
        "PWD": str(file.parent),
        "DOCKER_HOST": f"unix://{empty}/docker.sock",
        "SWARM_SOCKET": f"{empty}/control.sock",
    }
    done = subprocess.run(
        line,
        cwd=file.parent,
        env=variables,
        capture_output=True,
        text=True,
        errors="replace",
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    lines = done.stderr.splitlines()
    causes = [text for text in lines if not text.startswith(("warning:", "hint:", "checking "))]
    return " | ".join(causes) if done.returncode else None


def measure(swarmctl: str, docker: str, collection: Path, empty: Path) -> tuple[int, int]:
    """Returns how many files of a collection Docker reads, and how many of those we accept."""
    read = accepted = 0
    for file in sorted(collection.rglob("*compose*.y*ml")):
        project = ["-p", "app", "-f", file.name]
        if failure([docker, *project, "config", "--quiet"], file, empty) is not None:
            continue
        read += 1
        refusal = failure([swarmctl, "compose", *project, "up", "--dry-run"], file, empty)
        if refusal is None:
            accepted += 1
        else:
            print(f"refused {file.relative_to(collection.parent)}: {refusal}", flush=True)
    return read, accepted


def main() -> None:
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    swarmctl, docker = (str(Path(program).absolute()) for program in sys.argv[1:3])
    collections = [Path(name).resolve() for name in sys.argv[3:]]
    with tempfile.TemporaryDirectory() as empty:
        rows = {c.name: measure(swarmctl, docker, c, Path(empty)) for c in collections}
    rows["all"] = (sum(row[0] for row in rows.values()), sum(row[1] for row in rows.values()))
    for name, (read, accepted) in rows.items():
        print(f"{name}: {accepted} of {read} ({100 * accepted / max(read, 1):.1f} %)")


if __name__ == "__main__":
    main()
