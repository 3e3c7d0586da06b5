#!/usr/bin/env python3
"""Measures each step from the power cut of a machine until the whole application works again.

    integration/bench/replicated_failover.py DIRECTORY_OF_PROGRAMS ROUNDS      # as root; prints JSON

Three managers run the project of `tests/rig/replication/shop.yaml` behind a floating address. Each
order queues a job for `queue_worker.py`, which runs on another machine than the database, and keeps
a row locked. The hosts have the fake DRBD, with the timeouts that swarmd gives DRBD.

Each round cuts the database's machine and the worker's, each once while it follows and once while
it leads. A failover ends when a job that was queued after the cut is done, and the locked row is
written. The benchmark fails if an acknowledged order is lost, or if a failover misses the target.
"""

import contextlib
import itertools
import json
import os
import re
import statistics
import subprocess
import sys
import sysconfig
import time
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import rig
from polling import wait

TESTS = Path(__file__).resolve().parent.parent / "tests/rig"
HOSTS = (1, 2, 3)
ROLES = ("follower", "leader")
VOLUME = "shop_data"

# Each order starts several processes. More of them can keep a busy machine from ever catching up.
ORDER_PERIOD_SECS = 0.5

TARGET_SECS = 15

# The database records the times, so it need not be asked often.
QUERY_PERIOD_SECS = 1

PYTHON = Path(sys.executable).resolve()
WORKER = Path(__file__).resolve().with_name("queue_worker.py")
WORKER_SERVICE = {
    "image": "worker:test",
    "pull_policy": "never",
    "command": [str(PYTHON), str(WORKER)],
    "stop_signal": "SIGKILL",
    "depends_on": {"db": {"condition": "service_healthy"}},
}

SCHEMA = """
create table account as select now() as written_at;
create table jobs (queued_at timestamptz default clock_timestamp(), done_at timestamptz);
create function queue_job() returns trigger language plpgsql as
    'begin insert into jobs default values; notify jobs; return null; end';
create trigger queue_job after insert on orders execute function queue_job();
"""

# The seconds from a power cut until the end of each step.
Steps = dict[str, float]

# What the standby logs at the end of each step.
LOGGED_STEPS = {
    "The leader starts the failover": 'phase="fencing"',
    "The standby is primary": "step=Promote",
    "The volume is mounted": f'step=Work(Bind("{VOLUME}"',
}


@dataclass
class Order:
    number: int
    sent_at: float
    answered_at: float


@dataclass
class PowerCut:
    began_at: float
    # From then on, the machine certainly sends nothing.
    silent_at: float

    def time_until(self, ends: dict[str, float]) -> Steps:
        return {step: end - self.began_at for step, end in ends.items()}


def seconds(timestamp: str) -> float:
    """Reads a time in RFC 3339, of which Python takes only microseconds."""
    return datetime.fromisoformat(re.sub(r"(\.\d{6})\d*", r"\1", timestamp)).timestamp()


def write_worker_image(file: str) -> None:
    """Writes a root file system with this machine's Python and the worker, as a tar file."""
    libraries = re.findall(r"(/\S+) \(", rig.run("ldd", str(PYTHON)))
    contents = [str(PYTHON), sysconfig.get_path("stdlib"), *libraries, str(WORKER)]
    unused = [f"--exclude={name}" for name in ("site-packages", "test", "config-*", "__pycache__")]
    rig.run("tar", "--create", "--dereference", "--hard-dereference", f"--file={file}", *unused, *contents)


