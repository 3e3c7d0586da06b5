"""The faults of cluster.py. Each returns once it has repaired the power and the network."""

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from bed import require, together, wait
from clients import Clients
from lab import ROOM_FOR_START, Lab, Node, Worker


@dataclass
class Scene:
    lab: Lab
    clients: Clients
    random: Random
    primary: Worker
    standby: Worker

    def restore(self) -> None:
        self.lab.heal()
        together(*(node.boot for node in self.lab.nodes))

    def survive(self) -> None:
        """The database must come back while the fault lasts."""
        self.clients.await_commits()
        self.restore()

    def pause(self, at_most: float) -> None:
        time.sleep(self.random.uniform(0, at_most))


def primary_loses_power(scene: Scene) -> None:
    scene.primary.cut_power()
    scene.survive()


def standby_loses_power(scene: Scene) -> None:
    scene.standby.cut_power()
    scene.survive()


def leader_loses_power(scene: Scene) -> None:
    scene.lab.leader().cut_power()
    scene.pause(10)
    scene.survive()


def primary_is_cut_off(scene: Scene) -> None:
    scene.lab.partition(scene.primary)
    require(scene.clients.await_commits() == scene.standby.address, "a lone primary commits")
    scene.restore()


def standby_is_cut_off(scene: Scene) -> None:
    scene.lab.partition(scene.standby)
    scene.survive()


def leader_is_cut_off(scene: Scene) -> None:
    scene.lab.partition(scene.lab.leader())
    scene.pause(15)
    scene.survive()


def link_breaks(scene: Scene) -> None:
    scene.lab.partition(scene.primary, scene.standby)
    require(scene.clients.await_commits() == scene.primary.address, "the volume failed over")
    scene.restore()


def brief_partition(scene: Scene) -> None:
    """It ends before, while or after the leader decides."""
    scene.lab.partition(scene.random.choice([scene.primary, scene.standby]))
    scene.pause(25)
    scene.restore()


def quick_reboot(scene: Scene) -> None:
    scene.random.choice([scene.primary, scene.standby]).cut_power()
    scene.restore()


def copy_and_leader_lose_power(scene: Scene) -> None:
    leader = scene.lab.leader()
    scene.random.choice([scene.primary, scene.standby]).cut_power()
    scene.pause(20)
    leader.cut_power()
    scene.survive()


def both_lose_power(scene: Scene) -> None:
    together(scene.primary.cut_power, scene.standby.cut_power)
    scene.restore()


def return_with_an_older_disk(scene: Scene, worker: Worker) -> None:
    """The cluster notices the age of some of these snapshots, and not of others."""
    worker.take_snapshot()
    scene.lab.await_pair()
    scene.clients.await_commits()
    scene.pause(8)
    worker.restore_snapshot()
    scene.survive()


def standby_returns_with_an_older_disk(scene: Scene) -> None:
    return_with_an_older_disk(scene, scene.standby)


def primary_returns_with_an_older_disk(scene: Scene) -> None:
    return_with_an_older_disk(scene, scene.primary)


def primary_reboots_without_a_failover(scene: Scene) -> None:
    """Its copy gets new metadata, and is rebuilt from the standby's."""
    scene.lab.swarmctl("node", "update", "--availability", "pause", scene.standby.name)
    scene.primary.cut_power()
    scene.restore()
    require(scene.clients.await_commits() == scene.primary.address, "the volume failed over")
    scene.lab.swarmctl("node", "update", "--availability", "active", scene.standby.name)


def begin_rebuild(scene: Scene) -> None:
    scene.lab.partition(scene.primary, scene.standby)
    scene.clients.await_commits()
    # Enough changes for a rebuild that can be caught.
    filler = f"{scene.primary.step('mount_point')}/filler"
    scene.primary.sh(f"dd if=/dev/urandom of={filler} bs=1M count=12 conv=fsync && rm {filler}")
    scene.lab.heal()
    wait("the rebuild", lambda: scene.primary.drbd("cs") == "SyncSource")
    scene.pause(1)


