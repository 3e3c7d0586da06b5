"""A client of the site, which writes rows and uploads files, and remembers what was acknowledged."""

import hashlib
import itertools
import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from bed import Failure, attempt, require, wait
from hosts import Hosts

HOST = "photos.internal"
FLOATING = "50"
# A request to a machine without power gets no answer.
CONNECT_SECONDS = 3
REQUEST_SECONDS = 30
PAUSE_SECONDS = 0.2


def photo(number: int) -> str:
    return hashlib.shake_128(str(number).encode()).hexdigest(10_000)


def checksum(number: int) -> str:
    return hashlib.md5(photo(number).encode(), usedforsecurity=False).hexdigest()


@dataclass(frozen=True)
class Write:
    action: str
    # The time in nanoseconds at which it was sent, which is also the name of its row and its file.
    sent: int
    acknowledged: int


@dataclass
class Visit:
    """The requests during one step of the drill."""

    began: int = field(default_factory=time.time_ns)
    writes: list[Write] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    def since(self, moment: int) -> list[Write]:
        return [write for write in self.writes if write.sent > moment]

    def await_writes(self) -> None:
        now = time.time_ns()
        wait("the site to take writes", lambda: len(self.since(now)) >= 6)

    def slowest(self) -> float:
        """The longest time that an acknowledged write took, in seconds."""
        return max(write.acknowledged - write.sent for write in self.writes) / 1e9

    def outage(self) -> float:
        """The longest time without an acknowledged write, in seconds."""
        times = [self.began, *(write.acknowledged for write in self.writes)]
        longest = max(later - earlier for earlier, later in itertools.pairwise(times))
        return longest / 1e9


@dataclass
class Contents:
    """What the site says that it has."""

    release: str
    requests_in_session: int
    lines: set[str]

    def has(self, write: Write) -> bool:
        if write.action == "order":
            return f"order {write.sent}" in self.lines
        is_listed = self.is_processed(write) or f"photo {write.sent} -" in self.lines
        return is_listed and f"file {write.sent} {checksum(write.sent)}" in self.lines

    def is_processed(self, write: Write) -> bool:
        return f"photo {write.sent} {checksum(write.sent)}" in self.lines

    def reports(self) -> set[str]:
        return {line for line in self.lines if line.startswith("report ")}


class Visitor:
    """Its ledger is on disk, so that a later run can continue with further steps."""

    def __init__(self, hosts: Hosts) -> None:
        self.hosts = hosts
        self.authority = hosts.directory / "ca.pem"
        self.file = hosts.directory / "ledger.json"
        stored = json.loads(self.file.read_text()) if self.file.exists() else []
        self.ledger = [Write(**write) for write in stored]

    def save(self) -> None:
        self.file.write_text(json.dumps([vars(write) for write in self.ledger]))

    def request(self, action: str, number: int) -> list[str]:
        """Uses HTTPS on the floating address once the site has it."""
        site = [f"http://{self.hosts.address('m1')}:8000"]
        if self.authority.exists():
            site = [f"https://{HOST}", "--cacert", str(self.authority),
                    "--resolve", f"{HOST}:443:{self.hosts.address(FLOATING)}"]
        body = {"order": ["-d", ""], "upload": ["-d", photo(number)]}.get(action, [])
        done = attempt(*self.hosts.outside, "curl", "-fsS", "--noproxy", "*", "-b", "session=1",
                       "--connect-timeout", str(CONNECT_SECONDS),
                       "-m", str(REQUEST_SECONDS),
                       f"{site[0]}/cgi-bin/site/{action}?{number}", *site[1:], *body)
        require(done.returncode == 0 and done.stdout.startswith("release "), done.stderr.strip())
        return done.stdout.splitlines()

    def contents(self) -> Contents:
        """Waits for an answer."""
        answers: list[list[str]] = []

        def answers_now() -> bool:
            try:
                answers.append(self.request("contents", 0))
            except Failure:
                return False
            return True

        wait("the site to answer", answers_now, 2)
        release, requests, *lines = answers[0]
        return Contents(release, int(requests), set(lines))

    def write(self, visit: Visit, ending: threading.Event) -> None:
        for action in itertools.cycle(["order", "upload"]):
            if ending.wait(PAUSE_SECONDS):
                return
            sent = time.time_ns()
            try:
                self.request(action, sent)
            except Failure as error:
                visit.errors.append(f"{time.strftime('%T')} {error}")
            else:
                visit.writes.append(Write(action, sent, time.time_ns()))

    @contextmanager
    def visiting(self) -> Iterator[Visit]:
        """Writes from before the block until the site takes writes after it."""
        visit, ending = Visit(), threading.Event()
        writer = threading.Thread(target=self.write, args=(visit, ending))
        writer.start()
        try:
            visit.await_writes()
            yield visit
            visit.await_writes()
        finally:
            ending.set()
            writer.join()
            self.ledger += visit.writes
            self.save()

    def check(self, restored_from: int | None = None) -> int:
        """Requires every acknowledged write, or those before a backup. Returns how many are lost."""
        contents = self.contents()
        lost = [write for write in self.ledger if not contents.has(write)]
        broken = [one for one in lost if restored_from is None or one.acknowledged < restored_from]
        require(not broken, f"{len(broken)} acknowledged writes are missing: {broken[:5]}")
        self.ledger = [write for write in self.ledger if contents.has(write)]
        self.save()
        return len(lost)

    def await_background_work(self) -> None:
        """The worker must process the last upload, and the scheduled job must run again."""
        earlier_reports = self.contents().reports()
        last = next(write for write in reversed(self.ledger) if write.action == "upload")
        wait("the worker", lambda: self.contents().is_processed(last), 5)
        wait("the scheduled job", lambda: self.contents().reports() - earlier_reports, 10)
