"""The cases of suite.py. Each begins with a healthy pair, and ends with a primary that serves."""

from bed import require, together, wait
from load import Load, missing
from pair import Pair


def primary_loses_power(pair: Pair, _: Load) -> None:
    pair.primary.cut_power()
    together(pair.primary.boot, lambda: pair.fail_over("UpToDate"))


def only_the_standby_returns(pair: Pair, _: Load) -> None:
    together(pair.standby.cut_power, pair.primary.cut_power)
    together(pair.standby.boot, pair.primary.boot)
    pair.fail_over("Consistent")


def partition(pair: Pair, clients: Load) -> None:
    pair.partition("on")
    pair.await_freeze(clients)
    pair.primary.sample("frozen primary")
    pair.fail_over("UpToDate")
    pair.standby.step("kill_task", "resume", "demote")
    pair.standby.sample("deposed primary, demoted")
    pair.partition("off")


def standby_loses_power(pair: Pair, clients: Load) -> None:
    pair.standby.cut_power()
    together(pair.standby.boot, lambda: go_on_after_freeze(pair, clients))


def go_on_after_freeze(pair: Pair, clients: Load) -> None:
    wait("the handler", pair.primary.was_fenced)
    pair.primary.sh("drbdadm disconnect --force v")
    clients.require_silence()
    pair.primary.require_disk("UpToDate")
    pair.primary.sample("frozen primary after disconnect --force")
    pair.primary.sh("touch /run/permit")
    clients.await_commits()
    pair.primary.sample("primary, alone with the permit")


def primary_disconnects_by_force(pair: Pair, clients: Load) -> None:
    pair.primary.sh("drbdadm disconnect --force v")
    pair.await_freeze(clients)
    pair.standby.require_disk("UpToDate")
    pair.standby.sample("standby that has lost its primary")
    require(not pair.standby.succeeds("drbdadm primary v"), "promoted without a permit")
    pair.primary.sh("touch /run/permit")
    clients.await_commits()


def trap_plain_disconnect(pair: Pair, clients: Load) -> None:
    pair.standby.sh("drbdadm disconnect v")
    clients.await_commits()
    require(not pair.primary.was_fenced(), "the primary called the handler")
    pair.standby.require_disk("Outdated")
    pair.standby.sample("standby after a plain disconnect")
    pair.standby.sh("touch /run/permit")
    require(not pair.standby.succeeds("drbdadm primary v"), "an outdated standby was promoted")


def trap_detached_disk(pair: Pair, clients: Load) -> None:
    pair.standby.sh("drbdadm detach --force v")
    clients.await_commits()
    require(not pair.primary.was_fenced(), "the primary called the handler")
    pair.primary.sample("primary whose standby has no disk")
    pair.standby.sample("standby without a disk")
    pair.primary.sh("touch /run/permit")
    pair.standby.sh("drbdadm disconnect --force v && drbdadm attach v")
    pair.standby.sample("stale standby, attached again")
    require(pair.standby.disk() != "UpToDate", "a stale copy calls itself up to date")
    clients.await_commits()


def trap_resume_before_kill(pair: Pair, clients: Load) -> None:
    pair.partition("on")
    pair.await_freeze(clients)
    safe = len(clients.acknowledged)
    pair.fail_over("UpToDate")
    pair.standby.step("resume")
    wait("a commit of the deposed primary", lambda: len(clients.acknowledged) > safe + 1)
    pair.standby.step("kill_task", "demote")
    # This loss is the trap. It also shows that the suite notices a lost commit.
    lost = missing(pair.primary.address, set(clients.stop()[safe:]))
    require(bool(lost), "the wrong order lost no commit")
    del clients.acknowledged[safe:]
    pair.partition("off")


def trap_rebooted_standby(pair: Pair, _: Load) -> None:
    """It becomes current, while the primary completes a write that it never sent."""
    write = f"dd if=/dev/urandom of=/dev/drbd0 bs=4k seek={pair.primary.canary()} count=1"
    # Nothing may be written while the standby goes, or that write would hold up this one.
    pair.primary.sh("dmesg --clear && fsfreeze --freeze /mnt/volume")
    pair.standby.cut_power()
    pair.primary.sh(f"({write} oflag=direct status=none && echo completed >/dev/kmsg &)")
    pair.standby.boot()
    wait("the handler", pair.primary.was_fenced)
    require("completed" not in pair.primary.sh("dmesg"), "a frozen volume completed a write")
    pair.standby.sh("drbdadm connect v")
    pair.standby.await_drbd("cs", "StandAlone")
    first = pair.primary.sh("dmesg").partition("WFBitMapS")[0]
    require("completed" in first, "the first handshake did not complete the write")
    require("disk( Consistent -> UpToDate )" in pair.standby.sh("dmesg"), "it never became current")
    pair.primary.sh("touch /run/permit && fsfreeze --unfreeze /mnt/volume")


