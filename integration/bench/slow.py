#!/usr/bin/env python3
"""Measures swarmd and Docker's swarm mode on slow and sick machines. It needs root.

Except in the power cut, both systems share three hosts and their engines, so a fault hits both at
once. Each row gets new hosts, and is printed as soon as it is measured. Several runs can measure
different rows at once, if they do not share a value of RIG. The exit code is 1 if a row could not
be measured.
"""

import argparse
import json
import os
import sys
import traceback
from collections.abc import Callable
from dataclasses import asdict, dataclass
from functools import partial

import failover
import rig
import slow_faults as faults
from shared_hosts import OBSERVER, Bed, fresh_bed

PAUSES = 100


@dataclass(frozen=True)
class Observation:
    engine_version: str
    ours: str
    peers: str


@dataclass(frozen=True)
class Row:
    fault: str
    target: str
    # It takes the directory of the programs.
    measure: Callable[[str], Observation]


def shared(fault: str, target: str, inject: Callable[[Bed], list[str]]) -> Row:
    """Returns a row whose fault hits both systems on the same hosts."""

    def measure(programs: str) -> Observation:
        with fresh_bed(programs) as bed:
            version = rig.engine_version(OBSERVER)
            return Observation(version, *(cell.replace("|", "/") for cell in inject(bed)))

    return Row(fault, target, measure)


def power_cut(programs: str) -> Observation:
    """The target is a figure of `failover.py`, so this row has its method and its six hosts."""
    version, times = failover.measure(programs, failover.POWER_CUT)
    return Observation(version, *(f"{write:.2f} s; {move:.2f} s" for write, move in times))


def all_rows(pauses: int) -> dict[str, Row]:
    harmless = "Site returns within 3 s; no job or global task killed; no rollback"
    return {
        "power-cut": Row(
            "Power cut of the leader: next write; tasks moved",
            "Within 5 % of 1.07 s; 7.42 s",
            power_cut,
        ),
        "pause-8": shared("One node pauses 8 s", harmless, partial(faults.one_pauses, seconds=8)),
        "pause-20": shared(
            "One node pauses 20 s", harmless, partial(faults.one_pauses, seconds=20)
        ),
        "engine": shared("Engine hangs beside a database", "Name never lost", faults.engine_hangs),
        "dependency": shared(
            "A dependency stalls 25 s",
            "Site returns within one check interval, 5 s",
            faults.dependency_stalls,
        ),
        "containerd": shared(
            "containerd hangs", "Elsewhere in 60 s; node named", faults.containerd_hangs
        ),
        "cut": shared(
            "Cut between two nodes", "Under 1 % fail after 20 s", faults.cut_between_nodes
        ),
        "replica": shared(
            "One of three replicas fails", "Under 5 % fail after 5 s", faults.replica_fails
        ),
        "loss": shared("20 % loss for a minute", "At most 2 elections", faults.packet_loss),
        "leak": shared("Memory leak", "Node stays up; cause named", faults.memory_leak),
        "idle": shared("Idle node, per minute", "No more than swarm mode", faults.idle),
        # It takes longer than all others together, so it comes last.
        "all-pause": shared(
            f"All nodes pause 2 to 20 s, {pauses} times",
            "No container killed",
            partial(faults.all_pause, repeats=pauses),
        ),
    }


def parse_arguments() -> argparse.Namespace:
    names = list(all_rows(PAUSES))
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=os.path.abspath, help="directory of swarmd and swarmctl")
    parser.add_argument("--rows", default="all", help=f"all, or some of {','.join(names)}")
    parser.add_argument("--pauses", type=int, default=PAUSES, help="repeats of all-pause")
    parser.add_argument("--json", action="store_true", help="print JSON, and the table to stderr")

    arguments = parser.parse_args()
    arguments.rows = names if arguments.rows == "all" else arguments.rows.split(",")
    for name in arguments.rows:
        if name not in names:
            parser.error(f"unknown row {name!r}; the rows are {', '.join(names)}")
    if arguments.pauses < 1:
        parser.error("--pauses needs a positive number")
    for program in ("swarmd", "swarmctl"):
        if not os.access(f"{arguments.programs}/{program}", os.X_OK):
            parser.error(f"{arguments.programs} has no program {program}")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    rows = all_rows(arguments.pauses)
    table = sys.stderr if arguments.json else sys.stdout
    print("| Fault | Target | swarmd | Docker Swarm |\n|---|---|---|---|", file=table, flush=True)

    measured = []
    for row in (rows[name] for name in arguments.rows):
        try:
            seen = row.measure(arguments.programs)
            measured.append({"fault": row.fault, "target": row.target, **asdict(seen)})
        except Exception:  # noqa: BLE001 (Whatever spoils this row must not spoil the next.)
            traceback.print_exc()
            seen = Observation("", "Not measured", "Not measured")
        cells = (row.fault, row.target, seen.ours, seen.peers)
        print(f"| {' | '.join(cells)} |", file=table, flush=True)

    if arguments.json and measured:
        print(json.dumps({"peer": f"Docker {measured[0]['engine_version']}", "rows": measured}))
    return int(len(measured) < len(arguments.rows))


if __name__ == "__main__":
    sys.exit(main())
