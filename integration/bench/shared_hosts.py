"""swarmd and Docker's swarm mode on the same three hosts and engines, so that a fault hits both.

All hosts are managers of both systems. `LEADER` leads both, and `OBSERVER` takes the commands.
`FAULTY` must not lead: while swarm mode has lost its leader, calls to the other engines hang, and
swarmd would be charged for that.
"""

import contextlib
import json
import os
import re
import shlex
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, TypeVar

import rig
import traffic
from polling import call, read, wait
from traffic import Page

LEADER, OBSERVER, FAULTY = 1, 2, 3
HOSTS = (LEADER, OBSERVER, FAULTY)
SOUND_HOSTS = (LEADER, OBSERVER)

# `/cgi-bin/via?NAME/PATH` fetches a page of another service. `/cgi-bin/work` takes 0.2 s, but fails
# at once in a container that has the file `/broken`.
SERVE = r"""
mkdir -p /www/cgi-bin; cd /www; echo ok > index.html
cat > cgi-bin/via <<'END'
#!/bin/sh
if timeout 3 wget -qO /dev/null "http://$QUERY_STRING"; then s='200 OK'; else s='502 Error'; fi
printf 'Status: %s\r\n\r\n' "$s"
END
cat > cgi-bin/work <<'END'
#!/bin/sh
if [ -e /broken ]; then s='500 Error'; else usleep 200000; s='200 OK'; fi
printf 'Status: %s\r\n\r\n' "$s"
END
chmod +x cgi-bin/*; exec httpd -f
"""
SLEEP = "exec sleep 1d"

Result = TypeVar("Result")


def hostname(host: int) -> str:
    return f"{os.environ['RIG']}-h{host}"


def only_on(host: int) -> str:
    return f"--constraint node.hostname=={hostname(host)}"


class System(ABC):
    """An orchestrator. Its services share one network, and their names begin with `prefix`."""

    prefix: str
    client_port: int

    def __init__(self, program: str, api: str) -> None:
        self.program = program
        self.api = api
        self.engines = {host: rig.engine_socket(host) for host in HOSTS}

    @abstractmethod
    def form(self) -> None:
        """Creates the cluster."""

    @abstractmethod
    def create_site(self, service: str, script: str, flags: str = "") -> Page:
        """Creates a service for visitors, and returns its front page."""

    @abstractmethod
    def complaints(self, host: int) -> set[str]:
        """Returns the kinds of faults in whose reports the system names a host."""

    @abstractmethod
    def term(self) -> int:
        """Returns the latest Raft term, which each election raises."""

    def command(self, line: str, *words: str) -> str:
        """Runs the system's client. `line` is split as in a shell, and `words` follow it."""
        return rig.run(rig.HOSTS, "exec", str(OBSERVER), self.program, *shlex.split(line), *words)

    def name(self, service: str) -> str:
        return f"{self.prefix}_{service}"

    def prepare(self) -> None:
        """Waits for all managers, and creates the network."""

        def are_ready() -> bool:
            nodes = call(self.api, "/nodes") or []
            return [node["Status"]["State"] for node in nodes] == ["ready"] * len(HOSTS)

        wait(f"the nodes of {self.prefix}", are_ready)
        self.command(f"network create --driver overlay {self.prefix}")

    def create(self, service: str, script: str, flags: str = "") -> None:
        self.command(
            f"service create --detach --no-resolve-image --name {self.name(service)} "
            f"--network name={self.prefix},alias={service} --stop-signal SIGKILL {flags}",
            *("busybox:latest", "sh", "-c", script),
        )

    def page_by_name(self, service: str) -> Page:
        """Starts a client on `OBSERVER`, and returns its page that asks a service by name."""
        port = f"--publish mode=host,published={self.client_port},target=80"
        self.create("client", SERVE, f"{only_on(OBSERVER)} {port}")
        return Page(rig.address(OBSERVER), self.client_port, "client", f"/cgi-bin/via?{service}/")

    def containers(self, service: str = "", hosts: Sequence[int] = HOSTS) -> set[str]:
        """Returns the containers that run, according to the engines."""
        listed = [one for host in hosts for one in read(self.engines[host], "/containers/json")]
        return {one["Id"] for one in listed if one["Names"][0].startswith(f"/{self.name(service)}")}

    def wait_for_container(self, service: str, host: int) -> str:
        wait(f"{self.name(service)} on host {host}", lambda: bool(self.containers(service, [host])))
        return self.containers(service, [host]).pop()

    def wait_for_replicas(self, service: str, count: int) -> None:
        """Waits until the tasks are reported as running, which they are only once healthy."""

        def run() -> bool:
            tasks = [task for task in read(self.api, "/tasks") if task["ServiceID"] == service_id]
            return [task["Status"]["State"] for task in tasks].count("running") == count

        service_id = read(self.api, f"/services/{self.name(service)}")["ID"]
        wait(f"{count} replicas of {self.name(service)}", run)

    def create_on_each_host(self, service: str, script: str) -> None:
        self.create(service, script, f"--replicas {len(HOSTS)}")
        self.wait_for_each_host(service)

    def wait_for_each_host(self, service: str) -> None:
        for host in HOSTS:
            self.wait_for_container(service, host)

    @contextlib.contextmanager
    def placing_on_faulty_host(self) -> Iterator[None]:
        """Sends new tasks to `FAULTY`. Unlike a constraint, this leaves them free to move."""
        for host in SOUND_HOSTS:
            self.command(f"node update --availability pause {hostname(host)}")
        yield
        for host in SOUND_HOSTS:
            self.command(f"node update --availability active {hostname(host)}")

    def node(self, host: int) -> Any:
        nodes = read(self.api, "/nodes")
        return next(node for node in nodes if node["Description"]["Hostname"] == hostname(host))

    def require_first_leader(self) -> None:
        if not self.node(LEADER)["ManagerStatus"].get("Leader"):
            raise RuntimeError(f"the leader of {self.prefix} changed before the fault")