class Site:
    def __init__(self, programs: str) -> None:
        self.programs = programs
        self.directory = rig.directory()
        self.via = 1

    def log(self, host: int) -> Path:
        return self.directory / f"n{host}.log"

    def control_socket(self, host: int) -> Path:
        return self.directory / f"n{host}.sock"

    def start(self, host: int, verb: str) -> None:
        line = (
            f"{self.programs}/swarmd {verb} --state-dir {rig.STATE_DIR} --executor docker --hostname n{host} "
            f"--control-socket {self.control_socket(host)} --advertise-addr {rig.address(host)}"
        )
        output = self.directory / f"n{host}.out"
        with output.open("w") as printed, self.log(host).open("a") as log:
            subprocess.Popen([rig.HOSTS, "exec", str(host), *line.split()], stdout=printed, stderr=log)
        wait(f"n{host} is ready", lambda: "node ready" in output.read_text())

    def ctl(self, line: str, *words: str) -> str:
        socket = str(self.control_socket(self.via))
        return rig.run(f"{self.programs}/swarmctl", "--socket", socket, *line.split(), *words)

    def query(self, statements: str) -> str:
        return self.ctl("exec shop_db psql -Atc", statements)

    def await_value(self, what: str, statement: str) -> str:
        """Repeats a query until it returns something."""
        value = ""

        def has_value() -> bool:
            nonlocal value
            time.sleep(QUERY_PERIOD_SECS)
            # The command fails while the managers have no leader.
            with contextlib.suppress(RuntimeError):
                value = self.query(statement)
            return bool(value)

        wait(what, has_value)
        return value

    def deploy(self) -> None:
        rig.run(str(TESTS / "postgres-image.sh"), f"{self.directory}/postgres.tar")
        write_worker_image(f"{self.directory}/worker.tar")
        for host in HOSTS:
            for image in ("postgres", "worker"):
                rig.on(host, f"docker import {self.directory}/{image}.tar {image}:test")
            rig.on(host, "sync -f /var/lib/docker")

        self.start(1, "init --encrypt-traffic=false")
        token = self.ctl("join-token manager -q")
        for host in HOSTS[1:]:
            self.start(host, f"join --token {token} {rig.address(1)}:2377")

        project = self.directory / "shop"
        (project / "uploads").mkdir(parents=True)
        text = (TESTS / "replication/shop.yaml").read_text()
        (project / "compose.yaml").write_text(f"x-replicated: true\n{text}")
        (project / "worker.yaml").write_text(json.dumps({"services": {"worker": WORKER_SERVICE}}))
        self.ctl("ingress enable")
        self.ctl(f"compose -f {project}/compose.yaml -f {project}/worker.yaml up -d")
        self.query(SCHEMA)
        self.ctl(f"ingress address add {rig.address(100)}")

    def start_customer(self) -> None:
        customer = [str(TESTS / "replication/customer.py"), str(ORDER_PERIOD_SECS), rig.address(100)]
        with (self.directory / "orders").open("w") as orders:
            subprocess.Popen([rig.HOSTS, "client", *customer], stdout=orders)

    def orders_since(self, moment: float) -> list[Order]:
        lines = (line.split() for line in (self.directory / "orders").read_text().splitlines())
        orders = (Order(int(number), float(sent), float(answered)) for number, sent, answered in lines)
        return [order for order in orders if order.sent_at > moment]

    def await_steady_state(self) -> None:
        def has_two_copies() -> bool:
            return set(self.ctl("volume replication ls --format {{.Status}}").split()) == {"replicated"}

        wait("all volumes have two copies", has_two_copies)
        began = time.time()
        wait("the site takes orders", lambda: len(self.orders_since(began)) >= 10)

        # The worker has then used every connection of its pool.
        recent_jobs = f"from jobs where queued_at > to_timestamp({began})"
        self.await_value("the worker does jobs", f"select 1 {recent_jobs} having count(distinct done_at) >= 8")
        self.await_value("the row is locked", "select 1 from pg_stat_activity where state = 'idle in transaction'")

    def host_in(self, listing: str, key: str) -> int:
        return int(re.findall(rf"^{key} n(\d)", listing, re.MULTILINE)[0])

    def leader(self) -> int:
        return self.host_in(self.ctl("node ls --format", "{{.ManagerStatus}} {{.Hostname}}"), "Leader")

    def holder(self, role: str) -> int:
        return self.host_in(self.ctl("volume replication ls --format", f"{{{{.Name}}}} {{{{.{role}}}}}"), VOLUME)

    def place_primaries(self, is_on_leader: bool) -> None:
        """Puts the database and the uploads on one machine, whose loss is then the worst."""
        leader, chosen = self.leader(), self.holder("Primary")
        if (chosen == leader) != is_on_leader:
            chosen = leader if is_on_leader else self.holder("Standby")

        for row in self.ctl("volume replication ls --format", "{{.Name}} {{.PrimaryNode}}").splitlines():
            volume, primary = row.split()
            if primary != f"n{chosen}":
                self.ctl(f"volume promote {volume} n{chosen}")

    def containers(self, service: str, host: int) -> str:
        return rig.on(host, f"docker ps -q --filter label=com.docker.swarm.service.name={service}")

    def worker_host(self) -> int:
        return next(host for host in HOSTS if self.containers("shop_worker", host))

    def place_worker(self, is_on_leader: bool) -> None:
        """Puts the worker on another machine than the database, so that one outlives the other."""
        leader, primary = self.leader(), self.holder("Primary")
        chosen = leader if is_on_leader else next(host for host in HOSTS if host not in (leader, primary))
        if chosen == self.worker_host():
            return

        others = [host for host in HOSTS if host != chosen]
        for host in others:
            self.ctl(f"node update --availability pause n{host}")
        self.ctl("service update --force shop_worker")
        for host in others:
            self.ctl(f"node update --availability active n{host}")

    def logged_at(self, host: int, text: str, after: float) -> float:
        lines = (line for line in self.log(host).read_text().splitlines() if text in line)
        return next(moment for line in lines if (moment := seconds(line.split()[0])) > after)

    def link_lost_at(self, host: int, after: float) -> float:
        log = self.directory / f"drbd/{os.environ['RIG']}-h{host}.log"
        lines = (line for line in log.read_text().splitlines() if "cs:WFConnection" in line or "cs:StandAlone" in line)
        return next(moment for line in lines if (moment := float(line.split()[0])) > after)

    def container_times(self, service: str, title: str, hosts: list[int]) -> dict[str, float]:
        """Waits for a health check, which a client within the project does not."""
        host = next(host for host in hosts if self.containers(service, host))
        container = self.containers(service, host)

        def state() -> Any:
            return json.loads(rig.on(host, f"docker inspect {container}"))[0]["State"]

        wait(f"{service} is healthy", lambda: state()["Health"]["Status"] == "healthy")
        healthy = state()
        passed = next(check for check in healthy["Health"]["Log"] if check["ExitCode"] == 0)
        return {f"{title} has started": seconds(healthy["StartedAt"]), f"{title} is healthy": seconds(passed["End"])}

    def check_orders(self) -> None:
        acknowledged = {str(order.number) for order in self.orders_since(0)}
        rows = self.query("select id from orders").split()
        files = self.ctl("exec shop_web busybox grep -rh", "", "/uploads").split()
        if lost := acknowledged - (set(rows) & set(files)):
            sys.exit(f"acknowledged orders are lost: {sorted(lost)}")

    def cut_power(self, host: int) -> PowerCut:
        # The link falls silent first, as in any power cut. The rest of the script takes a while.
        began_at = time.time()
        rig.run(rig.HOSTS, "isolate", str(host))
        silent_at = time.time()
        rig.run(rig.HOSTS, "kill", str(host))
        return PowerCut(began_at, silent_at)

    def power_on(self, host: int) -> None:
        rig.run(rig.HOSTS, "boot", str(host))
        self.start(host, "run")

    def await_application(self, cut: PowerCut) -> dict[str, float]:
        """Returns the times at which the site, the worker and the lock have recovered."""
        wait("an order after the power cut", lambda: bool(self.orders_since(cut.silent_at)))

        since_cut = f"> to_timestamp({cut.silent_at})"
        first_job = f"select extract(epoch from min(done_at)) from jobs where queued_at {since_cut}"
        done_at = self.await_value("a job is done", first_job)
        new_write = f"select extract(epoch from written_at) from account where written_at {since_cut}"
        written_at = self.await_value("the locked row is written", new_write)
        self.check_orders()

        return {
            "The site has acknowledged an order": min(order.answered_at for order in self.orders_since(cut.silent_at)),
            "A job that was queued after the cut is done": float(done_at),
            "The locked row is written": float(written_at),
        }

    def lose_database(self, is_on_leader: bool) -> Steps:
        """Cuts the primary. The worker survives, and must notice that its connections are dead."""
        self.place_primaries(is_on_leader)
        self.place_worker(is_on_leader=False)
        self.await_steady_state()
        primary, standby = self.holder("Primary"), self.holder("Standby")
        worker_host = self.worker_host()
        worker = self.containers("shop_worker", worker_host)
        self.via = standby

        cut = self.cut_power(primary)
        recovered = self.await_application(cut)
        if self.containers("shop_worker", worker_host) != worker:
            sys.exit("the worker was replaced, although its machine kept running")

        ends = {"DRBD has lost its peer": self.link_lost_at(standby, cut.began_at)}
        ends |= {step: self.logged_at(standby, text, cut.began_at) for step, text in LOGGED_STEPS.items()}
        others = [host for host in HOSTS if host != primary]
        ends |= self.container_times("shop_db", "The database", others)
        ends |= self.container_times("shop_web", "The web server", others)

        self.power_on(primary)
        return cut.time_until(ends | recovered)

    def lose_worker(self, is_on_leader: bool) -> Steps:
        """Cuts the worker's machine. The database survives, and must end the open transaction."""
        self.place_primaries(is_on_leader=False)
        self.place_worker(is_on_leader)
        self.await_steady_state()
        worker_host = self.worker_host()
        self.via = self.holder("Primary")

        cut = self.cut_power(worker_host)
        recovered = self.await_application(cut)

        self.power_on(worker_host)
        return cut.time_until(recovered)


