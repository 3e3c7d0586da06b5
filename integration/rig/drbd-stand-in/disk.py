"""One copy: its data, and the metadata that survives a power cut."""

import errno
import hashlib
import json
import os
from dataclasses import asdict, dataclass, field
from enum import IntEnum

import loops

# Copies are compared in pieces of this size.
CHUNK_BYTES = 1 << 20

# The metadata is one block, so that it is written whole or not at all.
METADATA_BYTES = 4096
GENERATIONS_MAX = 200

# The activity log follows it, with one byte for each chunk.
ACTIVITY_OFFSET = METADATA_BYTES


def chunks_of(offset: int, length: int) -> set[int]:
    """Returns the offsets of the chunks that a range touches."""
    return set(range(offset - offset % CHUNK_BYTES, offset + length, CHUNK_BYTES))


class DiskState(IntEnum):
    """DRBD's names, in DRBD's order."""

    Diskless = 0
    Inconsistent = 1
    Outdated = 2
    DUnknown = 3
    Consistent = 4
    UpToDate = 5

    def is_behind(self) -> bool:
        return self in (DiskState.Inconsistent, DiskState.Outdated)


@dataclass
class Metadata:
    state: int = DiskState.Inconsistent
    is_peer_behind: bool = False
    was_primary: bool = False
    size: int = 0
    # One is added whenever a primary continues without its peer. A new copy has none.
    generations: list[str] = field(default_factory=list)
    # The generation in which the copy was last equal to its peer's. The bitmap has the changes since then.
    base: str = ""
    needs_full_sync: bool = False

    def store(self, device: str) -> None:
        self.generations = self.generations[-GENERATIONS_MAX:]
        with loops.backing_file(device).open("r+b", buffering=0) as file:
            file.write(json.dumps(asdict(self)).encode().ljust(METADATA_BYTES))
            os.fdatasync(file.fileno())

    @staticmethod
    def load(device: str) -> "Metadata":
        with loops.backing_file(device).open("rb") as file:
            return Metadata(**json.loads(file.read(METADATA_BYTES)))


class Disk:
    """Works on the files behind the loop devices, because those show where nothing was ever written.

    It never flushes the data. As with DRBD, swarmd must have made that file synchronous.
    """

    def __init__(self, data_device: str, meta_device: str) -> None:
        self.data_device = data_device
        self.meta_device = meta_device
        self.metadata = Metadata.load(meta_device)
        self.file = loops.backing_file(data_device).open("r+b", buffering=0)
        # Pages that were read ahead would count as data.
        os.posix_fadvise(self.file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)

        # The chunks that this copy has written as the primary. After a power cut, any of them may differ.
        self.meta_file = loops.backing_file(meta_device).open("r+b", buffering=0)
        flags = os.pread(self.meta_file.fileno(), self.capacity() // CHUNK_BYTES + 1, ACTIVITY_OFFSET)
        self.activity = {index * CHUNK_BYTES for index, flag in enumerate(flags) if flag}

    def log_activity(self, chunks: set[int]) -> None:
        self.store_flags(chunks - self.activity, b"\1")
        self.activity |= chunks

    def clear_activity(self) -> None:
        self.store_flags(self.activity, b"\0")
        self.activity = set()

    def store_flags(self, chunks: set[int], flag: bytes) -> None:
        for offset in chunks:
            os.pwrite(self.meta_file.fileno(), flag, ACTIVITY_OFFSET + offset // CHUNK_BYTES)
        if chunks:
            os.fdatasync(self.meta_file.fileno())

    def capacity(self) -> int:
        return loops.size(self.data_device)

    def update(self, metadata: Metadata) -> None:
        if metadata != self.metadata:
            metadata.store(self.meta_device)
            self.metadata = metadata

    def read(self, offset: int, length: int) -> bytes:
        return os.pread(self.file.fileno(), length, offset)

    def write(self, offset: int, data: bytes) -> None:
        if os.pwrite(self.file.fileno(), data, offset) != len(data):
            raise OSError(errno.EIO, "short write")

    def digest(self, offset: int) -> str:
        return hashlib.sha256(self.read(offset, CHUNK_BYTES)).hexdigest()

    def used_chunks(self) -> list[int]:
        """Returns the offsets of the chunks that may hold anything but zeros."""
        offsets: list[int] = []
        position = 0
        while True:
            try:
                position = os.lseek(self.file.fileno(), position, os.SEEK_DATA)
            except OSError as error:
                if error.errno == errno.ENXIO:
                    return offsets
                raise
            offsets.append(position - position % CHUNK_BYTES)
            position = offsets[-1] + CHUNK_BYTES
