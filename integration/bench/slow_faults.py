"""The faults of `slow.py`. Each takes fresh hosts, and returns what it saw of both systems.

A fault raises an error if the state before it is not the intended one, or if it cannot observe.
"""

import contextlib
import dataclasses
import itertools
import json
import os
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Sequence

import rig
import traffic
from polling import call, read, wait
from shared_hosts import (
    FAULTY,
    HOSTS,
    OBSERVER,
    SERVE,
    SLEEP,
    SOUND_HOSTS,
    Bed,
    Swarmd,
    System,
    hang,
    only_on,
    pause,
    wait_for_pages,
)
from traffic import Page

SLOW_SITE = f"sleep 30\n{SERVE}"
MIB = 1 << 20

# It takes 100 MiB at once, and then about 3 MiB a second, up to 600 MiB.
LEAK = """exec awk 'BEGIN {
    mib = "x"; for (i = 0; i < 20; i++) mib = mib mib
    for (i = 0; i < 600; i++) { kept[i] = mib i; if (i > 100) system("usleep 300000") }
}'"""


def start_release(swarmd: Swarmd) -> subprocess.Popen[bytes]:
    """Starts a release whose migration, the service `job`, runs until it has the file `/done`."""
    file = rig.directory() / "compose.json"

    def write(migration: str, version: int) -> None:
        base = {"image": "busybox:latest", "stop_signal": "SIGKILL"}
        after_job = {"job": {"condition": "service_completed_successfully"}}
        job = {**base, "command": ["sh", "-c", migration]}
        app = {**base, "command": ["sleep", f"{version}d"], "depends_on": after_job}
        file.write_text(json.dumps({"services": {"job": job, "app": app}}))

    deploy = f"compose -p {swarmd.prefix} -f {file} up -d --pull never"
    write("true", version=1)
    swarmd.command(deploy)

    write("until [ -e /done ]; do sleep 1; done", version=2)
    words = [rig.HOSTS, "exec", str(OBSERVER), swarmd.program, *deploy.split()]
    # The client ends with its host.
    return subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def finish_release(swarmd: Swarmd, release: subprocess.Popen[bytes]) -> str:
    for host in HOSTS:
        for migration in swarmd.containers("job", [host]):
            # The container may end before the command does, so its status says nothing.
            with contextlib.suppress(RuntimeError):
                rig.on(host, f"docker exec {migration} touch /done")
    try:
        status = release.wait(timeout=60)
    except subprocess.TimeoutExpired:
        return "release does not end"
    return f"release fails with exit code {status}" if status else "release succeeds"


def one_pauses(bed: Bed, seconds: int) -> list[str]:
    """The host of a slow site, a global task and a job pauses. Swarm mode has no releases."""
    bed.form()
    bed.each(lambda system: system.create("global", SLEEP, "--mode global"))
    bed.each(lambda system: system.wait_for_each_host("global"))

    def create_site(system: System) -> Page:
        with system.placing_on_faulty_host():
            page = system.create_site("site", SLOW_SITE)
            system.wait_for_container("site", FAULTY)
        return page

    pages = bed.each(create_site)
    with bed.swarm_mode.placing_on_faulty_host():
        bed.swarm_mode.create("job", SLEEP, "--mode replicated-job")
        bed.swarm_mode.wait_for_container("job", FAULTY)
    with bed.swarmd.placing_on_faulty_host():
        release = start_release(bed.swarmd)
        bed.swarmd.wait_for_container("job", FAULTY)
    wait_for_pages(pages)
    if release.poll() is not None:
        raise RuntimeError("the release ended before the fault")

    watched = {
        system: {name: system.wait_for_container(name, FAULTY) for name in ("job", "global")}
        for system in bed.systems
    }
    with traffic.flowing(pages, per_second=4) as records:
        returned = pause(rig.cgroup("freezer") / f"h{FAULTY}", seconds)
        time.sleep(40)

    results = []
    for system, record in zip(bed.systems, records, strict=True):
        running = system.containers()
        fates = [
            f"{name} task {'kept' if container in running else 'killed'}"
            for name, container in watched[system].items()
        ]
        results.append("; ".join([record.describe_return(returned), *fates]))

    results[0] += f"; {finish_release(bed.swarmd, release)}"
    return results


def all_pause(bed: Bed, repeats: int) -> list[str]:
    """All hosts pause together. However many pauses there are, they cover 2 to 20 s evenly."""
    bed.form()
    bed.each(lambda system: system.create_on_each_host("web", SLEEP))
    bed.each(lambda system: system.create("global", SLEEP, "--mode global"))
    seen: dict[System, set[str]] = {system: set() for system in bed.systems}

    def count_killed(system: System) -> int:
        wait(f"all containers of {system.prefix}", lambda: len(look(system)) == 2 * len(HOSTS))
        running = look(system)
        return len(seen[system] - running)

    def look(system: System) -> set[str]:
        running = system.containers()
        seen[system] |= running
        return running

    bed.each(count_killed)
    golden_ratio = (5**0.5 - 1) / 2
    for done in range(1, repeats + 1):
        seconds = 2 + 18 * (done * golden_ratio % 1)
        pause(rig.cgroup("freezer"), seconds)
        time.sleep(10 if done < repeats else 30)
        ours, peers = bed.each(count_killed)
        print(f"pause {done}, of {seconds:.1f} s: {ours} and {peers} killed", file=sys.stderr)
    return [f"{killed} containers killed" for killed in bed.each(count_killed)]


