#!/usr/bin/env python3
"""Shuts down the disks of hosts, so that they lose all that was not flushed.

    power_cut.py SWITCH TRIGGER PORT ROOT IMAGE [PORT ROOT IMAGE]...

ROOT is where a host has mounted the file IMAGE, and PORT is its link in the namespace SWITCH.
If TRIGGER is not empty, the cut waits until that pattern matches a file on one of the disks.
`hosts.sh kill` calls this script, and ends the hosts' processes afterwards.
"""

import fcntl
import glob
import os
import struct
import subprocess
import sys
import time
from pathlib import Path

FS_IOC_SHUTDOWN = 0x8004587D
WITHOUT_LOG_FLUSH = struct.pack("I", 2)
TRIGGER_SECONDS_MAX = 120


def open_disk(root: str, image: str) -> int:
    """Opens a host's disk. Exits if it is any other file system than that of the image."""
    descriptor = os.open(root, os.O_RDONLY | os.O_DIRECTORY)
    device = os.fstat(descriptor).st_dev
    backing = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
    if not backing.exists() or not os.path.samefile(backing.read_text().strip(), image):
        sys.exit(f"{root} is not the file system of {image}")
    return descriptor


def wait_for_file(roots: list[str], trigger: str) -> None:
    deadline = time.monotonic() + TRIGGER_SECONDS_MAX
    while not any(glob.glob(f"{root}/{trigger}") for root in roots):
        if time.monotonic() > deadline:
            sys.exit(f"no file matches {trigger}")
        time.sleep(0.005)


def main() -> None:
    switch, trigger, *hosts = sys.argv[1:]
    ports, roots, images = hosts[0::3], hosts[1::3], hosts[2::3]
    disks = [open_disk(root, image) for root, image in zip(roots, images, strict=True)]
    if trigger:
        wait_for_file(roots, trigger)

    # The links go first, so that no host can report the errors of its disk.
    commands = "".join(f"link set {port} down\n" for port in ports)
    subprocess.run(["ip", "-n", switch, "-batch", "-"], input=commands, text=True, check=True)
    for disk in disks:
        fcntl.ioctl(disk, FS_IOC_SHUTDOWN, WITHOUT_LOG_FLUSH)


if __name__ == "__main__":
    main()
