"""The hosts of integration/rig/hosts.sh, for benchmarks that run swarmd beside Docker."""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

HOSTS = str(Path(__file__).resolve().parent.parent / "rig/hosts.sh")

# This directory is on the disk of a host, like the state of Docker's swarm mode.
STATE_DIR = "/var/lib/docker/swarmd"


def run(*words: str) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = subprocess.run(words, text=True, capture_output=True, timeout=600, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(words)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def on(host: int, line: str) -> str:
    """Runs a command on a host. Its words must not contain spaces."""
    return run(HOSTS, "exec", str(host), *line.split())


def address(host: int) -> str:
    return run(HOSTS, "ip", str(host))


def engine_socket(host: int) -> str:
    return run(HOSTS, "sock", str(host))


def swarmd_socket(host: int) -> str:
    """Returns the path at which swarmd serves the Docker API."""
    return str(Path(engine_socket(host)).with_name("swarmd.sock"))


def directory() -> Path:
    """Returns the directory of the rig, which all hosts see."""
    return Path(engine_socket(1)).parent.parent


def engine_version(host: int) -> str:
    return on(host, "docker version --format {{.Server.Version}}")


@contextlib.contextmanager
def hosts(count: int) -> Iterator[None]:
    """Starts hosts with their own engines, and removes them with all their processes."""
    os.environ.setdefault("RIG", f"bench{os.getpid()}")
    os.environ["QUIET"] = "1"
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        run(HOSTS, "up", str(count))
        yield
    finally:
        run(HOSTS, "down")


def cgroup(controller: str) -> Path:
    """Returns the rig's cgroup in a hierarchy of version 1. Each host has a child, `hN`."""
    for line in (directory() / "cg").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controller in controllers.split(","):
            return Path(f"/sys/fs/cgroup/{controller}{path}") / os.environ["RIG"]
    raise RuntimeError(f"this machine has no cgroup hierarchy {controller}")


def form_swarmd(
    programs: str, members: Sequence[int], role: str = "worker", init_flags: str = ""
) -> None:
    """Creates a cluster on the first host. The others join it with this role."""

    def start(host: int, verb: str) -> None:
        on(
            host,
            # Docker's swarm mode does not encrypt either. The flag of `init` overrides this.
            f"env SWARMD_ENCRYPT_TRAFFIC=false {programs}/swarmd {verb} --detach --state-dir {STATE_DIR} --executor docker "
            f"--api unix://{swarmd_socket(host)} --advertise-addr {address(host)}",
        )

    first, *others = members
    start(first, f"init {init_flags}")
    token = on(first, f"{programs}/swarmctl join-token {role} -q")
    for host in others:
        start(host, f"join --token {token} {address(first)}:2377")


def form_swarm_mode(
    members: Sequence[int], role: str = "worker", port: int = 2377, init_flags: str = ""
) -> None:
    """Does the same as `form_swarmd` with Docker's swarm mode."""

    def listen(host: int) -> str:
        return f"--advertise-addr {address(host)}:{port} --listen-addr 0.0.0.0:{port}"

    first, *others = members
    on(first, f"docker swarm init {listen(first)} {init_flags}")
    token = on(first, f"docker swarm join-token {role} -q")
    for host in others:
        on(host, f"docker swarm join {listen(host)} --token {token} {address(first)}:{port}")
