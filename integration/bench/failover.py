#!/usr/bin/env python3
"""Measures the loss of the leader, in swarmd and in Docker's swarm mode.

    integration/bench/failover.py DIRECTORY_OF_PROGRAMS ROUNDS      # as root; prints JSON

Each system has three managers with real containers. Both get the same calls of the Docker API, and
their leaders get the same fault at the same time.
"""

import json
import os
import statistics
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass

import rig
from polling import CALL_SECS_MAX, POLL_SECS, call, wait

TASKS = 6
POWER_CUT, KILL = "Power cut", "SIGKILL of the daemon"

CONTAINER = {"Image": "busybox:latest", "Command": ["sleep", "3600"], "StopSignal": "SIGKILL"}
SERVICE = {
    "Name": "idle",
    "TaskTemplate": {"ContainerSpec": CONTAINER},
    "Mode": {"Replicated": {"Replicas": TASKS}},
}


@dataclass
class System:
    # The Docker API socket of each host.
    sockets: dict[int, str]
    pid_file: str


def nodes_of_tasks(path: str) -> list[str]:
    tasks = call(path, "/tasks") or []
    return [t["NodeID"] for t in tasks if t["Status"]["State"] == t["DesiredState"] == "running"]


def first_write(path: str) -> float:
    """Returns when a write is acknowledged. Attempts overlap, because one may hang."""
    attempts: list[Future[None]] = []
    acknowledged: list[float] = []

    def write(name: str) -> None:
        if call(path, "/configs/create", {"Name": name, "Data": "eA=="}):
            acknowledged.append(time.monotonic())

    with ThreadPoolExecutor(round(CALL_SECS_MAX / POLL_SECS) + 1) as pool:

        def attempt() -> bool:
            attempts.append(pool.submit(write, f"write{len(attempts)}"))
            return bool(acknowledged)

        wait("a write", attempt)
    return min(acknowledged)


def deploy(system: System) -> None:
    path = next(iter(system.sockets.values()))

    def are_ready() -> bool:
        nodes = call(path, "/nodes") or []
        ready = [node for node in nodes if node["Status"]["State"] == "ready"]
        states = [node.get("ManagerStatus", {}).get("Reachability") for node in ready]
        return states.count("reachable") == len(system.sockets)

    wait("all managers", are_ready)
    if not call(path, "/services/create", SERVICE):
        raise RuntimeError(f"cannot create a service at {path}")
    wait("all tasks", lambda: len(nodes_of_tasks(path)) == TASKS)


def fail_over(system: System, fault: str) -> tuple[float, float]:
    """Returns the seconds until the next write, and until the leader's tasks run elsewhere."""
    ids = {host: call(path, "/info")["Swarm"]["NodeID"] for host, path in system.sockets.items()}
    nodes = call(next(iter(system.sockets.values())), "/nodes")
    leader = next(node["ID"] for node in nodes if node["ManagerStatus"].get("Leader"))
    host = next(host for host in ids if ids[host] == leader)
    witness = next(path for other, path in system.sockets.items() if other != host)
    if leader not in nodes_of_tasks(witness):
        raise RuntimeError("the leader has no task")

    def have_moved() -> bool:
        return len([node for node in nodes_of_tasks(witness) if node != leader]) == TASKS

    if fault == KILL:
        rig.run(rig.HOSTS, "exec", str(host), "sh", "-c", f"kill -9 $(cat {system.pid_file})")
    else:
        # For the others, the power cut begins when the link goes silent. The rest takes longer.
        rig.run(rig.HOSTS, "isolate", str(host))
    start = time.monotonic()
    with ThreadPoolExecutor() as pool:
        written = pool.submit(first_write, witness)
        moved = pool.submit(wait, "the tasks to run elsewhere", have_moved)
        if fault == POWER_CUT:
            rig.run(rig.HOSTS, "kill", str(host))
        return written.result() - start, moved.result() - start


def measure(programs: str, fault: str) -> tuple[str, list[tuple[float, float]]]:
    """Returns Docker's version, and the times of swarmd and of swarm mode."""
    ours, theirs = (1, 2, 3), (4, 5, 6)
    with rig.hosts(6):
        version = rig.engine_version(theirs[0])
        rig.form_swarmd(programs, ours, "manager")
        rig.form_swarm_mode(theirs, "manager")
        systems = [
            System({host: rig.swarmd_socket(host) for host in ours}, f"{rig.STATE_DIR}/lock"),
            System({host: rig.engine_socket(host) for host in theirs}, "/run/docker.pid"),
        ]
        for system in systems:
            deploy(system)
        time.sleep(3)
        with ThreadPoolExecutor() as pool:
            return version, list(pool.map(lambda system: fail_over(system, fault), systems))


def main(programs: str, rounds: str) -> None:
    rows = []
    for fault in (POWER_CUT, KILL):
        runs = [measure(os.path.abspath(programs), fault) for _ in range(int(rounds))]
        for at, until in enumerate(("the next successful write", "its tasks run elsewhere")):
            ours, theirs = (statistics.median(run[1][n][at] for run in runs) for n in (0, 1))
            rows.append({"fault": fault, "until": until, "secs": ours, "peer_secs": theirs})
    print(json.dumps({"peer": f"Docker {runs[0][0]}", "rows": rows}))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
