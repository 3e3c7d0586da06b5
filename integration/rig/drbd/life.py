#!/usr/bin/env python3
"""Takes a volume with PostgreSQL through its life, from pinned to replicated and back.

After each stage, the database must have every commit that it has acknowledged. Stages that are
named run on the cluster that an earlier run left, unless the first is pinned or image_volumes, which
create one. It needs what cluster.py needs, curl and weed.
"""

import argparse
import signal
import time
from pathlib import Path

import load
from bed import KIND, OUTSIDE, require, wait
from bucket import bucket
from clients import Clients
from lab import SIZE, VOLUME, Lab, Worker, running
from manager import STATE

LARGER = f"{int(SIZE.removesuffix('M')) + 16}M"
REPLACEMENT_SECONDS = 600
# Longer than any wait of the leader before a failover.
FAILOVER_SECONDS = 90


def data(name: str) -> str:
    return f"/var/lib/docker/volumes/shop_{name}/_data"


def await_primary(lab: Lab, clients: Clients, expected: Worker) -> None:
    wait(f"{expected.name} to serve", lambda: clients.await_commits() == expected.address)
    require(lab.await_pair()[0] is expected, f"{expected.name} serves, but is not the primary")


def await_no_copies(workers: list[Worker]) -> None:
    leftovers = "losetup -a; find /var/lib/swarmd-mirrors -type f -size +1M 2>/dev/null; true"
    wait("the deletion of the copies",
         lambda: not any(worker.drbd("cs") or worker.sh(leftovers) for worker in workers), 2)


def pinned(lab: Lab, _: Clients) -> None:
    lab.deploy(db="")


def convert(lab: Lab, _: Clients) -> None:
    lab.deploy(db=SIZE)
    lab.await_pair()


def move(lab: Lab, clients: Clients) -> None:
    _, standby = lab.await_pair()
    lab.swarmctl("volume", "move", VOLUME, standby.name)
    await_primary(lab, clients, standby)


def drain(lab: Lab, clients: Clients) -> None:
    primary, standby = lab.await_pair()
    lab.swarmctl("node", "drain", primary.name)
    require(clients.await_commits() == standby.address, "the drained node still serves")
    lab.swarmctl("node", "update", "--availability", "active", primary.name)
    await_primary(lab, clients, standby)


def promote(lab: Lab, clients: Clients) -> None:
    """With three workers, the destination is the one that has no copy yet."""
    pair = lab.await_pair()
    destination = next((worker for worker in lab.workers if worker not in pair), pair[1])
    lab.swarmctl("volume", "promote", VOLUME, destination.name)
    await_primary(lab, clients, destination)


def replace_standby(lab: Lab, clients: Clients) -> None:
    """A standby that stays away for ten minutes is replaced. It needs three workers."""
    primary, standby = lab.await_pair()
    third = next(worker for worker in lab.workers if worker not in (primary, standby))
    standby.cut_power()
    time.sleep(REPLACEMENT_SECONDS - 30)
    require(lab.replication().get("StandbyNode") == standby.name, "the standby was replaced early")
    require(clients.await_commits() == primary.address, "the primary does not serve alone")
    require(lab.await_pair() == (primary, third), f"{third.name} is not the new standby")
    standby.boot()
    await_no_copies([standby])


def grow(lab: Lab, _: Clients) -> None:
    def blocks() -> int:
        return int(lab.await_pair()[0].sh(f"stat --file-system --format %b {data('db')}"))

    before = blocks()
    lab.deploy(db=LARGER)
    wait("a larger file system", lambda: blocks() > before, 2)


def second_volume(lab: Lab, clients: Clients) -> None:
    lab.deploy(db=LARGER, files=SIZE)
    clients.await_commits()
    primary, standby = lab.await_pair()
    primary.sh(f"echo kept >{data('files')}/note && sync {data('files')}/note {data('files')}")
    primary.cut_power()
    require(clients.await_commits() == standby.address, "the standby does not serve")
    require(standby.sh(f"cat {data('files')}/note") == "kept", "the second volume stayed behind")
    primary.boot()


def restart(lab: Lab, clients: Clients) -> None:
    pair = lab.await_pair()
    clients.await_commits()
    connections = len(clients.loads)
    for worker in pair:
        worker.step("restart")
        lab.await_nodes()
        require(lab.await_pair() == pair, "the roles have changed")
    clients.await_commits()
    require(len(clients.loads) == connections, "the clients were disconnected")


