"""Reports the outcomes of attempts. Those that arrive together, or during a request, share one request."""

import asyncio
import logging
from typing import TYPE_CHECKING

from .. import attempts
from ..attempts import Report, Settled
from ..batching import BATCH_MAX, fitting
from ..calls import pause
from ..capacity import Waiting
from ..errors import NO_CAPACITY, Error, OutcomeUnknown, Refused
from ..http.waiting import resolve

if TYPE_CHECKING:
    from ..app import Codeq

log = logging.getLogger("codeq")

SENDERS_MAX = 4
GATHER = 0.001
"""Time in seconds for which outcomes are gathered before a request."""


class Reports:
    """The outcomes that are on their way to the server."""

    def __init__(self, app: Codeq) -> None:
        """Sends to the servers of `app`."""
        self._app = app
        self._unsent: list[tuple[Report, asyncio.Future[Settled | Error]]] = []
        self._senders: set[asyncio.Task[None]] = set()
        self._is_gathering = False

    async def send(self, report: Report, waiting: Waiting | None = None) -> Settled | Error:
        """Returns the answer of the server. Repeats the report while the server has no capacity, until `waiting` ends.

        It waits here and not in a sender, which would delay the outcomes that the server accepts.
        """
        tries = 0
        while isinstance(answer := await self._enqueue(report), Refused) and answer.code in NO_CAPACITY:
            tries += 1
            if tries == 1:
                log.warning("task %s: the outcome is repeated until the server has space: %s", report.task_id, answer)
            rest = max(answer.problem.retry_after or 0, pause(tries))
            if waiting is None:
                await asyncio.sleep(rest)
            elif not await self._app._transport.adrive(waiting.pause(rest)):
                break
        return answer

    def _enqueue(self, report: Report) -> asyncio.Future[Settled | Error]:
        answer: asyncio.Future[Settled | Error] = asyncio.get_running_loop().create_future()
        self._unsent.append((report, answer))
        self._start_sender()
        return answer

    def close(self) -> None:
        """Gives up the outcomes that are not reported yet."""
        self._unsent.clear()
        for sender in self._senders:
            sender.cancel()

    def _start_sender(self) -> None:
        if self._unsent and not self._is_gathering and len(self._senders) < SENDERS_MAX:
            self._is_gathering = True
            sender = asyncio.create_task(self._send_batch())
            self._senders.add(sender)
            sender.add_done_callback(self._on_sent)

    def _on_sent(self, sender: asyncio.Task[None]) -> None:
        self._senders.discard(sender)
        self._start_sender()

    async def _send_batch(self) -> None:
        await asyncio.sleep(GATHER)
        count = len(fitting([report.text for report, _ in self._unsent[:BATCH_MAX]]))
        batch, self._unsent = self._unsent[:count], self._unsent[count:]
        self._is_gathering = False
        self._start_sender()
        try:
            answers = await self._app._transport.adrive(attempts.report(self._app._calls, [report for report, _ in batch]))
        except Exception as error:
            answers = [OutcomeUnknown(repr(error))] * len(batch)
        for (_, answer), settled in zip(batch, answers, strict=True):
            resolve(answer, settled)
