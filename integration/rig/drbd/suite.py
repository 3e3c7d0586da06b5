#!/usr/bin/env python3
"""Checks what replicated volumes assume about DRBD, on two small emulated machines.

    suite.py [RUNS]

PostgreSQL runs on the volume under pgbench, while a second client notes each commit that is
acknowledged. After every case, no noted commit may be missing, and both copies must be equal.
The suite needs what machines.sh needs, psql and pgbench.
"""

import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import IO

HERE = Path(__file__).resolve().parent
DEFAULTS = {
    "MACHINES_DIR": "/var/tmp/swarmd-small-machines",
    "MACHINES_NETNS": "swarmd-small-machines",
    "MACHINES_MEMORY": "512",
}
ENV = DEFAULTS | dict(os.environ) | {"MACHINES_KIND": "small", "PGUSER": "postgres"}
OUTSIDE = ["ip", "netns", "exec", ENV["MACHINES_NETNS"]]
# Emulation on a busy machine is slow, and nothing here measures speed.
LIMIT_SECONDS = 600
# How long a frozen volume must stay silent. A working one commits many times meanwhile.
SILENCE_SECONDS = 5


class Failure(Exception):
    """An assumption does not hold, or the test bed does not work."""


def require(holds: bool, what: str) -> None:
    if not holds:
        raise Failure(what)


