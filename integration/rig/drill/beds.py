"""The two kinds of machines that the drill runs on."""

import os
import shutil
from abc import ABC, abstractmethod
from pathlib import Path

from bed import HERE, run

RIG = HERE.parent
SSHD = str(RIG / "sshd.sh")
NAMES = ("m1", "m2", "m3")


class Bed(ABC):
    """Three machines with Docker and SSH, and a network namespace for the user's computer."""

    network: str
    namespace: str
    directory: Path
    replicates: bool
    # How many seconds pass on the machines in one real second.
    pace: float = 1
    s3_script = "weed.sh"

    def __init__(self, programs: Path) -> None:
        self.programs = programs
        self.outside = ["ip", "netns", "exec", self.namespace]

    def address(self, name: str) -> str:
        return f"{self.network}.{name.removeprefix('m')}"

    def create(self) -> None:
        self.remove()
        self.directory.mkdir(parents=True)
        run(SSHD, "keys", str(self.directory))
        self.start()
        with open(self.directory / "config", "a", encoding="utf-8") as config:
            config.writelines(f"Host {name}\nHostName {self.address(name)}\n" for name in NAMES)

    def remove(self) -> None:
        self.script("down")
        shutil.rmtree(self.directory, ignore_errors=True)

    def on_their_clock(self) -> list[str]:
        """The words that run a command with the machines' time of day."""
        return []

    def cut_power(self, name: str) -> None:
        self.script("kill", name.removeprefix("m"))

    @abstractmethod
    def script(self, *words: str) -> str:
        """Runs the script that controls the machines."""

    @abstractmethod
    def start(self) -> None:
        """Boots fresh machines."""

    @abstractmethod
    def boot(self, name: str) -> None:
        """Switches a node on again."""


class Hosts(Bed):
    """The hosts of hosts.sh. They share this kernel, so they may lack DRBD."""

    network = "198.18.0"
    namespace = "drill-sw"
    directory = Path("/var/tmp/swarmd-drill")
    replicates = False

    def script(self, *words: str) -> str:
        return run("env", "RIG=drill", "RIG_IMAGES=", str(RIG / "hosts.sh"), *words)

    def on(self, name: str, script: str) -> None:
        self.script("exec", name.removeprefix("m"), "sh", "-ec", script)

    def start(self) -> None:
        self.script("up", str(len(NAMES)))
        for name in NAMES:
            self.set_up(name)

    def set_up(self, name: str) -> None:
        """What is installed on a host is kept in memory, so its state is given a place on disk."""
        state = self.directory / name
        self.on(name, f"{SSHD} serve {self.directory}; hostname {name};"
                      f" mkdir -p {state} /var/lib/swarmd; mount --bind {state} /var/lib/swarmd")

    def boot(self, name: str) -> None:
        self.script("boot", name.removeprefix("m"))
        self.set_up(name)
        # The host has no systemd.
        self.on(name, f"install {self.directory}/programs/* /usr/local/bin;"
                      " swarmd run --detach </dev/null >/run/log 2>&1")


class Machines(Bed):
    """The emulated Debian machines of machines.sh, with systemd and DRBD."""

    network = "198.18.31"
    namespace = "swarmd-full-machines"
    disks = Path("/var/tmp/swarmd-full-machines")
    directory = disks / "drill"
    replicates = True
    # At full speed, the periodic work of three idle machines takes most of two slow cores.
    pace = float(os.environ.get("MACHINES_PACE", "0.5"))
    s3_script = "s3-any-clock.sh"

    def script(self, *words: str) -> str:
        return run("env", "MACHINES_KIND=full", f"MACHINES_DIR={self.disks}",
                   f"MACHINES_NETNS={self.namespace}", "MACHINES_MEMORY=1536",
                   f"MACHINES_PACE={self.pace}", str(RIG / "machines.sh"), *words, limit=3600)

    def on_their_clock(self) -> list[str]:
        offset = f"-{self.script('lag')}"
        return ["env", "NO_FAKE_STAT=1", "faketime", "-m", "--exclude-monotonic", "-f", offset]

    def start(self) -> None:
        if not (self.disks / "base.raw").exists():
            self.script("image")
        self.script("up", str(len(NAMES)))
        (self.directory / "config").write_text(
            f"IdentityFile {self.disks}/key\nBatchMode yes\nKexAlgorithms curve25519-sha256\n"
            f"StrictHostKeyChecking accept-new\nUserKnownHostsFile {self.directory}/machines\n"
        )

        # Otherwise each login starts a user manager, which takes five seconds of the only processor.
        setup = "loginctl enable-linger root && systemctl start docker"
        for name in NAMES:
            self.script("ssh", name.removeprefix("m"), setup)

    def boot(self, name: str) -> None:
        self.script("boot", name.removeprefix("m"))