def flush_without_pause(pair: Pair) -> None:
    """Until /run/enough exists. Then /run/flushing goes, unless a flush never ends."""
    loop = 'open my $f, "<", "/mnt/volume/canary"; $f->sync until -e "/run/enough"'
    flusher = f"perl -MIO::Handle -e '{loop}; unlink \"/run/flushing\"'"
    pair.primary.sh("rm -f /run/enough && : >/run/flushing")
    pair.primary.sh(f"({flusher} >/dev/null 2>&1 &); sleep 2")


def trap_lost_flush(pair: Pair, clients: Load) -> None:
    """A flush that the local disk completes during a freeze never ends, until a reboot."""
    clients.stop()
    pair.primary.sh("mount -o remount,barrier=1 /mnt/volume")
    for _ in range(20):
        flush_without_pause(pair)
        pair.primary.sh("touch /run/permit && drbdadm disconnect --force v")
        pair.primary.await_drbd("ds", "UpToDate/Outdated")
        pair.primary.sh("touch /run/enough && sleep 3")
        if pair.primary.succeeds("test -e /run/flushing"):
            break
        pair.rejoin()
    require(pair.primary.drbd("ap") != "0", "no flush was lost")
    pair.primary.sample("primary with a lost flush")
    pair.primary.cut_power()
    pair.primary.boot()
    pair.promote_without_handler()


def writes_need_no_flush(pair: Pair, clients: Load) -> None:
    """The defense against that trap: DRBD gets no flushes, and each write flushes both disks."""

    def flushes() -> list[int]:
        copies = (pair.primary, pair.standby)
        return [int(copy.sh("cat /sys/block/vdc/stat").split()[15]) for copy in copies]

    flush_without_pause(pair)
    pair.go_alone(clients)
    pair.primary.sh("touch /run/enough")
    wait("the last flush", lambda: not pair.primary.succeeds("test -e /run/flushing"))
    pair.rejoin()
    clients.stop()
    write = f"dd if=/dev/zero of=/dev/drbd0 bs=4k seek={pair.primary.canary()} count=1 oflag=direct"
    # Without DRBD's own flushes, only those of the file remain.
    pair.standby.sh("drbdsetup disk-options 0 --disk-flushes=no")
    before = flushes()
    pair.primary.sh(f"for _ in {{1..20}}; do {write} || break; done")
    counts = [now - earlier for earlier, now in zip(before, flushes(), strict=True)]
    require(min(counts) >= 20, f"20 writes flushed the disks only {counts} times")
    pair.standby.sh("drbdsetup disk-options 0 --disk-flushes=yes")


def meet_without_permission(pair: Pair) -> None:
    """Connects the copies, and expects that the standby refuses to be overwritten."""
    before = pair.standby.checksum()
    for copy in (pair.standby, pair.primary):
        copy.sh("drbdadm connect v")
    pair.standby.await_drbd("cs", "StandAlone")
    wait("the source to notice", lambda: pair.primary.drbd("ro").endswith("Unknown"))
    pair.primary.sample("source of a refused resync")
    pair.standby.sample("target of a refused resync")
    require(pair.standby.resyncs() == 1, "the target did not call the handler once")
    require(pair.standby.checksum() == before, "the target was overwritten")
    pair.primary.require_disk("UpToDate")
    pair.standby.require_disk("Outdated")


def refused_resync(pair: Pair, clients: Load) -> None:
    pair.go_alone(clients)
    # DRBD passes new writes on before it calls the handler.
    pair.primary.sh("fsfreeze --freeze /mnt/volume")
    meet_without_permission(pair)
    pair.primary.sh("fsfreeze --unfreeze /mnt/volume")
    clients.await_commits()


def both_return(pair: Pair, _: Load) -> None:
    together(pair.standby.cut_power, pair.primary.cut_power)
    together(pair.standby.boot, pair.primary.boot)
    pair.primary.require_disk("Consistent")
    pair.standby.require_disk("Consistent")
    pair.primary.sample("after both lost power, attached")
    meet_without_permission(pair)
    pair.promote_without_handler()


def both_return_after_disk_failure(pair: Pair, clients: Load) -> None:
    pair.primary.sh("drbdadm detach --force v")
    clients.await_commits()
    pair.primary.sample("primary without a disk")
    pair.standby.sample("standby whose primary has no disk")
    pair.swap()
    both_return(pair, clients)


