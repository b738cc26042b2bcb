"""One client whose token function depends on its caller, and a real server with two tenants."""

import asyncio
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from typing import Any

import pytest
from celery import Celery
from harness import LONGEST, PASS, Run, Server

from codeq import Codeq, Unavailable

TENANTS = ["acme", "globex"]
SCOPES = [f"codeq:{name}" for name in ("claim", "heartbeat", "abandon", "nack", "result")]

tenant = ContextVar[str]("tenant")


def server_of_tenants(servers: Run) -> Server:
    """Starts a server on which the name of each tenant is its token."""
    tokens = [
        {"token": name, "subject": name, "raw": {"tenantId": name}, "scopes": SCOPES, "eventTypes": ["*"]} for name in TENANTS
    ]
    file, flags = servers.file("tenants.json", {"tokens": tokens}), []
    for role in ("producer", "worker"):
        flags += [f"--auth-{role}-provider", "static", f"--auth-{role}-config-file", file]
    return servers.own_server(*flags)


@pytest.fixture(scope="module")
def server(servers: Run) -> Iterator[Server]:
    with servers.scene("tenants"):
        yield server_of_tenants(servers)


def payloads_by_tenant(server: Server, queue: str) -> list[list[Any]]:
    return [[task.payload for task in Codeq(server.url, name).find(queue=queue, with_data=True)] for name in TENANTS]


def test_threads_keep_their_tenants(server: Server) -> None:
    local = threading.local()
    app = Codeq(server.url, lambda: local.tenant)

    def create(name: str) -> None:
        local.tenant = name
        app.create("threads", name)

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(create, TENANTS * 100))
    assert payloads_by_tenant(server, "threads") == [[name] * 100 for name in TENANTS]


@pytest.mark.parametrize("is_expired", [False, True])
def test_coroutines_share_a_request_with_their_token_and_renew_it_alone(servers: Run, server: Server, is_expired: bool) -> None:
    queue, expired = f"coroutines.{is_expired}", set(range(6) if is_expired else ())
    proxy = servers.proxy(server, lambda _: PASS)
    caller = ContextVar[int]("caller")

    def token() -> str:
        if caller.get() in expired:
            expired.remove(caller.get())
            return "expired"
        return tenant.get()

    app = Codeq(proxy.url, token)

    async def create(number: int, name: str) -> None:
        with tenant.set(name), caller.set(number):
            await app.acreate(queue, name)

    async def create_all() -> None:
        await asyncio.gather(*map(create, range(100), TENANTS * 50, strict=True))

    asyncio.run(create_all())
    assert payloads_by_tenant(server, queue) == [[name] * 50 for name in TENANTS]
    assert any("/batch" in call.path for call in proxy.calls)


def test_a_worker_calls_the_function_outside_of_its_event_loop(server: Server) -> None:
    def token() -> str:
        # Django's database refuses a thread with a running loop.
        with pytest.raises(RuntimeError):
            asyncio.get_running_loop()
        return "globex"

    app = Codeq(server.url, token)

    @app.task()
    def outside() -> int:
        return 1

    with app.worker(slots=1):
        assert outside.create().result(LONGEST) == 1


def test_greenlets_keep_their_tenants(server: Server) -> None:
    program = f"""
from gevent import joinall, local, monkey, spawn
monkey.patch_all()
from codeq import Codeq
own = local.local()
app = Codeq({server.url!r}, lambda: own.tenant)
def create(name):
    own.tenant = name
    app.create("greenlets", name)
joinall([spawn(create, name) for name in {TENANTS} * 20], raise_error=True)
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=LONGEST)
    assert payloads_by_tenant(server, "greenlets") == [[name] * 20 for name in TENANTS]


def test_a_caller_without_a_token_does_not_get_that_of_another(server: Server) -> None:
    app = Codeq(server.url, tenant.get, retry_for=0)
    with tenant.set("acme"):
        app.create("alone", "acme")
    with pytest.raises(Unavailable, match="cannot get the token: LookupError"):
        app.create("alone", "nobody")


def test_a_worker_in_the_background_has_the_tenant_of_its_start(server: Server) -> None:
    app = Codeq(server.url, lambda: tenant.get("acme"))

    @app.task()
    def switch() -> str:
        before = tenant.get()
        tenant.set("acme")
        return before

    with tenant.set("globex"), app.worker(slots=1):
        assert [switch.create().result(LONGEST) for _ in range(2)] == ["globex"] * 2
    assert payloads_by_tenant(server, "switch") == [[], [{}, {}]]


def test_celery_publishes_and_acknowledges_in_the_right_tenant(server: Server) -> None:
    options = {"token": lambda: tenant.get("acme")}
    with Celery(broker=server.url.replace("http", "codeq")) as celery:
        celery.conf.update(broker_transport="codeq.celery:Transport", broker_transport_options=options)
        for name in TENANTS:
            with tenant.set(name):
                celery.send_task(name, queue="celery")
        assert list(map(len, payloads_by_tenant(server, "celery"))) == [1, 1]
        with tenant.set("globex"), celery.connection() as connection:
            message = connection.SimpleQueue("celery").get(timeout=LONGEST)
            with tenant.set("acme"):
                message.ack()
    states = [task.state for name in TENANTS for task in Codeq(server.url, name).find(queue="celery")]
    assert (message.headers["task"], states) == ("globex", ["READY", "COMPLETED"])
