"""Calls the Docker API of an engine or of swarmd, and waits for what it reports."""

import http.client
import json
import socket
import time
from collections.abc import Callable
from typing import Any

POLL_SECS = 0.1
CALL_SECS_MAX = 5
WAIT_SECS_MAX = 180


def call(path: str, url: str, body: object = None) -> Any:
    """Calls the Docker API. Returns None if the call fails."""
    connection = http.client.HTTPConnection("localhost")
    with socket.socket(socket.AF_UNIX) as stream:
        try:
            stream.settimeout(CALL_SECS_MAX)
            stream.connect(path)
            connection.sock = stream
            method, text = ("POST", json.dumps(body)) if body else ("GET", None)
            connection.request(method, url, text, {"Content-Type": "application/json"})
            response = connection.getresponse()
            return json.load(response) if response.status < 300 else None
        except (OSError, http.client.HTTPException):
            return None


def wait(what: str, holds: Callable[[], bool]) -> float:
    """Polls a condition, and returns the time at which it holds."""
    deadline = time.monotonic() + WAIT_SECS_MAX
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {WAIT_SECS_MAX} s: {what}")
        time.sleep(POLL_SECS)
    return time.monotonic()


def read(path: str, url: str) -> Any:
    """Like `call`, but repeats a call that fails, so that silence is never taken for an answer."""
    for _ in range(10):
        answer = call(path, url)
        if answer is not None:
            return answer
        time.sleep(1)
    raise RuntimeError(f"{path} does not answer {url}")
