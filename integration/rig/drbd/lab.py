"""A cluster of three native managers and emulated workers, with PostgreSQL on a volume."""

import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import payload
from bed import (
    DIRECTORY,
    ENV,
    HERE,
    KIND,
    LIMIT_SECONDS,
    OUTSIDE,
    SCRIPT,
    Failure,
    Machine,
    attempt,
    build_image,
    machines,
    require,
    run,
    together,
    wait,
)
from manager import STATE, Manager

VOLUME = "shop_db"
SIZE = ENV.get("DRBD_SIZE", "64M")
# An emulated worker that starts a container misses heartbeats of the default period.
HEARTBEAT = ENV.get("DRBD_HEARTBEAT", "8s")
# A node measures its disk every 30 seconds.
ROOM_REPORT_SECONDS = 45
# This much room gives a new group its smallest size, which emulation can still copy and compare.
ROOM_FOR_START = 400
UNITS = list((HERE.parents[2] / "packaging").glob("swarmd*.s*"))
COMPOSE = """
services:
  db:
    image: {image}
    pull_policy: never
    command: [/start]
    stop_signal: SIGINT
    stop_grace_period: 1m
    ports: [{{target: 5432, published: 5432, host_ip: 0.0.0.0, mode: host}}]
    volumes: [{mounts}]
volumes: {volumes}
"""
# One task serves the database and the uploads, so that they share one group and one primary.
PROJECT = """
x-replicated: {line}
services:
  db:
    image: postgres:lab
    pull_policy: never
    command: [/start]
    stop_signal: SIGINT
    stop_grace_period: 1m
    ports:
      - {{target: 5432, published: 5432, host_ip: 0.0.0.0, mode: host}}
      - {{target: 8000, published: 8000, host_ip: 0.0.0.0, mode: host}}
    volumes:
      - db:/data
      - {{type: bind, source: ./uploads, target: /uploads, {key}}}
volumes:
  db: {{{key}}}
"""


class Worker(Machine):
    def step(self, words: str) -> str:
        return self.sh(f"/media/worker.sh {words}")

    def is_on(self) -> bool:
        return attempt(SCRIPT, "runs", self.number).returncode == 0

    def boot(self) -> None:
        if not self.is_on():
            super().boot()
            self.step("boot")

    def take_snapshot(self) -> None:
        """Pauses the machine for the copy, which then shows its disk at one instant."""
        self.sh("sync -f /var")
        pid = int((DIRECTORY / f"{self.name}.pid").read_text())
        os.kill(pid, signal.SIGSTOP)
        try:
            shutil.copy(DIRECTORY / f"{self.name}.qcow2", DIRECTORY / "snapshot")
        finally:
            os.kill(pid, signal.SIGCONT)

    def restore_snapshot(self) -> None:
        """Leaves the machine off."""
        self.cut_power()
        (DIRECTORY / "snapshot").replace(DIRECTORY / f"{self.name}.qcow2")

    def reboot(self) -> None:
        question = ["ssh", self.number, "cat /proc/sys/kernel/random/boot_id"]
        before = machines(*question)
        self.sh("systemd-run --on-active=1 systemctl reboot")
        self.hang_up()
        wait(f"the reboot of {self.name}",
             lambda: attempt(SCRIPT, *question).stdout.strip() not in ("", before), 5)


Node = Manager | Worker


