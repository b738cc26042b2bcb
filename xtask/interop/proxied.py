"""Sends the requests that a proxy's defaults break. Arguments: the proxy's address, and the file of its authority."""

# mypy: disable-error-code="import-not-found, import-untyped"

import json
import ssl
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any

import grpc
from reflection import call

SILENCE_SECONDS = 65
"""Longer than nginx's default time limits."""


@dataclass
class Proxy:
    """A client of the proxy."""

    address: str
    authority: str

    def send(self, path: str, body: object = None) -> HTTPResponse:
        """Returns when the headers of the response have arrived."""
        connection = HTTPSConnection(self.address, context=ssl.create_default_context(cafile=self.authority), timeout=120)
        method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
        connection.request(method, f"/v1/codeq{path}", text, {"content-type": "application/json"})
        return connection.getresponse()

    def create(self, queue: str) -> str:
        """Returns the ID of a new task."""
        return str(json.load(self.send("/tasks", {"command": queue, "payload": 1}))["id"])

    def channel(self) -> Any:
        """Opens a channel of gRPC."""
        return grpc.secure_channel(self.address, grpc.ssl_channel_credentials(Path(self.authority).read_bytes()))


def large_body(proxy: Proxy) -> None:
    """A request of 3 MB passes."""
    tasks = [{"command": "large", "payload": "x" * 100_000}] * 30
    response = proxy.send("/tasks/batch", {"tasks": tasks})
    assert response.status == 200, response.status
    assert all("task" in result for result in json.load(response)["results"])


def long_claim(proxy: Proxy) -> None:
    """A claim waits for 30 s."""
    response = proxy.send("/tasks/claim", {"commands": ["empty"], "waitSeconds": 30})
    assert response.status == 204, response.status


def long_read(proxy: Proxy) -> None:
    """A read waits for 60 s."""
    response = proxy.send(f"/tasks/{proxy.create('unclaimed')}?waitSeconds=60")
    assert response.status == 200, response.status


def events(proxy: Proxy) -> None:
    """An event stream delivers a single event."""
    with proxy.send("/events?command=watched") as stream:
        task = proxy.create("watched")
        deadline = time.monotonic() + 60
        for line in stream:
            assert time.monotonic() < deadline, "the proxy holds the event back"
            if task.encode() in line:
                return
    raise AssertionError("the stream has ended without the event")


def long_stream(proxy: Proxy) -> None:
    """A gRPC stream carries 4 MB, and stays open while it is silent for 65 s."""
    count = 40

    def requests() -> Iterator[dict[str, Any]]:
        yield {"hello": {"client": "proxied"}}
        for seq in range(1, count + 1):
            if seq == count:
                time.sleep(SILENCE_SECONDS)
            yield {"create": {"seq": seq, "command": "streamed", "payload": b"x" * 100_000}}

    with proxy.channel() as channel:
        responses = call(channel, "producerpb.ProducerStream", "Stream", requests())
        created = [response.create_ack.seq for response in responses if response.create_ack.ok]
    assert sorted(created) == list(range(1, count + 1)), created


def main(address: str, authority: str) -> None:
    """Runs the checks side by side, because most of them wait."""
    proxy = Proxy(address, authority)
    checks = [large_body, long_claim, long_read, events, long_stream]
    with ThreadPoolExecutor(len(checks)) as threads:
        for check, result in [(check, threads.submit(check, proxy)) for check in checks]:
            result.result()
            sys.stdout.write(f"nginx: {check.__doc__}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
