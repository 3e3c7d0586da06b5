#!/usr/bin/env python3
"""Measures each step from the power cut of a database's machine to the first order through its site.

    integration/bench/replicated_failover.py DIRECTORY_OF_PROGRAMS ROUNDS      # as root; prints JSON

Three managers run the project of `tests/rig/replication/shop.yaml` behind a floating address. Their
hosts have the fake DRBD, with the timeouts that swarmd gives DRBD. Each round cuts the primary
twice: once while it follows, and once while it leads. It fails if an acknowledged order is lost.
"""

import json
import os
import re
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import rig
from polling import wait

TESTS = Path(__file__).resolve().parent.parent / "tests/rig"
HOSTS = (1, 2, 3)
VOLUME = "shop_data"
ORDER_PERIOD_SECS = 0.1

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


def seconds(timestamp: str) -> float:
    """Reads a time in RFC 3339, of which Python takes only microseconds."""
    return datetime.fromisoformat(re.sub(r"(\.\d{6})\d*", r"\1", timestamp)).timestamp()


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

    def deploy(self) -> None:
        image = str(self.directory / "postgres.tar")
        rig.run(str(TESTS / "postgres-image.sh"), image)
        for host in HOSTS:
            rig.on(host, f"docker import {image} postgres:test")
            rig.on(host, "sync -f /var/lib/docker")

        self.start(1, "init --encrypt-traffic=false")
        token = self.ctl("join-token manager -q")
        for host in HOSTS[1:]:
            self.start(host, f"join --token {token} {rig.address(1)}:2377")

        project = self.directory / "shop"
        (project / "uploads").mkdir(parents=True)
        text = (TESTS / "replication/shop.yaml").read_text()
        (project / "compose.yaml").write_text(f"x-replicated: true\n{text}")
        self.ctl("ingress enable")
        self.ctl(f"compose -f {project}/compose.yaml up -d")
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
        wait("the site takes orders", lambda: len(self.orders_since(began)) >= 20)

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

    def logged_at(self, host: int, text: str, after: float) -> float:
        lines = (line for line in self.log(host).read_text().splitlines() if text in line)
        return next(moment for line in lines if (moment := seconds(line.split()[0])) > after)

    def link_lost_at(self, host: int, after: float) -> float:
        log = self.directory / f"drbd/{os.environ['RIG']}-h{host}.log"
        lines = (line for line in log.read_text().splitlines() if "cs:WFConnection" in line or "cs:StandAlone" in line)
        return next(moment for line in lines if (moment := float(line.split()[0])) > after)

    def container_times(self, service: str, title: str, hosts: list[int]) -> dict[str, float]:
        """Waits for a health check, which a client within the project does not."""
        label = f"label=com.docker.swarm.service.name={service}"
        host = next(host for host in hosts if rig.on(host, f"docker ps -q --filter {label}"))
        container = rig.on(host, f"docker ps -q --filter {label}")

        def state() -> Any:
            return json.loads(rig.on(host, f"docker inspect {container}"))[0]["State"]

        wait(f"{service} is healthy", lambda: state()["Health"]["Status"] == "healthy")
        healthy = state()
        passed = next(check for check in healthy["Health"]["Log"] if check["ExitCode"] == 0)
        return {f"{title} has started": seconds(healthy["StartedAt"]), f"{title} is healthy": seconds(passed["End"])}

    def check_orders(self) -> None:
        acknowledged = {str(order.number) for order in self.orders_since(0)}
        rows = self.ctl("exec shop_db psql -Atc", "select id from orders").split()
        files = self.ctl("exec shop_web busybox grep -rh", "", "/uploads").split()
        if lost := acknowledged - (set(rows) & set(files)):
            sys.exit(f"acknowledged orders are lost: {sorted(lost)}")

    def fail_over(self) -> dict[str, float]:
        """Cuts the primary, and returns the seconds until the end of each step."""
        primary, standby = self.holder("Primary"), self.holder("Standby")
        self.via = standby

        # The link falls silent first, as in any power cut. The rest of the script takes a while.
        cut_at = time.time()
        rig.run(rig.HOSTS, "isolate", str(primary))
        silent_at = time.time()
        rig.run(rig.HOSTS, "kill", str(primary))
        wait("an order after the power cut", lambda: bool(self.orders_since(silent_at)))

        ends = {"DRBD has lost its peer": self.link_lost_at(standby, cut_at)}
        ends |= {step: self.logged_at(standby, text, cut_at) for step, text in LOGGED_STEPS.items()}
        others = [host for host in HOSTS if host != primary]
        ends |= self.container_times("shop_db", "The database", others)
        ends |= self.container_times("shop_web", "The web server", others)
        ends["The site has acknowledged an order"] = min(order.answered_at for order in self.orders_since(silent_at))
        self.check_orders()

        rig.run(rig.HOSTS, "boot", str(primary))
        self.start(primary, "run")
        return {step: end - cut_at for step, end in ends.items()}


def main() -> None:
    programs, rounds = str(Path(sys.argv[1]).resolve()), int(sys.argv[2])
    os.environ |= {"RIG_DRBD": "1", "RIG_DISKS": "1", "RIG_DISK_SIZE": "40G", "SWARMD_SIMULATED_ROOT": "/nonexistent"}

    cases = {"follower_secs": False, "leader_secs": True}
    results: dict[str, list[dict[str, float]]] = {case: [] for case in cases}
    with rig.hosts(len(HOSTS)):
        site = Site(programs)
        site.deploy()
        site.start_customer()
        for _ in range(rounds):
            for case, is_on_leader in cases.items():
                site.await_steady_state()
                site.place_primaries(is_on_leader)
                site.await_steady_state()
                results[case].append(site.fail_over())

    rows = [
        {"step": step} | {case: statistics.median(run[step] for run in runs) for case, runs in results.items()}
        for step in results["follower_secs"][0]
    ]
    print(json.dumps({"rows": rows}, indent=2))


if __name__ == "__main__":
    main()