class Swarmd(System):
    prefix = "ours"
    client_port = 8081

    def __init__(self, programs: str) -> None:
        super().__init__(f"{programs}/swarmctl", rig.swarmd_socket(OBSERVER))
        self.programs = programs

    def form(self, init_flags: str = "") -> None:
        # A page of a program counts towards the memory of the host that reads or writes it first.
        copies = rig.directory() / "programs"
        copies.mkdir()
        rig.on(FAULTY, f"cp {self.programs}/swarmd {copies}")
        rig.on(FAULTY, f"sync {copies}/swarmd")
        (copies / "swarmctl").symlink_to(self.program)

        rig.form_swarmd(str(copies), HOSTS, "manager", init_flags)
        self.prepare()
        self.command("ingress enable")

    def create_site(self, service: str, script: str, flags: str = "") -> Page:
        self.create(service, script, f"--route {service}.test:80,scheme=http {flags}")
        return Page(rig.address(OBSERVER), 80, f"{service}.test", "/")

    def complaints(self, host: int) -> set[str]:
        lines = self.command("alert ls --no-trunc --format json").splitlines()
        return {json.loads(line)["Kind"] for line in lines if hostname(host) in line}

    def term(self) -> int:
        logs = [rig.directory() / f"h{host}/docker/swarmd/swarmd.log" for host in HOSTS]
        return latest_term(logs, r"\bterm=(\d+)")


class SwarmMode(System):
    """It has no proxy, and its virtual IPs need IPVS, so visitors reach it through DNS."""

    prefix = "peer"
    client_port = 8082

    def __init__(self) -> None:
        super().__init__("docker", rig.engine_socket(OBSERVER))

    def form(self) -> None:
        # swarmd has the default ports and addresses.
        flags = "--data-path-port 5789 --default-addr-pool 10.200.0.0/16"
        rig.form_swarm_mode(HOSTS, "manager", 3377, flags)
        self.prepare()

    def create(self, service: str, script: str, flags: str = "") -> None:
        super().create(service, script, f"--endpoint-mode dnsrr {flags}")

    def create_site(self, service: str, script: str, flags: str = "") -> Page:
        self.create(service, script, flags)
        return self.page_by_name(service)

    def complaints(self, host: int) -> set[str]:
        return {self.node(host)["Status"]["State"]} - {"ready"}

    def term(self) -> int:
        logs = [rig.directory() / f"h{host}/dockerd.log" for host in HOSTS]
        return latest_term(logs, r"became \w+ at term (\d+)")


def latest_term(logs: list[Path], pattern: str) -> int:
    terms = [term for log in logs for term in re.findall(pattern, log.read_text(errors="replace"))]
    if not terms:
        raise RuntimeError(f"{logs[0].name} names no Raft term")
    return max(map(int, terms))


class Bed:
    """Both systems. Every list of results has swarmd's first."""

    def __init__(self, programs: str) -> None:
        self.swarmd = Swarmd(programs)
        self.swarm_mode = SwarmMode()
        self.systems = [self.swarmd, self.swarm_mode]

    def form(self) -> None:
        self.each(lambda system: system.form())
        self.each(System.require_first_leader)

    def each(self, step: Callable[[System], Result]) -> list[Result]:
        """Takes a step in both systems at the same time."""
        with ThreadPoolExecutor() as pool:
            return list(pool.map(step, self.systems))


def wait_for_pages(pages: list[Page]) -> None:
    wait("answers before the fault", lambda: all(traffic.answers(page) for page in pages))


def pause(cgroup: Path, seconds: float) -> float:
    """Freezes all processes of a cgroup, and returns the time at which they continue."""
    state = cgroup / "freezer.state"
    state.write_text("FROZEN")
    try:
        time.sleep(seconds)
        if state.read_text().strip() != "FROZEN":
            raise RuntimeError(f"{cgroup} did not freeze")
    finally:
        state.write_text("THAWED")
    return time.monotonic()


def hang(pid_file: str) -> float:
    """Stops a program of `FAULTY` with SIGSTOP, and returns the time."""
    rig.run(rig.HOSTS, "exec", str(FAULTY), "sh", "-c", f"kill -STOP $(cat {pid_file})")
    return time.monotonic()


@contextlib.contextmanager
def fresh_bed(programs: str) -> Iterator[Bed]:
    """Starts the hosts. They and this process get precedence over the machine's other work."""
    with rig.hosts(len(HOSTS)):
        group = rig.cgroup("cpu")
        (group / "cpu.shares").write_text("8192")
        (group / "cgroup.procs").write_text(str(os.getpid()))
        try:
            yield Bed(programs)
        finally:
            (group.parent / "cgroup.procs").write_text(str(os.getpid()))
