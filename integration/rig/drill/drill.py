#!/usr/bin/env python3
"""Takes an application from Docker Compose to three machines, and cuts the power of each in turn.

A client writes rows and uploads files throughout. After each step, the site must have every write
that it has acknowledged; only `node recover` may lose those since the backup. A run that fails
leaves its machines on, and --from continues it. The next run removes them.

It needs root, curl, restic, weed, docker-compose-5 and what hosts.sh needs.
"""

import argparse
import shutil
import signal
import time
from pathlib import Path

from bed import Failure, run
from bucket import bucket
from hosts import Hosts
from story import Drill, steps
from user import User
from visitor import Visitor


def gather_programs(hosts: Hosts) -> None:
    """`swarmctl machine` installs the programs that are beside it."""
    directory = hosts.directory / "programs"
    directory.mkdir()
    for name in ("swarmd", "swarmctl"):
        run("strip", "-o", str(directory / name), str(hosts.programs / name))
    shutil.copy(run("sh", "-c", "command -v restic"), directory)


def play(drill: Drill, names: list[str]) -> None:
    results = []
    try:
        for name in names:
            print(f"== {name}", flush=True)
            began = time.monotonic()
            result = steps()[name](drill)
            drill.visitor.check()
            results.append(f"{name} passed in {time.monotonic() - began:.0f} s: {result}")
            print(f"{results[-1]}\n", flush=True)
    except Failure:
        drill.user.explain_failure()
        raise
    print("== summary", *results, f"The site has {len(drill.visitor.ledger)} writes.", sep="\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory of swarmd and swarmctl")
    parser.add_argument("--from", dest="first", metavar="STEP", help="continue an earlier run")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    hosts = Hosts(options.programs.resolve())
    names = list(steps())
    if options.first is None:
        hosts.create()
        gather_programs(hosts)
    elif options.first in names:
        del names[: names.index(options.first)]
    else:
        parser.error(f"the steps are: {', '.join(names)}")

    with bucket(hosts.outside, hosts.address("254"), hosts.directory / "s3") as location:
        play(Drill(hosts, User(hosts), Visitor(hosts), location), names)
    hosts.remove()


if __name__ == "__main__":
    main()