def run(*words: str, limit: int = LIMIT_SECONDS) -> str:
    done = subprocess.run(
        words, env=ENV, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=limit, check=False
    )
    require(done.returncode == 0, f"{' '.join(words)}: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def machines(*words: str, limit: int = LIMIT_SECONDS) -> str:
    return run(str(HERE.parent / "machines.sh"), *words, limit=limit)


def wait(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + LIMIT_SECONDS
    while not holds():
        require(time.monotonic() < deadline, f"timed out waiting for {what}")
        time.sleep(1)


class Machine:
    def __init__(self, number: int) -> None:
        self.number = str(number)
        self.address = f"198.18.31.{number}"

    def sh(self, script: str) -> str:
        return machines("ssh", self.number, script)

    def succeeds(self, script: str) -> bool:
        return self.sh(f"if {script} >/dev/null 2>&1; then echo yes; fi") == "yes"

    def step(self, *names: str) -> str:
        return self.sh(" && ".join(f"/root/volume.sh {name}" for name in names))

    def state(self, key: str) -> str:
        found = re.search(rf"\b{key}:(\S+)", self.step("state"))
        return found[1] if found else ""

    def await_state(self, key: str, value: str) -> None:
        wait(f"{key}:{value} on m{self.number}", lambda: self.state(key).startswith(value))

    def cut_power(self) -> None:
        machines("kill", self.number)

    def boot(self) -> None:
        began = time.monotonic()
        machines("boot", self.number)
        print(f"    m{self.number} booted in {time.monotonic() - began:.0f} s", flush=True)
        self.step("boot")

    def sql(self, statement: str) -> str:
        return run(*OUTSIDE, "psql", "-XAtq", "-h", self.address, "-c", statement)

    def isolate(self, setting: str) -> None:
        """Isolated ports of a bridge reach the client, but not each other."""
        run(*OUTSIDE, "bridge", "link", "set", "dev", f"m{self.number}-0", "isolated", setting)


class Load:
    """pgbench, and a client whose rows are noted once their commit is acknowledged."""

    def __init__(self, server: Machine) -> None:
        self.acknowledged: list[int] = []
        bench = ["pgbench", "-n", "-c2", "-R10", "-T3600", "-h", server.address]
        self.bench = subprocess.Popen([*OUTSIDE, *bench], env=ENV, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.client = subprocess.Popen(
            [*OUTSIDE, "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-h", server.address],
            env=ENV, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0,
        )
        self.writer = threading.Thread(target=self.write, args=(self.client.stdin, self.client.stdout), daemon=True)
        self.writer.start()

    def write(self, statements: IO[bytes], replies: IO[bytes]) -> None:
        while True:
            # A sequence could repeat a number after a lost commit, and so hide the loss.
            row = time.time_ns()
            try:
                statements.write(f"INSERT INTO ledger VALUES ({row}) RETURNING id;\n".encode())
            except BrokenPipeError:
                return
            if replies.readline().strip() != str(row).encode():
                return
            self.acknowledged.append(row)
            time.sleep(0.05)

    def await_commits(self) -> None:
        enough = len(self.acknowledged) + 30
        wait("commits", lambda: len(self.acknowledged) >= enough or not self.writer.is_alive())
        require(self.writer.is_alive() and self.bench.poll() is None, "a client got an error")

    def require_silence(self) -> None:
        count = len(self.acknowledged)
        time.sleep(SILENCE_SECONDS)
        require(len(self.acknowledged) == count, "a frozen volume acknowledged a commit")

    def stop(self) -> list[int]:
        for process in (self.bench, self.client):
            process.kill()
            process.wait()
        self.writer.join()
        return self.acknowledged


class Pair:
    def __init__(self) -> None:
        self.primary, self.standby = Machine(1), Machine(2)
        self.acknowledged: set[int] = set()

    def create(self) -> None:
        for machine in (self.primary, self.standby):
            machines("copy", machine.number, str(HERE / "volume.sh"))
            machine.step("create")
        self.primary.await_state("cs", "Connected")
        self.primary.step("format", "serve")
        run(*OUTSIDE, "pgbench", "-iq", "-I", "dtGp", "-h", self.primary.address)
        self.primary.sql("CREATE TABLE ledger (id bigint PRIMARY KEY)")

    def partition(self, setting: str) -> None:
        self.primary.isolate(setting)
        self.standby.isolate(setting)

    def await_freeze(self, load: Load) -> None:
        wait("the handler", lambda: self.primary.succeeds("test -e /run/fenced"))
        load.require_silence()

    def promote(self, expected: str) -> None:
        self.primary, self.standby = self.standby, self.primary
        self.primary.sh("drbdadm disconnect --force v")
        disk = self.primary.state("ds").split("/")[0]
        require(disk == expected, f"the standby's disk is {disk}, not {expected}")
        self.primary.sh("touch /run/permit && drbdadm primary v")
        self.primary.step("serve")

    def rejoin(self) -> None:
        self.standby.step("rejoin")

        def is_paired() -> bool:
            # The primary gives up its connection if it meets the peer before that has yielded.
            if self.primary.state("cs") == "StandAlone":
                self.primary.sh("drbdadm connect v")
            return self.primary.state("ds") == "UpToDate/UpToDate"

        wait("the rebuild", is_paired)
        self.primary.sh("rm -f /run/permit /run/fenced")

    def missing(self, rows: set[int]) -> set[int]:
        return rows - {int(row) for row in self.primary.sql("SELECT id FROM ledger").split()}

    def check(self) -> None:
        lost = self.missing(self.acknowledged)
        require(not lost, f"{len(lost)} acknowledged commits are lost")
        sums = self.primary.sql(
            "SELECT (SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(bbalance) FROM pgbench_branches),"
            " (SELECT coalesce(sum(delta), 0) FROM pgbench_history)"
        )
        require(len(set(sums.split("|"))) == 1, f"the balances differ: {sums}")
        self.primary.await_state("cs", "Connected")
        self.primary.sh("drbdadm verify v")
        self.primary.await_state("cs", "Connected")
        require(self.primary.state("oos") == "0", "the copies differ")


def primary_loses_power(pair: Pair, _: Load) -> None:
    pair.primary.cut_power()
    pair.promote("UpToDate")
    pair.standby.boot()


def both_lose_power(pair: Pair, _: Load) -> None:
    pair.standby.cut_power()
    pair.primary.cut_power()
    pair.standby.boot()
    pair.promote("Consistent")
    pair.standby.boot()


def partition(pair: Pair, load: Load) -> None:
    pair.partition("on")
    pair.await_freeze(load)
    pair.promote("UpToDate")
    pair.standby.step("kill_task", "resume", "demote")
    pair.partition("off")


def standby_loses_power(pair: Pair, load: Load) -> None:
    pair.standby.cut_power()
    pair.await_freeze(load)
    pair.primary.sh("touch /run/permit")
    load.await_commits()
    pair.standby.boot()


def trap_plain_disconnect(pair: Pair, load: Load) -> None:
    pair.standby.sh("drbdadm disconnect v")
    load.await_commits()
    require(not pair.primary.succeeds("test -e /run/fenced"), "the primary called the handler")
    require(pair.standby.state("ds").startswith("Outdated"), "the standby is not outdated")
    pair.standby.sh("touch /run/permit")
    require(not pair.standby.succeeds("drbdadm primary v"), "an outdated standby was promoted")


def trap_detached_disk(pair: Pair, load: Load) -> None:
    pair.standby.sh("drbdadm detach --force v")
    load.await_commits()
    require(not pair.primary.succeeds("test -e /run/fenced"), "the primary called the handler")
    pair.primary.sh("touch /run/permit")
    pair.standby.sh("drbdadm disconnect --force v && drbdadm attach v")
    disk = pair.standby.state("ds").split("/")[0]
    require(disk != "UpToDate", "a stale copy calls itself up to date")
    print(f"    the stale copy is {disk}", flush=True)


def trap_resume_before_kill(pair: Pair, load: Load) -> None:
    pair.partition("on")
    pair.await_freeze(load)
    safe = len(load.acknowledged)
    pair.promote("UpToDate")
    pair.standby.step("resume")
    wait("a commit of the deposed primary", lambda: len(load.acknowledged) > safe + 1)
    pair.standby.step("kill_task", "demote")
    # This loss is the trap. It also shows that the suite notices a lost commit.
    require(bool(pair.missing(set(load.stop()[safe:]))), "the wrong order lost no commit")
    del load.acknowledged[safe:]
    pair.partition("off")


CASES = [
    primary_loses_power, both_lose_power, partition, standby_loses_power,
    trap_plain_disconnect, trap_detached_disk, trap_resume_before_kill,
]


def play(pair: Pair, case: Callable[[Pair, Load], None]) -> None:
    load = Load(pair.primary)
    try:
        load.await_commits()
        case(pair, load)
        pair.rejoin()
    finally:
        pair.acknowledged.update(load.stop())
    pair.check()


def main() -> None:
    runs = int(sys.argv[1]) if len(sys.argv) > 1 else 1
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    machines("down")
    if not Path(ENV["MACHINES_DIR"], "base.raw").exists():
        print(machines("image", "bookworm", limit=3600), flush=True)
    try:
        print(machines("up", "2"), flush=True)
        pair = Pair()
        pair.create()
        for number in range(1, runs + 1):
            for case in CASES:
                began = time.monotonic()
                play(pair, case)
                seconds, commits = time.monotonic() - began, len(pair.acknowledged)
                print(f"run {number}: {case.__name__} passed in {seconds:.0f} s; {commits} commits", flush=True)
    finally:
        machines("down")


if __name__ == "__main__":
    main()