def reboot(lab: Lab, clients: Clients) -> None:
    """A graceful reboot of the standby and then of the primary. It needs systemd."""
    for worker in reversed(lab.await_pair()):
        lab.await_pair()
        worker.reboot()
        clients.check()
        lab.await_nodes()


def verify(lab: Lab, _: Clients) -> None:
    primary, standby = lab.await_pair()
    path = primary.step("mount_point")
    primary.sh(f"echo unchanging >{path}/canary && sync -f {path}")
    block = primary.sh("debugfs -R 'bmap canary 0' /dev/drbd[0-9]* 2>/dev/null")
    standby.step(f"damage {block}")
    status, _output, errors = lab.try_swarmctl("volume", "replication", "verify", VOLUME)
    require(status == 1 and "differed" in errors, f"the damage was not found: {errors}")
    wait("the repair", lambda: primary.drbd("oos") == "0", 2)
    lab.await_pair()
    lab.swarmctl("volume", "replication", "verify", VOLUME)


def back_up_and_restore(lab: Lab, clients: Clients) -> None:
    with bucket(OUTSIDE, "198.18.31.254", STATE / "s3") as location:
        lab.try_swarmctl("backup", "target", "rm", "offsite")
        lab.swarmctl("backup", "target", "add", "offsite", *location, "--cron=@yearly")
        before = clients.acknowledged()
        lab.swarmctl("volume", "backup", VOLUME)
        ended = time.time_ns()
        clients.await_commits()
        later = {row for row, _ in clients.commits(ended)}
        lab.swarmctl("volume", "restore", VOLUME)
        # Later releases would back up the cluster state to a bucket that is gone.
        lab.try_swarmctl("backup", "target", "rm", "offsite")
    address = clients.await_commits()
    require(load.missing(address, later) == later, "the restore kept later commits")
    clients.forget(load.missing(address, clients.acknowledged()) - before)


def upgrade_and_undo(lab: Lab, clients: Clients) -> None:
    """The snapshot stays on its node, so the undo works only while that is the primary."""
    primary, standby = lab.await_pair()
    for worker in lab.workers:
        worker.sh("docker tag postgres:lab postgres:next")
    file = STATE / "compose.yaml"
    file.write_text(file.read_text().replace("postgres:lab", "postgres:next"))

    before = clients.acknowledged()
    lab.swarmctl("compose", "-p", "shop", "-f", str(file), "up", "-d")
    upgraded = time.time_ns()
    clients.await_commits()
    later = {row for row, _ in clients.commits(upgraded)}

    undo = ["compose", "-p", "shop", "rollback", "--with-data", "--yes"]
    lab.swarmctl("volume", "promote", VOLUME, standby.name)
    await_primary(lab, clients, standby)
    status, _output, errors = lab.try_swarmctl(*undo)
    require(status == 1 and "its snapshot is on node" in errors, f"no refusal: {errors}")

    lab.swarmctl("volume", "promote", VOLUME, primary.name)
    await_primary(lab, clients, primary)
    status, _output, errors = lab.try_swarmctl(*undo)
    require(status == 0 and f"{VOLUME}.before-" in errors, f"no newer data is kept: {errors}")

    address = clients.await_commits()
    require(load.missing(address, later) == later, "the undo kept later commits")
    clients.forget(load.missing(address, clients.acknowledged()) - before)


def convert_back(lab: Lab, _: Clients) -> None:
    lab.deploy(db="false", files="false")
    await_no_copies(lab.workers)


def remove(lab: Lab, clients: Clients) -> None:
    convert(lab, clients)
    clients.check()
    lab.swarmctl("compose", "-p", "shop", "down")
    # A standby that was replaced can keep an empty volume of the same name.
    lab.swarmctl("volume", "rm", *["--all-nodes"] * (len(lab.workers) > 2), VOLUME)
    await_no_copies(lab.workers)
    wait("the volume to leave the list", lambda: VOLUME not in lab.swarmctl("volume", "ls", "-q").split(), 2)


def declare_volume(lab: Lab, base: str, name: str) -> str:
    """Returns a new image, which adds `VOLUME /data/NAME` to another."""
    image = f"postgres:{name}"
    for worker in lab.workers:
        worker.sh(f"docker create --name template --network none {base} /start"
                  f" && docker commit --change 'VOLUME /data/{name}' template {image}"
                  " && docker rm --volumes template && sync")
    return image


