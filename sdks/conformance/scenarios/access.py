"""Tokens, and requests that a server or a proxy does not admit."""

import re
from pathlib import Path

from harness import (
    PASS,
    Answer,
    Call,
    Run,
    Server,
    Treatment,
    expect,
    expect_equal,
    problem,
    until,
)

from .catalog import scenario
from .steps import ENDLESS_MS, LEASE_MS, completed, returns, sleeps, work


@scenario
def token(run: Run) -> None:
    """Sends the token, and reports that the server does not accept a wrong one."""
    server = guarded_server(run)
    subject = run.subject(server.url, "secret")
    work(subject, run.queue)
    expect_equal(subject.result(subject.create(run.queue, returns({"known": True}))).get("result"), {"known": True}, "result")
    for given, code in [("wrong", "invalid_credentials"), ("", "missing_credentials")]:
        stranger = run.subject(server.url, given)
        reply = stranger.reply(stranger.send("create", queue=run.queue, payload={}))
        expect_equal((reply.get("code"), reply.get("definite")), (code, True), f"reply with the token {given!r}")


@scenario
def application_token(run: Run) -> None:
    """Declares schedules, works, and creates a task in a handler, all with the generated token of an application."""
    folder = run.credentials()
    server = run.own_server("--config", str(folder / "codeq.yaml"), "--auth-strict")
    server.token = (folder / "admin.token").read_text().strip()
    subject = run.subject(server.url, token_file=str(folder / "application.token"))
    schedule = {"queue": f"{run.queue}.scheduled", "name": "hourly", "intervalMs": ENDLESS_MS, "payload": {}}
    subject.ask("work", queues=[run.queue], slots=1, leaseMs=LEASE_MS, owner="shop", schedules=[schedule])
    (declared,) = until(lambda: server.get("/v1/codeq/schedules")["schedules"], "the worker declares its schedule")
    expect_equal((declared["name"], declared.get("owner")), ("hourly", "shop"), "name and owner of the schedule")
    first = subject.create(run.queue, {"act": "create", "queue": run.queue, "payload": returns({"sent": True})}, maxAttempts=1)
    expect_equal(completed(subject, completed(subject, first)["task"]), {"sent": True}, "result of the task from the handler")


@scenario
def token_file(run: Run) -> None:
    """Reads a renewed token from its file, and loses no outcome when the former one expires."""
    valid = "first"

    def treat(call: Call) -> Treatment:
        return PASS if call.authorization == f"Bearer {valid}" else problem(401, "token_expired")

    path = run.file("token", "first\n")
    subject = run.subject(run.proxy(run.server, treat).url, token_file=path)
    work(subject, run.queue)
    running = subject.create(run.queue, sleeps(1_000, {"kept": True}), maxAttempts=1)
    subject.event("started", running)
    renewed = Path(run.file("renewed", ""))
    renewed.write_bytes("other\r\n".encode("utf-8-sig"))  # As an editor of Windows saves it.
    renewed.replace(path)
    valid = "other"
    run.server.wait_state(running, "COMPLETED")
    expect_equal(completed(subject, subject.create(run.queue, returns({"renewed": True}))), {"renewed": True}, "result")
    expect_equal(subject.events("ended"), [], "ends of the worker")


@scenario
def worker_refused(run: Run) -> None:
    """Tells the program why its worker has ended if the server refuses the token."""
    subject = run.subject(guarded_server(run).url, "wrong")
    reply = subject.reply(subject.send("work", queues=[run.queue], slots=1, leaseMs=LEASE_MS))
    expect_equal(reply.get("code") or subject.event("ended", "").members.get("code"), "invalid_credentials", "code")


@scenario
def proxy_refusals(run: Run) -> None:
    """Reports at once that a proxy has redirected or refused a request, and that it had no effect."""

    def treat(call: Call) -> Treatment:
        status = re.search(rb"status-(\d+)", call.body)
        if not status:
            return PASS
        headers = {"Content-Type": "text/html", "Location": proxy.url.replace("http:", "https:") + call.path}
        return Treatment(answer=Answer(int(status[1]), headers, b"<html><body>This is the proxy.</body></html>"))

    proxy = run.proxy(run.server, treat)
    subject = run.subject(proxy.url)
    for status in (308, 401, 413):
        payload = f"status-{status}"
        reply = subject.reply(subject.send("create", queue=run.queue, payload=payload))
        expect_equal((reply.get("code"), reply.get("definite")), ("unexpected_response", True), f"reply after status {status}")
        count = sum(payload.encode() in call.body for call in proxy.calls)
        expect(count <= 2, f"the subject sent {count} requests that got status {status}")
    subject.create(run.queue, {})


def guarded_server(run: Run) -> Server:
    """Starts a server that accepts only the token `secret`."""
    common = {"token": "secret", "subject": "conformance", "raw": {"tenantId": "conformance"}}
    scopes = ["codeq:claim", "codeq:heartbeat", "codeq:abandon", "codeq:nack", "codeq:result"]
    producer = run.file("producer.json", common)
    worker = run.file("worker.json", {**common, "scopes": scopes, "eventTypes": ["*"]})
    settings = ["--auth-producer-provider", "static", "--auth-producer-config-file", producer]
    return run.own_server(*settings, "--auth-worker-provider", "static", "--auth-worker-config-file", worker)
