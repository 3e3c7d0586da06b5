"""The hosts of hosts.sh that the drill runs on."""

import shutil
from pathlib import Path

from bed import HERE, run

RIG = HERE.parent
SSHD = str(RIG / "sshd.sh")
NAMES = ("m1", "m2", "m3")


class Hosts:
    """Three hosts with Docker and SSH, and a network namespace for the user's computer."""

    directory = Path("/var/tmp/swarmd-drill")

    def __init__(self, programs: Path) -> None:
        self.programs = programs
        self.outside = ["ip", "netns", "exec", "drill-sw"]

    def address(self, name: str) -> str:
        return f"198.18.0.{name.removeprefix('m')}"

    def script(self, *words: str) -> str:
        return run("env", "RIG=drill", "RIG_IMAGES=", str(RIG / "hosts.sh"), *words)

    def on(self, name: str, script: str) -> None:
        self.script("exec", name.removeprefix("m"), "sh", "-ec", script)

    def create(self) -> None:
        self.remove()
        self.directory.mkdir(parents=True)
        run(SSHD, "keys", str(self.directory))

        self.script("up", str(len(NAMES)))
        for name in NAMES:
            self.set_up(name)
        with open(self.directory / "config", "a", encoding="utf-8") as config:
            config.writelines(f"Host {name}\nHostName {self.address(name)}\n" for name in NAMES)

    def set_up(self, name: str) -> None:
        """What is installed on a host is kept in memory, so its state is given a place on disk."""
        state = self.directory / name
        self.on(name, f"{SSHD} serve {self.directory}; hostname {name};"
                      f" mkdir -p {state} /var/lib/swarmd; mount --bind {state} /var/lib/swarmd")

    def remove(self) -> None:
        self.script("down")
        shutil.rmtree(self.directory, ignore_errors=True)

    def cut_power(self, name: str) -> None:
        self.script("kill", name.removeprefix("m"))

    def boot(self, name: str) -> None:
        self.script("boot", name.removeprefix("m"))
        self.set_up(name)
        # The host has no systemd.
        self.on(name, f"install {self.directory}/programs/* /usr/local/bin;"
                      " swarmd run --detach </dev/null >/run/log 2>&1")
