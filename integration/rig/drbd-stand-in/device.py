"""One DRBD device: its states, its I/O, and what it tells its peer.

    StandAlone ─> WFConnection ─> WFReportParams ─┬────────────────────────────┬─> Connected <─> VerifyS
                                                  ├─> WFBitMapS ─> SyncSource ─┤
                                                  └─> WFBitMapT ─> SyncTarget ─┘

A write ends when both copies have it. A primary that loses a current peer freezes until the
`fence-peer` handler agrees, or the peer is back. A resync covers only the chunks in the bitmaps of
the two copies, unless their metadata asks for more. See `design/testing.md`.
"""

import errno
import os
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path

import kernel_files
from disk import CHUNK_BYTES, Disk, DiskState, Metadata, chunks_of
from handshake import Greeting, Part, Refused, are_bitmaps_enough, negotiate
from link import Link, LinkLost, Message, Network

NOT_CONNECTED = ("StandAlone", "WFConnection", "WFReportParams")

# The exit code with which `fence-peer` lets a node continue alone.
PEER_IS_OUTDATED = 4

# How often the count of writes is shown anew, in seconds.
COUNT_PERIOD = 0.2


def in_background(work: Callable[[], None]) -> None:
    threading.Thread(target=work, daemon=True).start()


def require(condition: object, refusal: str) -> None:
    if not condition:
        raise Refused(refusal)


