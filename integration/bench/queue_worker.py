"""The worker of `replicated_failover.py`. It keeps three kinds of connections to PostgreSQL.

- One waits for the notification of a new job, in a blocking read.
- Those of a pool take turns at doing the jobs.
- One writes a row, and then keeps it locked in an open transaction.

Like most clients, it has neither read timeouts nor keep-alives, and connects again only after an
error. It speaks the protocol itself, so that its image needs nothing but Python.
"""

import contextlib
import itertools
import socket
import struct
import threading
import time
from collections.abc import Callable

DATABASE = ("db", 5432)
PROTOCOL_VERSION = 3 << 16
POOL_SIZE = 4
CONNECT_SECS_MAX = 2
RETRY_SECS = 0.2

# The types of the server's messages.
ERROR = b"E"
NOTIFICATION = b"A"
READY = b"Z"


class Connection:
    """A session with a server that asks for no password. Every failure is an `OSError`."""

    def __init__(self) -> None:
        self.stream = socket.create_connection(DATABASE, CONNECT_SECS_MAX)
        self.stream.settimeout(None)
        self.send(b"", struct.pack("!I", PROTOCOL_VERSION) + b"user\0postgres\0\0")
        self.wait_for(READY)

    def send(self, kind: bytes, body: bytes) -> None:
        self.stream.sendall(kind + struct.pack("!I", len(body) + 4) + body)

    def receive(self, count: int) -> bytes:
        received = b""
        while len(received) < count:
            part = self.stream.recv(count - len(received))
            if not part:
                raise ConnectionError("the server has closed the connection")
            received += part
        return received

    def wait_for(self, wanted: bytes) -> None:
        while True:
            kind, length = struct.unpack("!cI", self.receive(5))
            body = self.receive(length - 4)
            if kind == ERROR:
                raise ConnectionError(body)
            if kind == wanted:
                return

    def execute(self, statements: str) -> None:
        self.send(b"Q", statements.encode() + b"\0")
        self.wait_for(READY)

    def close(self) -> None:
        self.stream.close()


class Pool:
    """Uses its connections in turn, and replaces one only when it fails."""

    def __init__(self) -> None:
        self.connections: dict[int, Connection] = {}
        self.turns = itertools.cycle(range(POOL_SIZE))

    def execute(self, statements: str) -> None:
        turn = next(self.turns)
        if turn in self.connections:
            try:
                self.connections[turn].execute(statements)
                return
            except OSError:
                self.connections.pop(turn).close()

        self.connections[turn] = Connection()
        self.connections[turn].execute(statements)


def do_jobs(listener: Connection, pool: Pool) -> None:
    listener.execute("listen jobs")
    while True:
        pool.execute("update jobs set done_at = clock_timestamp() where done_at is null")
        listener.wait_for(NOTIFICATION)


def hold_lock(connection: Connection) -> None:
    # An update alone would read the clock before it waits for the lock.
    connection.execute("select from account for update; update account set written_at = clock_timestamp()")
    connection.execute("begin; update account set written_at = null")

    # This session listens to nothing, so only an error ends the wait.
    connection.wait_for(NOTIFICATION)


def keep_connected(work: Callable[[Connection], None]) -> None:
    while True:
        with contextlib.suppress(OSError), contextlib.closing(Connection()) as connection:
            work(connection)
        time.sleep(RETRY_SECS)


def main() -> None:
    threading.Thread(target=keep_connected, args=(hold_lock,), daemon=True).start()
    pool = Pool()
    keep_connected(lambda listener: do_jobs(listener, pool))


if __name__ == "__main__":
    main()
