#!/usr/bin/env python3
"""Takes an application from Docker Compose to three machines, and cuts the power of each in turn.

A client writes rows and uploads files throughout. After each step, the site must have every write
that it has acknowledged; only `node recover` may lose those since the backup. A run that fails
leaves its machines on, and --from continues it. The next run removes them.

It needs root, curl, restic and docker-compose-5. On hosts, it also needs weed and what hosts.sh
needs. With --replicated, it needs faketime, nginx, rclone and what machines.sh needs. The
clocks of those machines run at half speed, unless MACHINES_PACE=1 is set.
"""

import argparse
import shutil
import signal
import time
from pathlib import Path

from bed import Failure, run
from beds import Bed, Hosts, Machines
from bucket import bucket
from story import Drill, steps
from user import User
from visitor import Visitor


def gather_programs(bed: Bed) -> None:
    """`swarmctl machine` installs the programs that are beside it."""
    directory = bed.directory / "programs"
    directory.mkdir()
    for name in ("swarmd", "swarmctl"):
        run("strip", "-o", str(directory / name), str(bed.programs / name))
    shutil.copy(run("sh", "-c", "command -v restic"), directory)


def play(drill: Drill, names: list[str]) -> None:
    results = []
    try:
        for name in names:
            print(f"== {name}", flush=True)
            began = time.monotonic()
            result = steps(drill.bed)[name](drill)
            drill.visitor.check()
            results.append(f"{name} passed in {time.monotonic() - began:.0f} s: {result}")
            print(f"{results[-1]}\n", flush=True)
    except Failure:
        drill.user.explain_failure()
        raise
    print("== summary", *results, f"The site has {len(drill.visitor.ledger)} writes.", sep="\n")
    if drill.bed.pace != 1:
        print(f"Outages and requests are timed by the machines' clocks, at pace {drill.bed.pace}.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory of swarmd and swarmctl")
    parser.add_argument("--replicated", action="store_true",
                        help="replicate the volumes, on emulated machines with systemd")
    parser.add_argument("--from", dest="first", metavar="STEP", help="continue an earlier run")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    bed = (Machines if options.replicated else Hosts)(options.programs.resolve())
    names = list(steps(bed))
    if options.first is None:
        bed.create()
        gather_programs(bed)
    elif options.first in names:
        del names[: names.index(options.first)]
    else:
        parser.error(f"the steps are: {', '.join(names)}")

    with bucket(bed.outside, bed.address("254"), bed.directory / "s3", bed.s3_script) as location:
        play(Drill(bed, User(bed), Visitor(bed), location), names)
    bed.remove()


if __name__ == "__main__":
    main()