class Device:
    def __init__(self, minor: int, config: Path) -> None:
        self.minor = minor
        self.config = config
        # It guards all of the state below. Whoever also needs `traffic` takes that first.
        self.changed = threading.Condition()
        # It keeps a write, and a request to the peer, apart from all others.
        self.traffic = threading.Lock()

        self.size = 0
        self.disk: Disk | None = None
        self.state = DiskState.Diskless
        self.generations: list[str] = []
        self.base = ""
        self.needs_full_sync = False
        # The offsets of the chunks that may differ from the peer's.
        self.bitmap: set[int] = set()
        self.written_bytes = 0
        self.is_primary = False
        self.is_crashed_primary = False
        self.is_frozen = False

        self.network: Network | None = None
        self.link: Link | None = None
        self.connection = "StandAlone"
        self.peer_state = DiskState.DUnknown
        self.is_peer_primary = False
        self.percent = 0
        self.differing_bytes = 0
        self.shown = ""
        self.show()
        in_background(self.show_writes)

    # ---- the state

    @contextmanager
    def change(self) -> Iterator[None]:
        """Stores and shows what the block changes, before anybody can act on it."""
        with self.changed:
            try:
                yield
            finally:
                self.store()
                self.show()
                self.changed.notify_all()

    def store(self) -> None:
        if self.disk is None:
            return
        was_primary = self.is_primary or self.is_crashed_primary
        metadata = Metadata(
            state=self.state,
            is_peer_behind=self.peer_state.is_behind(),
            was_primary=was_primary,
            size=self.size,
            generations=self.generations,
            base=self.base,
            needs_full_sync=self.needs_full_sync,
        )
        try:
            self.disk.update(metadata)
        except OSError:
            self.drop_disk()

    def show(self) -> None:
        role = "Primary" if self.is_primary else "Secondary"
        peer_role = "Primary" if self.is_peer_primary else "Secondary"
        line = (
            f"{self.minor}: cs:{self.connection} ro:{role}/{peer_role if self.is_connected() else 'Unknown'} "
            f"ds:{self.state.name}/{self.peer_state.name} {'C' if self.network else ' '} "
            f"{'s' if self.is_frozen else 'r'}-----"
        )
        if line != self.shown:
            self.shown = line
            self.log(line)

        lines = f"{line}\n    dw:{self.written_bytes // 1024} pe:0 oos:{self.differing_bytes // 1024}\n"
        if self.connection in ("SyncSource", "SyncTarget"):
            lines += f"\tsync'ed: {self.percent}.0%\n"
        if self.connection == "VerifyS":
            lines += f"\tverified: {self.percent}.0%\n"
        kernel_files.publish_status(self.minor, lines)

    def show_writes(self) -> None:
        shown_bytes = 0
        while True:
            time.sleep(COUNT_PERIOD)
            with self.changed:
                if self.disk and self.written_bytes != shown_bytes:
                    shown_bytes = self.written_bytes
                    self.show()

    def log(self, text: str) -> None:
        print(f"{time.time():.3f} {text}", file=sys.stderr, flush=True)

    def is_connected(self) -> bool:
        return self.connection not in NOT_CONNECTED

    def set_size(self, size: int) -> None:
        if size != self.size:
            self.size = size
            # This process must never open its own device: if it were killed, it would wait for itself.
            subprocess.run(["losetup", "-c", f"/dev/drbd{self.minor}"], check=True)
            kernel_files.publish_size(self.minor, size)

    def run_handler(self, name: str) -> int:
        found = re.search(rf'{name} "(.*)";', self.config.read_text())
        if not found:
            return 0
        command = found[1].replace("/proc/drbd", str(kernel_files.STATUS))
        return subprocess.run(["sh", "-c", command], check=False).returncode

    def continue_alone(self) -> None:
        self.peer_state = min(self.peer_state, DiskState.Outdated)
        self.generations = [*self.generations, os.urandom(4).hex()]
        self.is_frozen = False

    def fence_peer(self) -> None:
        if self.run_handler("fence-peer") != PEER_IS_OUTDATED:
            return
        with self.change():
            if self.is_frozen and self.link is None and self.disk:
                self.continue_alone()

    def drop_link(self) -> None:
        had_link = self.link is not None
        if self.link:
            self.link.close()
        self.link = None
        self.connection = "WFConnection" if self.network else "StandAlone"
        self.is_peer_primary = False
        if not self.peer_state.is_behind():
            self.peer_state = DiskState.DUnknown

        if had_link and self.is_primary and self.disk:
            if self.peer_state.is_behind():
                self.continue_alone()
            else:
                self.is_frozen = True
                self.show()
                in_background(self.fence_peer)

    def drop_disk(self) -> None:
        """Unlike DRBD, the stand-in cannot serve from its peer's disk, so it also disconnects."""
        self.disk = None
        self.state = DiskState.Diskless
        self.is_frozen |= self.is_primary
        self.network = None
        self.drop_link()

    @contextmanager
    def using(self, link: Link) -> Iterator[None]:
        """Ends the block if the link or the disk fails, and records that."""
        try:
            yield
        except (LinkLost, OSError, Refused) as error:
            with self.change():
                if self.link is not link:
                    return
                if isinstance(error, Refused):
                    self.log(f"refused: {error}")
                    self.network = None
                if isinstance(error, OSError):
                    self.log(f"the disk has failed: {error}")
                    self.drop_disk()
                self.drop_link()

    @contextmanager
    def change_on(self, link: Link) -> Iterator[None]:
        with self.change():
            if self.link is not link:
                raise LinkLost
            yield

    # ---- the commands of drbdsetup

    def attach(self, data_device: str, meta_device: str) -> None:
        with self.change():
            require(self.disk is None, "the disk is already attached")
            require(self.network is None and not self.is_primary, "the stand-in attaches only to an idle device")
            disk = Disk(data_device, meta_device)
            stored = disk.metadata
            self.set_size(stored.size or disk.capacity())

            self.disk = disk
            self.generations = stored.generations
            self.base = stored.base
            self.needs_full_sync = stored.needs_full_sync
            self.bitmap = set(disk.activity)
            self.is_crashed_primary = stored.was_primary
            self.peer_state = DiskState.Outdated if stored.is_peer_behind else DiskState.DUnknown
            self.state = min(DiskState(stored.state), DiskState.Consistent)
            if self.state == DiskState.Consistent and stored.is_peer_behind:
                self.state = DiskState.UpToDate

    def detach(self) -> None:
        with self.change():
            self.drop_disk()

    def connect(self, network: Network) -> None:
        with self.change():
            require(self.network is None, "the connection is already configured")
            require(self.disk, "the stand-in connects only with a disk")
            require(not (self.is_primary and network.discards_changes), "a primary cannot discard its data")
            self.network = network
            self.connection = "WFConnection"
        in_background(lambda: self.stay_connected(network))

    def disconnect(self) -> None:
        with self.change():
            self.network = None
            self.drop_link()

    def promote(self, is_forced: bool) -> None:
        with self.changed:
            needs_fence = not self.is_connected() and not self.peer_state.is_behind()
        is_fenced = needs_fence and self.run_handler("fence-peer") == PEER_IS_OUTDATED

        with self.change():
            require(self.connection != "WFReportParams", "in a transient state")
            require(not self.is_peer_primary, "the peer is primary")
            is_current = self.state == DiskState.UpToDate or (self.state == DiskState.Consistent and is_fenced)
            require(is_current or (is_forced and self.disk and not self.link), "need access to UpToDate data")
            if not self.is_connected():
                require(is_fenced or is_forced or self.peer_state.is_behind(), "the peer is not fenced")
                self.continue_alone()
            self.state = DiskState.UpToDate
            self.set_role(is_primary=True)

    def demote(self) -> None:
        with self.change():
            require(self.connection != "WFReportParams", "in a transient state")
            self.is_frozen = False
            self.set_role(is_primary=False)

    def set_role(self, is_primary: bool) -> None:
        self.is_primary = is_primary
        if self.link:
            self.link.send("role", is_primary=is_primary)

    def resume(self) -> None:
        with self.change():
            if self.is_frozen and self.disk and not self.link:
                self.continue_alone()
            self.is_frozen = False

    def steady_pair(self) -> tuple[Link, Disk]:
        with self.changed:
            if self.connection != "Connected" or self.link is None or self.disk is None:
                raise Refused("the device is not connected, or is busy")
            return self.link, self.disk

    def initialize(self) -> None:
        link, _ = self.steady_pair()
        require(not self.generations, "the copies are not new")
        self.declare_equal(link, [os.urandom(4).hex()])

    def resize(self) -> None:
        link, disk = self.steady_pair()
        with self.traffic:
            size = link.call("resize", capacity=disk.capacity())["size"]
        with self.change_on(link):
            self.set_size(size)

    def verify(self) -> None:
        link, disk = self.steady_pair()
        with self.change_on(link):
            self.connection, self.percent = "VerifyS", 0
        in_background(lambda: self.count_differences(link, disk))

    # ---- I/O

    def await_io(self) -> Disk:
        # The target of a resync must not be written to before its handler has agreed.
        self.changed.wait_for(lambda: not self.is_frozen and self.connection != "WFBitMapS")
        if not self.is_primary or self.disk is None:
            raise OSError(errno.EIO, "the device is not primary, or has no disk")
        return self.disk

    def read(self, offset: int, length: int) -> bytes:
        with self.changed:
            disk = self.await_io()
        return disk.read(offset, length)

    def write(self, offset: int, data: bytes) -> None:
        while True:
            with self.changed:
                disk = self.await_io()
            with self.traffic:
                if self.try_write(disk, offset, data):
                    return

    def try_write(self, disk: Disk, offset: int, data: bytes) -> bool:
        with self.changed:
            if self.is_frozen or self.connection == "WFBitMapS" or self.disk is not disk:
                return False
            link = self.link if self.is_connected() else None
            self.written_bytes += len(data)

        chunks = chunks_of(offset, len(data))
        disk.log_activity(chunks)
        if link is None:
            self.bitmap |= chunks
            disk.write(offset, data)
            return True

        with self.using(link):
            link.send("write", data, offset=offset)
            disk.write(offset, data)
            link.next_answer()
            return True
        self.bitmap |= chunks
        return False

    # ---- the peer

    def stay_connected(self, network: Network) -> None:
        while connection := network.reach_peer(lambda: self.network is network):
            link = Link(connection, network)
            with self.change():
                disk = self.disk
                if self.network is not network or disk is None:
                    link.close()
                    return
                self.link, self.connection = link, "WFReportParams"

            with self.using(link):
                self.shake_hands(link, disk)
                while True:
                    self.handle(link, disk, link.next_request())

    def shake_hands(self, link: Link, disk: Disk) -> None:
        with self.changed:
            own = Greeting(
                secret=link.network.secret,
                is_dialer=link.network.is_dialer(),
                is_primary=self.is_primary,
                is_crashed_primary=self.is_crashed_primary,
                discards_changes=link.network.discards_changes,
                state=self.state,
                generations=self.generations,
                base=self.base,
                needs_full_sync=self.needs_full_sync,
                size=self.size,
                capacity=disk.capacity(),
            )
        link.send("greeting", greeting=asdict(own))
        peer = Greeting(**link.next_request()["greeting"])
        part = negotiate(own, peer)

        with self.change_on(link):
            link.network.discards_changes = False
            self.set_size(min(own.capacity, peer.capacity))
            self.is_peer_primary = peer.is_primary
            self.is_frozen = False
            self.percent = 0

            if part == Part.SOURCE:
                self.connection, self.state = "WFBitMapS", DiskState.UpToDate
                self.peer_state = min(DiskState(peer.state), DiskState.Consistent)
                in_background(lambda: self.resync(link, disk, are_bitmaps_enough(own, peer)))
            elif part == Part.TARGET:
                self.connection, self.peer_state = "WFBitMapT", DiskState.UpToDate
                self.state = min(self.state, DiskState.Outdated)
            elif own.is_usable():
                self.become_equal(self.generations)
            else:
                self.connection, self.peer_state = "Connected", DiskState.Inconsistent

    def become_equal(self, generations: list[str]) -> None:
        self.connection = "Connected"
        self.state = self.peer_state = DiskState.UpToDate
        self.generations = generations
        self.base = generations[-1]
        self.needs_full_sync = False
        self.bitmap = set()
        self.is_crashed_primary = False
        self.differing_bytes = 0
        if self.disk and not self.is_primary:
            self.disk.clear_activity()

    def declare_equal(self, link: Link, generations: list[str]) -> None:
        with self.traffic:
            link.call("equal", generations=generations)
        with self.change_on(link):
            self.become_equal(generations)

    def list_used_chunks(self, link: Link, disk: Disk) -> list[int]:
        with self.traffic:
            return sorted({*disk.used_chunks(), *link.call("list")["offsets"]})

    def list_marked_chunks(self, link: Link) -> list[int]:
        with self.traffic:
            return sorted({*self.bitmap, *link.call("bitmap")["offsets"]})

    def compare(self, link: Link, disk: Disk, offsets: list[int], on_difference: Callable[[int], object]) -> None:
        """Calls a function with the offset of each chunk that differs, while no write runs."""
        for done, offset in enumerate(offsets):
            percent = done * 20 // len(offsets) * 5
            with self.traffic:
                link.send("digest", offset=offset, percent=percent)
                if disk.digest(offset) != link.next_answer()["digest"]:
                    on_difference(offset)
            self.note_progress(link, percent)

    def note_progress(self, link: Link, percent: int) -> None:
        if percent != self.percent:
            with self.change_on(link):
                self.percent = percent

    def resync(self, link: Link, disk: Disk, is_partial: bool) -> None:
        sent: list[int] = []

        def send(offset: int) -> None:
            link.call("write", disk.read(offset, CHUNK_BYTES), offset=offset)
            sent.append(offset)

        with self.using(link):
            with self.traffic:
                link.call("resync")
            with self.change_on(link):
                self.connection, self.peer_state = "SyncSource", DiskState.Inconsistent

            offsets = self.list_marked_chunks(link) if is_partial else self.list_used_chunks(link, disk)
            self.compare(link, disk, offsets, send)
            self.log(f"resync of {len(offsets)} {'marked' if is_partial else 'used'} chunks has sent {len(sent)}")
            self.declare_equal(link, self.generations)

    def count_differences(self, link: Link, disk: Disk) -> None:
        with self.using(link):
            differing: list[int] = []
            self.compare(link, disk, self.list_used_chunks(link, disk), differing.append)
            with self.change_on(link):
                self.bitmap |= set(differing)
                self.connection, self.differing_bytes = "Connected", len(differing) * CHUNK_BYTES

    def handle(self, link: Link, disk: Disk, request: Message) -> None:
        kind = request["kind"]
        if kind == "role":
            with self.change_on(link):
                require(not (self.is_primary and request["is_primary"]), "both nodes are primary")
                self.is_peer_primary = request["is_primary"]
        elif kind == "write":
            # A write that is acknowledged must be on the disk before this node can be promoted.
            with self.changed:
                if self.link is not link:
                    raise LinkLost
                disk.write(request["offset"], request["data"])
                self.written_bytes += len(request["data"])
            link.send("answer")
        elif kind == "list":
            link.send("answer", offsets=disk.used_chunks())
        elif kind == "bitmap":
            link.send("answer", offsets=sorted(self.bitmap))
        elif kind == "digest":
            self.note_progress(link, request["percent"])
            link.send("answer", digest=disk.digest(request["offset"]))
        elif kind == "resync":
            require(self.run_handler("before-resync-target") == 0, "the handler forbids the resync")
            with self.change_on(link):
                self.connection, self.state = "SyncTarget", DiskState.Inconsistent
            link.send("answer")
        elif kind == "equal":
            with self.change_on(link):
                self.become_equal(request["generations"])
            link.send("answer")
        elif kind == "resize":
            with self.change_on(link):
                self.set_size(min(disk.capacity(), request["capacity"]))
            link.send("answer", size=self.size)