def lone_primary_loses_power(pair: Pair, clients: Load) -> None:
    pair.go_alone(clients)
    pair.primary.cut_power()
    pair.primary.boot()
    pair.primary.sample("lone primary after a power cut, attached")
    pair.promote_without_handler()


def begin_slow_rebuild(pair: Pair, clients: Load) -> int:
    """Returns how many KiB the rebuild had to copy at first, once it has copied some of them."""
    pair.go_alone(clients)
    pair.primary.sh("dd if=/dev/urandom of=/mnt/volume/filler bs=1M count=4 conv=notrunc,fsync")
    total = int(pair.primary.drbd("oos"))
    # The copies exchange their rates when they connect, so both need the limit.
    for copy in (pair.primary, pair.standby):
        copy.sh("drbdsetup disk-options 0 --resync-rate=1M")
    pair.connect("UpToDate/Inconsistent")
    wait("progress", lambda: int(pair.primary.drbd("oos")) < total - 1200, 0.1)
    pair.standby.sh("drbdsetup disk-options 0 --resync-rate=4k")
    pair.standby.require_disk("Inconsistent")
    pair.primary.sh("rm /run/permit /run/fenced")
    pair.primary.sample("source of a resync")
    pair.standby.sample("target of a resync")
    return total


def source_loses_power(pair: Pair, clients: Load) -> None:
    begin_slow_rebuild(pair, clients)
    pair.primary.cut_power()
    pair.primary.boot()
    pair.standby.sh("drbdadm disconnect --force v && touch /run/permit")
    require(not pair.standby.succeeds("drbdadm primary v"), "half a copy was promoted")
    pair.standby.sh("drbdsetup disk-options 0 --resync-rate=100M")
    pair.primary.sample("source of a resync after a power cut, attached")
    pair.promote_without_handler()


def target_loses_power(pair: Pair, clients: Load) -> None:
    total = begin_slow_rebuild(pair, clients)
    pair.standby.cut_power()
    require(int(pair.primary.drbd("oos")) < total, "the rebuild has forgotten its progress")
    pair.standby.boot()
    clients.await_commits()
    require(not pair.primary.was_fenced(), "the primary called the handler")
    pair.standby.require_disk("Inconsistent")
    # The source has adopted the target's rate, and would hand it back.
    pair.primary.sh("drbdsetup disk-options 0 --resync-rate=100M")
    pair.standby.sample("target of a resync after a power cut, attached")


def grow(pair: Pair, clients: Load) -> None:
    blocks = "stat --file-system --format %b /mnt/volume"
    before = int(pair.primary.sh(blocks))
    pair.standby.step("extend")
    pair.primary.step("extend")
    pair.primary.sh("drbdadm -- --assume-clean resize v && resize2fs /dev/drbd0")
    require(int(pair.primary.sh(blocks)) > before, "the file system has not grown")
    require(pair.standby.resyncs() == 0, "growing began a resync")
    clients.await_commits()


def exchange_roles(pair: Pair, _: Load) -> None:
    require(not pair.standby.succeeds("drbdadm primary v"), "there are two primaries")
    pair.primary.step("kill_task", "demote")
    pair.primary.sample("paired, both secondary")
    pair.swap()
    pair.promote_without_handler()
    require(pair.standby.resyncs() == 0, "the exchange began a resync")


def verify_and_repair(pair: Pair, clients: Load) -> None:
    block = pair.primary.canary()
    pair.standby.sh(f"dd if=/dev/urandom of=/dev/loop0 bs=4k seek={block} count=1 oflag=direct")
    pair.primary.sh("drbdadm verify v")
    pair.primary.sample("source of a comparison")
    pair.primary.await_drbd("cs", "Connected")
    require(pair.primary.drbd("oos") != "0", "the comparison found no difference")
    pair.primary.sample("after a comparison that found a difference")
    # Only a primary that has gone on alone counts as newer. A frozen one would repair nothing.
    pair.go_alone(clients)


CASES = [
    primary_loses_power, only_the_standby_returns, partition, standby_loses_power,
    primary_disconnects_by_force, trap_plain_disconnect, trap_detached_disk,
    trap_resume_before_kill, trap_rebooted_standby, trap_lost_flush, writes_need_no_flush,
    refused_resync, both_return, both_return_after_disk_failure,
    lone_primary_loses_power, source_loses_power, target_loses_power, grow, exchange_roles,
    verify_and_repair,
]