def in_rebuild(scene: Scene, fault: Callable[[], None]) -> None:
    begin_rebuild(scene)
    require(scene.primary.drbd("cs") == "SyncSource", "the rebuild ended before the fault")
    fault()


def primary_loses_power_in_rebuild(scene: Scene) -> None:
    in_rebuild(scene, scene.primary.cut_power)
    began = time.time_ns()
    wait("the loss to be noticed", lambda: scene.lab.replication().get("State") == "unavailable", 2)
    require(not scene.clients.commits(began), "half a copy serves")
    scene.restore()


def standby_loses_power_in_rebuild(scene: Scene) -> None:
    in_rebuild(scene, scene.standby.cut_power)
    scene.survive()


def leader_loses_power_in_rebuild(scene: Scene) -> None:
    in_rebuild(scene, scene.lab.leader().cut_power)
    scene.lab.await_pair()
    scene.survive()


def partition_in_rebuild(scene: Scene) -> None:
    victim: Node = scene.random.choice([scene.primary, scene.standby])
    in_rebuild(scene, lambda: scene.lab.partition(victim))
    scene.pause(25)
    scene.restore()


def lose_a_copy_soon(scene: Scene, at_most: float) -> None:
    """Cuts the power of the primary or the standby, and switches it on again."""
    row = scene.lab.replication()
    scene.pause(at_most)
    name = row.get(scene.random.choice(["PrimaryNode", "StandbyNode"]), scene.primary.name)
    scene.lab.named(name).cut_power()
    scene.pause(30)
    scene.restore()


def power_cut_in_growth(scene: Scene) -> None:
    lab, before = scene.lab, scene.lab.size()
    # This allows one small step, so that the copies stay quick to compare.
    lab.leave_room(100)
    filler = f"{scene.primary.step('mount_point')}/filler"
    scene.primary.sh(f"fallocate -l {before * 2 // 3}M {filler}")
    wait("the growth", lambda: lab.size() > before)
    lose_a_copy_soon(scene, 4)

    # The limitations of replicated volumes tell an operator to end a hang of DRBD this way.
    def has_recovered() -> bool:
        row = lab.replication()
        if "reboot the node" in row.get("Problem", ""):
            print("(DRBD hangs, so the primary is rebooted) ", end="", flush=True)
            lab.named(row["PrimaryNode"]).cut_power()
            scene.restore()
        return row.get("Failover") == "ready"

    wait("the pair to recover", has_recovered, 2)
    primary, _ = lab.await_pair()
    sectors = lab.size() << 11
    wait("the device to grow", lambda: primary.sh("cat /sys/block/drbd*/size") == str(sectors), 2)
    primary.sh(f"rm -f {primary.step('mount_point')}/filler")


def power_cut_in_conversion(scene: Scene) -> None:
    lab = scene.lab
    lab.deploy_project(replicated=False)
    wait("the copies to be deleted",
         lambda: not any(one.succeeds("ls /var/lib/swarmd-mirrors/*/*/data.img") for one in lab.workers), 2)
    scene.clients.await_commits()
    lab.leave_room(ROOM_FOR_START)

    # The fault may fail this deploy. The one after it must succeed.
    deploy = threading.Thread(target=lab.try_project, args=(True,))
    deploy.start()
    wait("the conversion", lambda: lab.replication().get("Status") == "converting")
    lose_a_copy_soon(scene, 20)
    deploy.join()
    lab.await_nodes()
    lab.deploy_project()


FAULTS = [
    primary_loses_power, standby_loses_power, leader_loses_power, primary_is_cut_off,
    standby_is_cut_off, leader_is_cut_off, link_breaks, brief_partition, quick_reboot,
    copy_and_leader_lose_power, both_lose_power, primary_loses_power_in_rebuild,
    standby_loses_power_in_rebuild, leader_loses_power_in_rebuild, partition_in_rebuild,
    power_cut_in_growth, power_cut_in_conversion, standby_returns_with_an_older_disk,
    primary_returns_with_an_older_disk, primary_reboots_without_a_failover,
]