def engine_hangs(bed: Bed) -> list[str]:
    """dockerd hangs for 90 s beside a database, which a client on another host asks by name."""
    bed.form()

    def create(system: System) -> Page:
        volume = f"--mount type=volume,src={system.name('data')},dst=/data"
        system.create("db", SERVE, f"{only_on(FAULTY)} {volume}")
        return system.page_by_name("db")

    pages = bed.each(create)
    wait_for_pages(pages)
    with traffic.flowing(pages, per_second=2) as records:
        start = hang("/run/docker.pid")
        time.sleep(90)
    return [record.describe_loss(start) for record in records]


def dependency_stalls(bed: Bed) -> list[str]:
    """The database stalls that the health checks of three slow replicas query every 5 s."""
    bed.form()
    bed.each(lambda system: system.create("db", SERVE, only_on(FAULTY)))
    databases = bed.each(lambda system: system.wait_for_container("db", FAULTY))

    check = "'wget -qO /dev/null http://127.0.0.1/ http://db/'"
    timing = "--health-interval 5s --health-timeout 2s --health-retries 3 --health-start-period 60s"
    flags = f"--replicas 3 --health-cmd {check} {timing}"
    pages = bed.each(lambda system: system.create_site("site", SLOW_SITE, flags))
    wait_for_pages(pages)
    bed.each(lambda system: system.wait_for_replicas("site", 3))
    before = bed.each(lambda system: system.containers("site"))

    engine = rig.engine_socket(FAULTY)
    pids = " ".join(str(read(engine, f"/containers/{db}/json")["State"]["Pid"]) for db in databases)
    with traffic.flowing(pages, per_second=4) as records:
        rig.on(FAULTY, f"busybox kill -STOP {pids}")
        time.sleep(25)
        rig.on(FAULTY, f"busybox kill -CONT {pids}")
        returned = time.monotonic()
        time.sleep(45)

    after = bed.each(lambda system: system.containers("site"))
    return [
        f"{record.describe_return(returned)}; {len(old - new)} of 3 replicas killed"
        for record, old, new in zip(records, before, after, strict=True)
    ]


def describe_complaints(system: System, earlier: set[str]) -> str:
    kinds = sorted(system.complaints(FAULTY) - earlier)
    return f"node named as `{'`, `'.join(kinds)}`" if kinds else "node not named"


def containerd_hangs(bed: Bed) -> list[str]:
    """containerd hangs while dockerd answers. Then a service gets three replicas."""
    bed.form()
    earlier = {system: system.complaints(FAULTY) for system in bed.systems}
    start = hang("/run/docker/containerd/containerd.pid")
    patience = 75

    def observe(system: System) -> str:
        system.create("web", SLEEP, "--replicas 3")
        node = system.node(FAULTY)["ID"]
        wait(
            f"a task of {system.prefix} on the faulty host",
            lambda: any(task.get("NodeID") == node for task in read(system.api, "/tasks")),
        )

        while len(system.containers("web", SOUND_HOSTS)) < 3:
            if time.monotonic() - start > patience:
                return f"Task stuck beyond {patience} s"
            time.sleep(0.5)
        return f"Elsewhere after {time.monotonic() - start:.0f} s"

    moves = bed.each(observe)
    time.sleep(max(0, start + patience - time.monotonic()))
    complaints = bed.each(lambda system: describe_complaints(system, earlier[system]))
    return [f"{move}; {complaint}" for move, complaint in zip(moves, complaints, strict=True)]


def cut_between_nodes(bed: Bed) -> list[str]:
    """Two followers cannot reach each other. A client on one asks a service with three replicas."""
    bed.form()
    bed.each(lambda system: system.create_on_each_host("api", SERVE))
    pages = bed.each(lambda system: system.page_by_name("api"))
    wait_for_pages(pages)
    bed.each(System.require_first_leader)

    with traffic.flowing(pages, per_second=10) as records:
        rig.run(rig.HOSTS, "cut", str(OBSERVER), str(FAULTY))
        start = time.monotonic()
        time.sleep(40)
    return [record.describe_failures(start + 20) for record in records]