def median_rows(results: dict[str, list[Steps]]) -> list[dict[str, object]]:
    """Returns a row for each step, with a column for each role."""
    return [
        {"step": step} | {f"{role}_secs": statistics.median(run[step] for run in runs) for role, runs in results.items()}
        for step in results["follower"][0]
    ]


def main() -> None:
    programs, rounds = str(Path(sys.argv[1]).resolve()), int(sys.argv[2])
    os.environ |= {"RIG_DRBD": "1", "RIG_DISKS": "1", "RIG_DISK_SIZE": "40G", "SWARMD_SIMULATED_ROOT": "/nonexistent"}

    losses = {"database": Site.lose_database, "worker": Site.lose_worker}
    results: dict[str, dict[str, list[Steps]]] = {lost: {role: [] for role in ROLES} for lost in losses}
    missed_targets = []
    with rig.hosts(len(HOSTS)):
        site = Site(programs)
        site.deploy()
        site.start_customer()
        for _, lost, role in itertools.product(range(rounds), losses, ROLES):
            site.await_steady_state()
            steps = losses[lost](site, role == "leader")
            results[lost][role].append(steps)

            total_secs = max(steps.values())
            outcome = f"{total_secs:.1f} s after the loss of the {lost}'s machine, which was a {role}"
            print(outcome, {step: round(secs, 2) for step, secs in steps.items()}, file=sys.stderr)
            if total_secs > TARGET_SECS:
                missed_targets.append(outcome)

    tables = {lost: median_rows(runs) for lost, runs in results.items()}
    print(json.dumps({**tables, "missed_targets": missed_targets}, indent=2))
    sys.exit(1 if missed_targets else 0)


if __name__ == "__main__":
    main()
