"""The user's computer, with the project's directory."""

import json
import subprocess
import time
from typing import Any

from bed import attempt, require, wait
from hosts import SSHD, Hosts

COMMAND_SECONDS = 600


class User:
    """Its Docker is that of m1, so it builds only before the power cuts."""

    def __init__(self, hosts: Hosts) -> None:
        self.hosts = hosts
        self.project = hosts.directory / "photos"

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        setup = (f"export PATH={self.hosts.directory}/programs:$PATH DOCKER_HOST=ssh://root@m1;"
                 f" cd {self.project}")
        return attempt(*self.hosts.outside, SSHD, "client", str(self.hosts.directory),
                       "bash", "-ec", f"{setup}; {line}", limit=COMMAND_SECONDS)

    def type(self, line: str, status: int = 0) -> str:
        """Runs a command that belongs to the story, and prints it with its output."""
        print(f"$ {line}", flush=True)
        began = time.monotonic()
        done = self.attempt(f"exec 2>&1; {line}")
        print(f"{done.stdout}# {time.monotonic() - began:.0f} s\n", flush=True)
        require(done.returncode == status, f"{line}: exit status {done.returncode}")
        return done.stdout

    def rows(self, command: str) -> list[dict[str, Any]]:
        """A listing of swarmctl, which is empty while the managers cannot answer."""
        done = self.attempt(f"swarmctl {command} --format json")
        lines = done.stdout.splitlines() if done.returncode == 0 else []
        return [json.loads(line) for line in lines]

    def edit(self, file: str, old: str, new: str) -> None:
        text = (self.project / file).read_text()
        require(old in text, f"{file} does not have {old}")
        print(f"# {file}: {old!r} becomes {new!r}")
        (self.project / file).write_text(text.replace(old, new))

    def await_down(self, name: str) -> None:
        wait(f"{name} to be down", lambda: (name, "Down") in
             [(row["Hostname"], row["Status"]) for row in self.rows("node ls")], 2)

    def await_nodes(self) -> None:
        def are_ready() -> bool:
            states = [(row["Status"], row["ManagerStatus"]) for row in self.rows("node ls")]
            return sorted(states) == [("Ready", "Leader"), *[("Ready", "Reachable")] * 2]

        wait("all nodes", are_ready, 3)

    def explain_failure(self) -> None:
        for command in ("node ls", "compose ps -a", "volume ls", "alert ls", "ingress address ls"):
            print(f"$ swarmctl {command}", self.attempt(f"swarmctl {command} 2>&1").stdout, sep="\n")