class Lab:
    def __init__(self, programs: Path, workers: int) -> None:
        self.programs = programs
        self.managers = [Manager(number, programs) for number in (1, 2, 3)]
        self.workers = [Worker(number) for number in range(1, workers + 1)]
        self.nodes: list[Node] = [*self.managers, *self.workers]
        self.cut_off: set[str] = set()

    def share_programs(self) -> None:
        daemon = DIRECTORY / "swarmd"
        run("strip", "-o", str(daemon), str(self.programs / "swarmd"))
        files = [daemon, HERE / "worker.sh", *UNITS]
        payload.share({file.name: file for file in files} | {"restic": payload.program("restic")})

    def prepare_disks(self) -> None:
        """The import of the image takes minutes, so its result is kept for later runs."""
        prepared, first = DIRECTORY / "prepared.qcow2", self.workers[0]
        sources = [DIRECTORY / "base.raw", DIRECTORY / "shared/postgres.tar", HERE / "worker.sh",
                   *UNITS]
        newest = max(source.stat().st_mtime for source in sources)
        if not prepared.exists() or prepared.stat().st_mtime < newest:
            machines("boot", first.number, limit=3600)
            first.sh("mountpoint -q /media || mount -o ro /dev/vdb /media")
            first.step("prepare")
            first.cut_power()
            (DIRECTORY / f"{first.name}.qcow2").replace(prepared)
        for worker in self.workers:
            shutil.copy(prepared, DIRECTORY / f"{worker.name}.qcow2")

    def create(self) -> None:
        self.remove()
        build_image()
        self.share_programs()
        STATE.mkdir()
        self.prepare_disks()
        machines("up", str(len(self.workers)), limit=3600)
        first, *others = self.managers
        first.start("init", "--no-systemd", "--encrypt-traffic=false")
        wait("the first manager", lambda: self.rows("node", "ls"))
        self.swarmctl("cluster", "update", "--dispatcher-heartbeat", HEARTBEAT)
        for manager in others:
            token = self.swarmctl("join-token", "-q", "manager")
            manager.start("join", "--no-systemd", "--token", token, f"{first.address}:2377")
        token = self.swarmctl("join-token", "-q", "worker")
        together(*(partial(one.step, f"join {token} {first.address}:2377") for one in self.workers))
        self.await_nodes()

    def switch_on(self) -> None:
        if not all(worker.is_on() for worker in self.workers):
            self.share_programs()
        machines("network")
        self.heal()
        together(*(node.boot for node in self.nodes))
        self.await_nodes()
        # The earlier run may have ended during a drain.
        for worker in self.workers:
            self.swarmctl("node", "update", "--availability", "active", worker.name)

    def switch_off(self) -> None:
        together(*(node.cut_power for node in self.nodes))

    def remove(self) -> None:
        for manager in self.managers:
            manager.remove()
        machines("down")
        shutil.rmtree(STATE, ignore_errors=True)

    def partition(self, node: Node, peer: Node | None = None) -> None:
        """Cuts a node off from one peer or from all. Clients still reach it."""
        own, other = f'"{node.name}-0"', f'"{peer.name}-0"' if peer else '!= "none"'
        run(*OUTSIDE, "nft", "add table bridge faults;"
            " add chain bridge faults cut { type filter hook forward priority 0; };"
            f" add rule bridge faults cut iifname {own} oifname {other} drop;"
            f" add rule bridge faults cut oifname {own} iifname {other} drop")
        self.cut_off.add(node.name)

    def heal(self) -> None:
        run(*OUTSIDE, "nft", "add table bridge faults; delete table bridge faults")
        self.cut_off.clear()

    def try_swarmctl(self, *words: str, limit: int = LIMIT_SECONDS) -> tuple[int, str, str]:
        manager = next(one for one in self.managers if one.is_on() and one.name not in self.cut_off)
        try:
            done = manager.swarmctl(*words, limit=limit)
        except subprocess.TimeoutExpired as error:
            return 3, "", f"no result after {limit} s: {error.stderr!r}"
        return done.returncode, done.stdout.strip(), done.stderr.strip()

    def swarmctl(self, *words: str) -> str:
        status, output, errors = self.try_swarmctl(*words)
        require(status == 0, f"swarmctl {' '.join(words)}: exit status {status}: {output}{errors}")
        return output

    def rows(self, *words: str) -> list[dict[str, str]]:
        """A listing, which is empty while the managers cannot answer."""
        status, output, _ = self.try_swarmctl(*words, "--format", "json", limit=30)
        return [json.loads(line) for line in output.splitlines()] if status == 0 else []

    def named(self, name: str) -> Worker:
        return next(worker for worker in self.workers if worker.name == name)

    def await_nodes(self) -> None:
        def are_ready() -> bool:
            rows = self.rows("node", "ls")
            ready = [row for row in rows if row["Status"] == "Ready"]
            voting = [row for row in rows if row["ManagerStatus"] in ("Leader", "Reachable")]
            return len(ready) == len(self.nodes) and len(voting) == len(self.managers)

        wait("all nodes", are_ready, 2)

    def leader(self) -> Manager:
        self.await_nodes()
        status = {row["Hostname"]: row["ManagerStatus"] for row in self.rows("node", "ls")}
        return next(manager for manager in self.managers if status[manager.name] == "Leader")

    def deploy(self, image: str = "postgres:lab", /, **volumes: str) -> None:
        """Each keyword is a volume, and its value is that of `x-replicated`, or empty for none."""
        mounts = [f"{name}:{'/data' if name == 'db' else f'/{name}'}" for name in volumes]
        keys = [f"{name}: {{{size and f'x-replicated: {size}'}}}" for name, size in volumes.items()]
        file = STATE / "compose.yaml"
        file.write_text(COMPOSE.format(image=image, mounts=", ".join(mounts),
                                       volumes=f"{{{', '.join(keys)}}}"))
        up = ["compose", "-p", "shop", "-f", str(file), "up", "-d"]
        if not self.replication() and any(volumes.values()):
            # A worker is ready before it has reported that it can hold a copy.
            wait("a dry run to pass", lambda: self.try_swarmctl(*up, "--dry-run")[0] == 0, 2)
        self.swarmctl(*up)

    def try_project(self, replicated: bool, *flags: str) -> int:
        """Deploys the project with the one line, or with local volumes. Returns the exit status."""
        file = STATE / "compose.yaml"
        (STATE / "uploads").mkdir(exist_ok=True)
        file.write_text(PROJECT.format(line=str(replicated).lower(),
                                       key="" if replicated else "x-replicated: false"))
        return self.try_swarmctl("compose", "-p", "shop", "-f", str(file), "up", "-d", *flags)[0]

    def deploy_project(self, replicated: bool = True) -> None:
        # A worker is ready before it has reported that it can hold a copy.
        wait("a dry run to pass", lambda: self.try_project(replicated, "--dry-run") == 0, 2)
        require(self.try_project(replicated) == 0, "the deploy has failed")

    def leave_room(self, mebibytes: int) -> None:
        """Reserves all but this much of the space that groups may take on each worker."""
        together(*(partial(one.step, f"leave_room {mebibytes}") for one in self.workers))
        time.sleep(ROOM_REPORT_SECONDS)

    def size(self) -> int:
        """The size of the group in MiB, or 0 while the managers cannot answer."""
        found = re.match(r"(\d+)([MG])", self.replication().get("Size", ""))
        return int(found[1]) * {"M": 1, "G": 1024}[found[2]] if found else 0

    def replication(self) -> dict[str, str]:
        return next(iter(self.rows("volume", "replication", "ls", VOLUME)), {})

    def await_pair(self) -> tuple[Worker, Worker]:
        """Returns the primary and the standby, once the managers and the kernels agree."""
        pair: list[Worker] = []

        def is_paired() -> bool:
            row = self.replication()
            if (row.get("Status"), row.get("Failover")) != ("replicated", "ready"):
                return False
            pair[:] = self.named(row["PrimaryNode"]), self.named(row["StandbyNode"])
            healthy = "cs:Connected ro:{} ds:UpToDate/UpToDate".format
            return (healthy("Primary/Secondary") in pair[0].drbd_status()
                    and healthy("Secondary/Primary") in pair[1].drbd_status())

        wait("two current copies", is_paired, 2)
        return pair[0], pair[1]

    def compare_copies(self) -> None:
        """Reads the two files, and so relies neither on swarmd nor on DRBD."""
        primary, standby = self.await_pair()
        path, sums = primary.step("mount_point"), []
        primary.sh(f"fsfreeze --freeze {path}")
        try:
            together(lambda: sums.append(primary.step("checksum")),
                     lambda: sums.append(standby.step("checksum")))
        finally:
            primary.sh(f"fsfreeze --unfreeze {path}")
        require(sums[0] == sums[1], f"the copies differ: {sums}")

    def explain_failure(self) -> None:
        if any(manager.is_on() for manager in self.managers):
            for words in ("node ls", "volume replication ls", "service ps --no-trunc shop_db"):
                print(*self.try_swarmctl(*words.split(), limit=30)[1:], sep="\n")
        for worker in self.workers:
            if worker.is_on():
                script = "cat /proc/drbd; dmesg | tail -n 30; /media/worker.sh log 30"
                print(f"== {worker.name}", worker.attempt(script)[1], sep="\n")
        print(f"The logs of the managers are in {STATE}.")


@contextmanager
def running(programs: Path, workers: int, resume: bool) -> Iterator[Lab]:
    """Removes the cluster after a success. After a failure it keeps the disks, for `resume`."""
    lab = Lab(programs.resolve(), workers)
    try:
        if resume:
            require(STATE.exists(), f"there is no {KIND} cluster to resume")
            lab.switch_on()
        else:
            lab.create()
        yield lab
    except BaseException as error:
        try:
            if isinstance(error, Failure):
                lab.explain_failure()
        finally:
            if "DRBD_KEEP_RUNNING" not in ENV:
                lab.switch_off()
        raise
    if "DRBD_KEEP_RUNNING" not in ENV:
        lab.remove()
