"""Decides which copy is sent to the other when two devices connect. Both come to the same result."""

from dataclasses import dataclass
from enum import Enum, auto

from disk import DiskState


class Refused(Exception):
    """DRBD would refuse a command or a connection."""


class Part(Enum):
    EQUAL = auto()
    SOURCE = auto()
    TARGET = auto()


@dataclass
class Greeting:
    secret: str
    is_dialer: bool
    is_primary: bool
    is_crashed_primary: bool
    discards_changes: bool
    state: int
    generations: list[str]
    base: str
    needs_full_sync: bool
    size: int
    capacity: int

    def is_usable(self) -> bool:
        return self.state > DiskState.Inconsistent

    def descends_from(self, other: "Greeting") -> bool:
        return not other.generations or other.generations[-1] in self.generations


def choose_source(own: Greeting, peer: Greeting) -> Greeting | None:
    """Returns the side whose data counts, or nothing if the copies are equal."""
    if not own.generations and not peer.generations:
        return None
    if own.generations and peer.generations and set(own.generations).isdisjoint(peer.generations):
        raise Refused("unrelated data")
    if own.is_usable() != peer.is_usable():
        return own if own.is_usable() else peer

    if own.generations[-1:] == peer.generations[-1:]:
        # A primary that lost its power may have written a block to only one of the copies.
        if not own.is_crashed_primary and not peer.is_crashed_primary:
            return None
        return max(own, peer, key=lambda side: (side.is_primary, side.is_crashed_primary, side.is_dialer))

    for newer, older in ((own, peer), (peer, own)):
        if newer.descends_from(older):
            return newer
    if own.discards_changes == peer.discards_changes:
        raise Refused("split brain")
    return peer if own.discards_changes else own


def are_bitmaps_enough(own: Greeting, peer: Greeting) -> bool:
    """Whether a resync covers only the marked chunks. As in DRBD, an older disk of one generation passes."""
    return own.base == peer.base and all(side.is_usable() and not side.needs_full_sync for side in (own, peer))


def negotiate(own: Greeting, peer: Greeting) -> Part:
    if own.secret != peer.secret:
        raise Refused("the secrets differ")
    if own.is_primary and peer.is_primary:
        raise Refused("both nodes are primary")
    if any(side.is_usable() and side.size > min(own.capacity, peer.capacity) for side in (own, peer)):
        raise Refused("a disk is too small")

    source = choose_source(own, peer)
    if source is None:
        return Part.EQUAL

    target = peer if source is own else own
    if not source.is_usable():
        raise Refused("the source is inconsistent")
    if target.is_primary:
        raise Refused("a primary would be overwritten")
    return Part.SOURCE if source is own else Part.TARGET
