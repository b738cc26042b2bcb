"""Runs the shop as in production. It needs an empty database in DATABASE_URL, and the program codeq in CODEQ_PROGRAM."""

import email
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import pytest
from aiosmtpd.controller import Controller
from harness import LONGEST, LOOPBACK, Run, free_ports, until

from codeq import Codeq
from shop.database import transaction

SHOP = Path(__file__).parent
PROGRAM = os.environ["CODEQ_PROGRAM"]
CUSTOMERS = [f"customer-{number}@example.org" for number in range(5)]
UNKNOWN = "nobody@example.org"
ROUND = 60
"""Number of orders between two disturbances."""


class Mailbox:
    """A mail server that defers the first attempt of every seventh message, and does not know one address."""

    def __init__(self) -> None:
        self.attempts: Counter[str] = Counter()
        self.subjects: list[str] = []

    async def handle_RCPT(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str:
        envelope.rcpt_tos.append(address)
        return "550 no such user" if address == UNKNOWN else "250 OK"

    async def handle_DATA(self, _server: Any, _session: Any, envelope: Any) -> str:
        subject = email.message_from_bytes(envelope.content)["Subject"]
        self.attempts[subject] += 1
        if self.attempts[subject] == 1 and len(self.attempts) % 7 == 0:
            return "451 try again later"
        self.subjects.append(subject)
        return "250 OK"


class Shop:
    """The servers and the programs of the shop."""

    def __init__(self, run: Run, stack: ExitStack) -> None:
        self._stack, credentials, (smtp, port) = stack, run.credentials(), free_ports(2)
        self.cluster = run.cluster("--config", str(credentials / "codeq.yaml"), "--auth-strict")
        self.admin = Codeq(self.cluster.urls, token_file=credentials / "admin.token")
        self._environment = os.environ | {"CODEQ_ENDPOINTS": self.cluster.urls, "SMTP_SERVER": f"{LOOPBACK}:{smtp}"}
        self._environment["CODEQ_TOKEN_FILE"] = str(credentials / "admin.token")
        assert self.start(sys.executable, "-m", "shop.policies").wait(LONGEST) == 0
        with transaction() as db:
            db.execute((SHOP / "schema.sql").read_bytes() + subprocess.check_output([PROGRAM, "relay", "--print-schema"]))
        self.mailbox = Mailbox()
        mail_server = Controller(self.mailbox, LOOPBACK, smtp, ready_timeout=LONGEST)
        mail_server.start()
        stack.callback(mail_server.stop)

        self._environment["CODEQ_TOKEN_FILE"] = str(credentials / "application.token")
        self.start(PROGRAM, "relay")
        self.worker = self.start_worker()
        self.start(sys.executable, "-m", "uvicorn", "shop.web:web", "--port", str(port), "--log-level", "warning")
        transport = httpx.HTTPTransport(retries=10, limits=httpx.Limits(max_keepalive_connections=0))
        self.web = httpx.Client(base_url=f"http://{LOOPBACK}:{port}", transport=transport, timeout=LONGEST)

    def start(self, *command: str) -> subprocess.Popen[bytes]:
        process = self._stack.enter_context(subprocess.Popen(command, cwd=SHOP.parent, env=self._environment))
        self._stack.callback(process.kill)
        return process

    def start_worker(self) -> subprocess.Popen[bytes]:
        return self.start(sys.executable, "-m", "codeq", "worker", "shop.worker:app", "--schedule-owner", "shop")

    def call(self, method: str, path: str, **body: object) -> Any:
        answer = self.web.request(method, path, json=body or None).raise_for_status()
        return answer.json() if answer.content else None

    def trade(self, first: int) -> None:
        """Places orders, while the names and the prices of the products change."""
        for number in range(first, first + ROUND):
            product = number % 3
            self.call("PUT", f"/products/{product}", name=f"lamp model{number}", cents=100 + number)
            self.call("POST", "/orders", customer=CUSTOMERS[number % len(CUSTOMERS)], product=product)

    def ended(self, statement: str) -> Any:
        return until(lambda: "result" in (found := self.call("GET", f"/statements/{statement}")) and found, "the statement ends")


@pytest.fixture
def shop() -> Iterator[Shop]:
    with Run(PROGRAM, []) as run, run.scene("shop"), ExitStack() as stack:
        yield Shop(run, stack)


def spent(customers: list[str]) -> int:
    """Returns the sum of the orders that the test places for these customers."""
    return sum(100 + number for number in range(4 * ROUND) if CUSTOMERS[number % len(CUSTOMERS)] in customers)


def test_the_totals_are_exact_through_a_deployment_and_a_lost_leader(shop: Shop) -> None:
    shop.trade(0)
    with ThreadPoolExecutor(1) as customers:
        trade = customers.submit(shop.trade, ROUND)
        old, shop.worker = shop.worker, shop.start_worker()
        until(lambda: sum(len(each.instances) for each in shop.admin.workers()) == 2, "the new worker runs")
        old.terminate()
        assert old.wait(LONGEST) == 0
        trade.result()
        trade = customers.submit(shop.trade, 2 * ROUND)
        until(lambda: len(shop.mailbox.subjects) > 2 * ROUND, "further orders are confirmed")
        shop.cluster.leader().kill()
        trade.result()
    shop.trade(3 * ROUND)
    assert shop.web.post("/orders", json={"customer": UNKNOWN, "product": 99}).status_code == 404

    check_statements(shop)
    check_report(shop)
    check_mails(shop)
    for number in range(4 * ROUND - 3, 4 * ROUND):
        until(lambda: shop.call("GET", f"/products?text=model{number}") == [number % 3], "the last name is indexed")  # noqa: B023


def check_statements(shop: Shop) -> None:
    first, second = CUSTOMERS[:2]
    with transaction() as db:
        db.execute("LOCK TABLE orders")  # The statements start, and cannot end.
        cancelled, waiting, other = (
            shop.call("POST", f"/customers/{each}/statements")["statement"] for each in (first, first, second)
        )
        until(lambda: shop.admin.get(other).state == "LEASED", "the other customer's statement runs")
        assert [shop.admin.get(each).state for each in (cancelled, waiting)] == ["LEASED", "READY"]
        shop.call("DELETE", f"/statements/{cancelled}")
    assert shop.ended(cancelled)["state"] == "CANCELLED"
    for statement, customer in ((waiting, first), (other, second)):
        assert shop.ended(statement)["result"] == {"orders": 4 * ROUND // len(CUSTOMERS), "cents": spent([customer])}
        assert shop.web.delete(f"/statements/{statement}").status_code == 409
        assert shop.admin.artifact(statement, "orders.csv").count(b"\n") == 1 + 4 * ROUND // len(CUSTOMERS)


def check_report(shop: Shop) -> None:
    assert [(each.name, each.owner) for each in shop.admin.schedules.list()] == [("nightly", "shop")]
    batch = shop.admin.schedules.run("report.plan", "nightly").batch_id or ""
    until(lambda: shop.admin.batches.get(batch).state == "SUCCEEDED", "the report is written")
    with transaction() as db:
        latest = db.execute("SELECT customers, cents FROM reports ORDER BY until DESC").fetchone()
    assert latest == (len(CUSTOMERS), spent(CUSTOMERS))


def check_mails(shop: Shop) -> None:
    refused = shop.call("POST", "/orders", customer=UNKNOWN, product=0)["order"]
    [failed] = until(lambda: list(shop.admin.find(queue="mail", state="FAILED", with_data=True)), "the unknown address fails")
    assert (failed.payload, failed.attempts) == ({"order": refused}, 1)
    until(lambda: not list(shop.admin.find(queue="mail", state=["DELAYED", "READY", "LEASED"])), "all mails are sent")
    assert sorted(shop.mailbox.subjects) == sorted(f"Order {number}" for number in range(1, 4 * ROUND + 1))
    assert max(shop.mailbox.attempts.values()) == 2
