"""Sends requests at a steady rate from the rig's client, and records what became of each."""

import contextlib
import ctypes
import http.client
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

REQUEST_SECS_MAX = 4
CLONE_NEWNET = 0x40000000

# A site has returned only if it then answers for this long.
STEADY_SECS = 3


@dataclass(frozen=True)
class Page:
    address: str
    port: int
    host: str
    path: str


@dataclass(frozen=True)
class Request:
    began: float
    ended: float
    succeeded: bool


@dataclass
class Record:
    """The requests for one page. It is complete once the traffic has ended."""

    requests: list[Request] = field(default_factory=list)

    def since(self, start: float) -> list[Request]:
        chosen = [request for request in self.requests if request.began >= start]
        if not chosen:
            raise RuntimeError("no request was sent")
        return sorted(chosen, key=lambda request: request.began)

    def describe_failures(self, start: float) -> str:
        requests = self.since(start)
        failed = sum(not request.succeeded for request in requests)
        return f"{100 * failed / len(requests):.1f} % fail ({failed} of {len(requests)})"

    def describe_return(self, start: float) -> str:
        """Says how long after `start` the page answered again, without failing any more."""
        requests = self.since(start)
        last_failure = max((r.began for r in requests if not r.succeeded), default=start)
        if requests[-1].began - last_failure < STEADY_SECS:
            return f"Site still fails after {last_failure - start:.0f} s"

        answered = min(r.ended for r in requests if r.began > last_failure)
        return f"Site returns after {answered - start:.1f} s"

    def describe_loss(self, start: float) -> str:
        """Says when the page first failed for longer than a single request may take."""
        failing_since = None
        for request in self.since(start):
            if request.succeeded:
                failing_since = None
            elif failing_since is None:
                failing_since = request.began
            elif request.began - failing_since > REQUEST_SECS_MAX:
                return f"Lost after {failing_since - start:.0f} s"
        return f"Never lost; {self.describe_failures(start)}"


def enter_client_network() -> None:
    """Moves the calling thread into the network namespace of the rig's switch."""
    libc = ctypes.CDLL(None, use_errno=True)
    with open(f"/run/netns/{os.environ['RIG']}-sw", "rb") as namespace:
        if libc.setns(namespace.fileno(), CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "cannot enter the client's network")


def send(page: Page) -> Request:
    began = time.monotonic()
    connection = http.client.HTTPConnection(page.address, page.port, timeout=REQUEST_SECS_MAX)
    try:
        connection.request("GET", page.path, headers={"Host": page.host})
        succeeded = connection.getresponse().status == http.client.OK
    except (OSError, http.client.HTTPException):
        succeeded = False
    finally:
        connection.close()
    return Request(began, time.monotonic(), succeeded)


def answers(page: Page, times: int = 10) -> bool:
    """Whether several requests in a row succeed."""
    with ThreadPoolExecutor(1, initializer=enter_client_network) as pool:
        return all(pool.submit(send, page).result().succeeded for _ in range(times))


@contextlib.contextmanager
def flowing(pages: list[Page], per_second: int) -> Iterator[list[Record]]:
    """Requests each page while the block runs. A request that hangs does not delay the next."""
    records = [Record() for _ in pages]
    has_ended = threading.Event()
    senders = len(pages) * per_second * (REQUEST_SECS_MAX + 1)

    def send_and_record(page: Page, record: Record) -> None:
        record.requests.append(send(page))

    def pace(pool: ThreadPoolExecutor) -> None:
        while not has_ended.wait(1 / per_second):
            for page, record in zip(pages, records, strict=True):
                pool.submit(send_and_record, page, record)

    with ThreadPoolExecutor(senders + 1, initializer=enter_client_network) as pool:
        pacing = pool.submit(pace, pool)
        try:
            yield records
        finally:
            has_ended.set()
            pacing.result()