def image_data(worker: Worker, name: str) -> str:
    """The name ends with a hash. A longer one is that of the data that a conversion sets aside."""
    return worker.sh(f"ls -d {data(f'db.1.image.data.{name}-????????')}")


def write_note(worker: Worker, name: str) -> None:
    directory = image_data(worker, name)
    worker.sh(f"echo kept >{directory}/note && sync {directory}/note {directory}")


def require_note(worker: Worker, name: str) -> None:
    note = worker.sh(f"cat {image_data(worker, name)}/note")
    require(note == "kept", f"{worker.name} lacks the file in /data/{name}")


def fail_over_with_image_volume(lab: Lab, clients: Clients, name: str) -> None:
    primary, standby = lab.await_pair()
    clients.await_commits()
    write_note(primary, name)
    primary.cut_power()

    require(clients.await_commits() == standby.address, "the standby does not serve")
    require_note(standby, name)
    primary.boot()
    lab.await_pair()


def wait_for_local_image_volume(lab: Lab, clients: Clients, image: str) -> None:
    """A volume that is created while the standby is away stays local, and prevents the failover."""
    def is_down(worker: Worker) -> bool:
        return any((row["Hostname"], row["Status"]) == (worker.name, "Down")
                   for row in lab.rows("node", "ls"))

    def advises_restart() -> bool:
        return "restart the service" in lab.try_swarmctl("volume", "replication", "ls")[2]

    primary, standby = lab.await_pair()
    standby.cut_power()
    wait("the loss of the standby", lambda: is_down(standby), 2)
    clients.await_commits()
    lab.deploy(image, db=SIZE)
    standby.boot()
    wait("the status to name the empty volume", advises_restart, 2)

    # The partition keeps the node from reporting the first file.
    lab.partition(primary)
    write_note(primary, "late")
    primary.cut_power()
    lab.heal()
    wait("the loss of the primary", lambda: is_down(primary), 2)
    lost = time.time_ns()
    time.sleep(FAILOVER_SECONDS)
    require(not clients.commits(lost), "the standby serves without the file")

    primary.boot()
    require(clients.await_commits() == primary.address, "the volume failed over")
    require_note(primary, "late")

    # The task that has just started may have taken the volume into the group.
    primary.sh(f"rm {image_data(primary, 'late')}/note")
    wait("the pair", lambda: advises_restart() or lab.replication().get("Failover") == "ready", 2)
    lab.swarmctl("service", "update", "--force", "shop_db")


def image_volumes(lab: Lab, clients: Clients) -> None:
    """Begins with an empty database, whose images declare volumes inside the replicated one."""
    clients.forget(clients.acknowledged())
    first = declare_volume(lab, "postgres:lab", "early")
    second = declare_volume(lab, first, "late")

    lab.deploy(first, db=SIZE)
    fail_over_with_image_volume(lab, clients, "early")
    print("an image volume has failed over", flush=True)

    wait_for_local_image_volume(lab, clients, second)
    print("the failover has waited for a local image volume", flush=True)
    fail_over_with_image_volume(lab, clients, "late")


STAGES = [
    pinned, convert, move, drain, promote, replace_standby, restart, reboot, verify, grow,
    second_volume, back_up_and_restore, upgrade_and_undo, convert_back, remove, image_volumes,
]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory of swarmd and swarmctl")
    parser.add_argument("stages", nargs="*", help=", ".join(stage.__name__ for stage in STAGES))
    parser.add_argument("--workers", type=int, default=2, choices=(2, 3))
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    is_possible = {"reboot": KIND == "full", "replace_standby": options.workers > 2}
    known = {stage.__name__: stage for stage in STAGES if is_possible.get(stage.__name__, True)}
    if unknown := set(options.stages) - set(known):
        parser.error(f"there is no such stage on these machines: {', '.join(unknown)}")
    stages = [known[name] for name in options.stages or known]

    resume = stages[0] not in (pinned, image_volumes)
    with running(options.programs, options.workers, resume) as lab, Clients(lab.workers) as clients:
        for stage in stages:
            began = time.time_ns()
            stage(lab, clients)
            result = ""
            if stage is not remove:
                clients.check()
                result = f"; outage {clients.outage(began):.0f} s"
            if stage not in (pinned, convert_back, remove):
                lab.compare_copies()
            seconds = (time.time_ns() - began) / 1e9
            print(f"{stage.__name__} passed in {seconds:.0f} s{result}", flush=True)


if __name__ == "__main__":
    main()