def replica_fails(bed: Bed) -> list[str]:
    """One replica answers with status 500 at once, and the two others take 0.2 s."""
    bed.form()
    fronts = bed.each(lambda system: system.create_site("site", SERVE, "--replicas 3"))
    pages = [dataclasses.replace(page, path=f"{page.path}cgi-bin/work") for page in fronts]
    bed.each(lambda system: system.wait_for_replicas("site", 3))
    wait_for_pages(pages)
    replicas = bed.each(lambda system: system.wait_for_container("site", FAULTY))

    with traffic.flowing(pages, per_second=20) as records:
        for replica in replicas:
            rig.on(FAULTY, f"docker exec {replica} touch /broken")
        start = time.monotonic()
        time.sleep(30)
    return [record.describe_failures(start + 5) for record in records]


def packet_loss(bed: Bed) -> list[str]:
    """Every link between two hosts drops a fifth of its packets, each way, for a minute."""
    bed.form()
    bed.each(lambda system: system.create_on_each_host("web", SLEEP))
    before = bed.each(lambda system: system.term())

    for source, destination in itertools.permutations(HOSTS, 2):
        rig.run(rig.HOSTS, "loss", str(source), str(destination), "20")
    time.sleep(60)

    after = bed.each(lambda system: system.term())
    return [f"{new - old} elections" for old, new in zip(before, after, strict=True)]


def limit_faulty_host(spare_bytes: int, read_bytes_per_second: int) -> None:
    memory = rig.cgroup("memory") / f"h{FAULTY}"
    stat = dict(line.split() for line in (memory / "memory.stat").read_text().splitlines())
    used = int(stat["total_rss"]) + int((memory / "memory.kmem.usage_in_bytes").read_text())
    rig.run(rig.HOSTS, "mem", str(FAULTY), str(used + spare_bytes))

    disk = rig.directory().stat().st_dev
    throttle = rig.cgroup("blkio") / f"h{FAULTY}/blkio.throttle.read_bps_device"
    throttle.write_text(f"{os.major(disk)}:{os.minor(disk)} {read_bytes_per_second}")


def memory_leak(bed: Bed) -> list[str]:
    """A task of each system leaks, without a limit, on a host whose disk reads 20 MB/s."""
    bed.form()
    limit_faulty_host(spare_bytes=300 * MIB, read_bytes_per_second=20_000_000)
    time.sleep(5)
    if any(system.node(FAULTY)["Status"]["State"] != "ready" for system in bed.systems):
        raise RuntimeError("the host is down before the leak")

    def observe(system: System) -> str:
        node = system.node(FAULTY)["ID"]
        earlier = system.complaints(FAULTY)
        system.create("leak", LEAK, f"{only_on(FAULTY)} --restart-condition none")

        # The seconds in each state. While the cluster does not answer, the state is unknown.
        seconds: dict[str, float] = defaultdict(float)
        while sum(seconds.values()) < 100:
            began = time.monotonic()
            answer = call(system.api, f"/nodes/{node}")
            time.sleep(0.5)
            state = answer["Status"]["State"] if answer else "unanswered"
            seconds[state] += time.monotonic() - began

        faults = [f"{state} for {n:.0f} s" for state, n in seconds.items() if state != "ready"]
        status = read(system.api, "/tasks")[0]["Status"]
        error = status.get("Err") or status["State"]
        availability = ", ".join(faults) or "stays up"
        return f'Node {availability}; {describe_complaints(system, earlier)}; task: "{error}"'

    results = bed.each(observe)
    if int((rig.cgroup("memory") / f"h{FAULTY}/memory.failcnt").read_text()) == 0:
        raise RuntimeError("the host never reached its memory limit")
    return results


def measure_idle(system: System) -> str:
    """Returns the median host's processor time and new process IDs in a minute."""
    system.create_on_each_host("web", SERVE)
    wait_for_pages([system.create_site("site", SERVE)])
    time.sleep(10)
    accounts = rig.cgroup("cpuacct")

    def processor_seconds() -> list[float]:
        return [int((accounts / f"h{host}/cpuacct.usage").read_text()) / 1e9 for host in HOSTS]

    def next_pids() -> list[int]:
        return [int(rig.run(rig.HOSTS, "exec", str(h), "sh", "-c", "echo $$")) for h in HOSTS]

    def growth(before: Sequence[float], after: Sequence[float]) -> float:
        return statistics.median(new - old for old, new in zip(before, after, strict=True))

    first_pids = next_pids()
    first_seconds = processor_seconds()
    time.sleep(60)
    seconds = growth(first_seconds, processor_seconds())
    # One of the IDs is that of the shell that asks.
    started = growth(first_pids, next_pids()) - 1
    return f"{seconds:.2f} s; {started:.0f} processes and threads"


def idle(bed: Bed) -> list[str]:
    """The systems take turns, because each figure is that of a whole host, with its engine."""
    bed.swarm_mode.form()
    peers = measure_idle(bed.swarm_mode)
    for host in HOSTS:
        rig.on(host, "docker swarm leave --force")
    wait("the end of swarm mode's containers", lambda: not bed.swarm_mode.containers())

    bed.swarmd.form("--encrypt-traffic")
    bed.swarmd.command(f"ingress address add {rig.address(100)}")
    return [measure_idle(bed.swarmd), peers]
