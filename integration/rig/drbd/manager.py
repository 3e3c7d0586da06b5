"""A manager that runs natively, in a network namespace on the bridge of the emulated machines."""

import os
import signal
import subprocess
from pathlib import Path
from subprocess import DEVNULL

from bed import DIRECTORY, ENV, OUTSIDE, attempt, run, wait

STATE = DIRECTORY / "cluster"


class Manager:
    def __init__(self, number: int, programs: Path) -> None:
        self.name = f"g{number}"
        self.address = f"198.18.31.{100 + number}"
        self.programs = programs
        self.namespace = f"{ENV['MACHINES_NETNS']}-{self.name}"
        self.socket = STATE / f"{self.name}.sock"
        self.pid_file = STATE / f"{self.name}.pid"

    def pid(self) -> int | None:
        """The command line is compared, because the ID may be another program's by now."""
        try:
            pid = int(self.pid_file.read_text())
            return pid if str(self.socket) in Path(f"/proc/{pid}/cmdline").read_text() else None
        except OSError:
            return None

    def is_on(self) -> bool:
        return self.pid() is not None

    def plug_in(self) -> None:
        if Path("/run/netns", self.namespace).exists():
            return
        port, inside = f"{self.name}-0", ["ip", "-n", self.namespace]
        run("ip", "netns", "add", self.namespace)
        run(*OUTSIDE, "ip", "link", "add", port, "up", "master", "link0", "type", "veth",
            "peer", "eth0", "netns", self.namespace)
        run(*inside, "address", "add", f"{self.address}/24", "dev", "eth0")
        for link in ("lo", "eth0"):
            run(*inside, "link", "set", link, "up")

    def start(self, *command: str) -> None:
        self.plug_in()
        words = [
            "ip", "netns", "exec", self.namespace, str(self.programs / "swarmd"), *command,
            "--state-dir", str(STATE / self.name), "--control-socket", str(self.socket),
            "--advertise-addr", self.address, "--hostname", self.name,
            "--executor", "process", "--availability", "drain", "--api", "none",
        ]
        with open(STATE / f"{self.name}.log", "ab") as log:
            daemon = subprocess.Popen(words, env=ENV, stdin=DEVNULL, stdout=log, stderr=log)
        self.pid_file.write_text(str(daemon.pid))

        # During an exec, the command line is empty, and `is_on` would take the manager for off.
        line, program = Path(f"/proc/{daemon.pid}/cmdline"), str(self.programs / "swarmd")
        wait(f"the start of {self.name}",
             lambda: daemon.poll() is not None or line.read_text().startswith(program), 0.05)

    def boot(self) -> None:
        if not self.is_on():
            self.start("run")

    def cut_power(self) -> None:
        if pid := self.pid():
            os.kill(pid, signal.SIGKILL)
            wait(f"the end of {self.name}", lambda: not self.is_on(), 0.1)

    def remove(self) -> None:
        self.cut_power()
        attempt("ip", "netns", "delete", self.namespace)

    def swarmctl(self, *words: str, limit: int) -> subprocess.CompletedProcess[str]:
        return attempt(*OUTSIDE, str(self.programs / "swarmctl"), "-s", str(self.socket), *words,
                       limit=limit)
