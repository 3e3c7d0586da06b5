#!/usr/bin/env python3
"""Runs one job of the soak, and leaves none of its processes or hosts behind.

Usage: supervise.py SECONDS COMMAND...

The job is stopped after SECONDS, or when standard input closes. The soak holds the other end of
that pipe, so its jobs end however it dies. The exit code is the job's, or 124 if it was stopped.
"""

import contextlib
import ctypes
import os
import select
import signal
import subprocess
import sys
import time
from pathlib import Path

HOSTS = Path(__file__).resolve().parents[3] / "integration/rig/hosts.sh"
PR_SET_CHILD_SUBREAPER = 36
STOPPED = 124
POLL_SECONDS = 0.05

# How long a script may take to explain its state and to remove its machines.
GRACE_SECONDS = 120

# A frozen process does not die before its rig is removed, so the wait for it has a limit.
KILL_SECONDS = 10


def start(command: list[str]) -> int:
    # A soak in the background of a shell ignores signals that tests send to their programs.
    catchable = signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}
    no_input = (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0)
    return os.posix_spawnp(
        command[0], command, os.environ, file_actions=[no_input], setpgroup=0, setsigdef=catchable
    )


def reap() -> dict[int, int]:
    """Returns the exit codes of the children that have ended, as a shell reports them."""
    codes = {}
    with contextlib.suppress(ChildProcessError):
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            code = os.waitstatus_to_exitcode(ended[1])
            codes[ended[0]] = code if code >= 0 else 128 - code
    return codes


def wait(job: int, seconds: float, pipes: list[int]) -> int | None:
    """Returns the job's exit code, unless the time is up or one of the pipes closes first."""
    deadline = time.monotonic() + seconds
    while (code := reap().get(job)) is None and time.monotonic() < deadline:
        if select.select(pipes, [], [], POLL_SECONDS)[0]:
            break
    return code


def children() -> list[int]:
    found = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError):
            parent = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1]
            if int(parent) == os.getpid():
                found.append(int(pid))
    return found


def kill_descendants() -> None:
    """Kills one generation after another: the orphans of each become our children."""
    deadline = time.monotonic() + KILL_SECONDS
    while (pids := children()) and time.monotonic() < deadline:
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        time.sleep(POLL_SECONDS)
        reap()


def remove_rigs(job: int) -> None:
    """Removes the rigs that `integration::Rig` has named after this lane and process."""
    prefix = f"i{os.environ.get('RIG_LANE', '0')}t{job}x"
    for disks in Path("/var/lib").glob(f"swarmrig-{prefix}*"):
        rig = disks.name.removeprefix("swarmrig-")
        subprocess.run([HOSTS, "down"], env={**os.environ, "RIG": rig}, check=False)


def main() -> int:
    seconds = int(sys.argv[1])
    if ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
        sys.exit("cannot adopt the job's orphans")

    job = start(sys.argv[2:])
    code = wait(job, seconds, [sys.stdin.fileno()])
    if code is None:
        print(f"\n== stopping the job: it took {seconds} s, or the soak has ended", flush=True)
        os.killpg(job, signal.SIGTERM)
        wait(job, GRACE_SECONDS, [])

    # A host with the stand-in for DRBD can hang in the kernel unless the rig's script ends it.
    # A descendant may have been starting another host, so the removal is repeated.
    remove_rigs(job)
    kill_descendants()
    remove_rigs(job)
    return STOPPED if code is None else code


if __name__ == "__main__":
    sys.exit(main())
