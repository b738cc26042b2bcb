"""Drives the flows of `calls`: blocking, or with asyncio."""

import asyncio
import time
from abc import ABC, abstractmethod
from contextlib import closing

from .calls import Answer, Attempt, Flow, Missed, Pause, Read


class Transport(ABC):
    """Sends requests and returns answers."""

    @abstractmethod
    def send(self, attempt: Attempt) -> Answer | Missed:
        """Sends a request and waits for the answer."""

    @abstractmethod
    async def asend(self, attempt: Attempt) -> Answer | Missed:
        """Sends a request and waits for the answer, with asyncio."""

    def read(self, step: Read) -> Answer | Missed:
        """Waits for the next part of a stream."""
        return Missed("this transport has no streams", was_sent=False)

    async def aread(self, step: Read) -> Answer | Missed:
        """Waits for the next part of a stream, with asyncio."""
        return self.read(step)

    def drive[T](self, flow: Flow[T]) -> T:
        """Runs a flow to its end. If the caller is interrupted, the flow is closed at once."""
        with closing(flow):
            try:
                step = next(flow)
                while True:
                    if isinstance(step, Pause):
                        self.pause(step)
                        step = flow.send(None)
                    else:
                        step = flow.send(self.send(step) if isinstance(step, Attempt) else self.read(step))
            except StopIteration as end:
                result: T = end.value
                return result

    async def adrive[T](self, flow: Flow[T]) -> T:
        """Runs a flow to its end, with asyncio. If the caller is cancelled, the flow is closed at once."""
        with closing(flow):
            try:
                step = next(flow)
                while True:
                    if isinstance(step, Pause):
                        await asyncio.sleep(step.seconds)
                        step = flow.send(None)
                    else:
                        step = flow.send(await (self.asend(step) if isinstance(step, Attempt) else self.aread(step)))
            except StopIteration as end:
                result: T = end.value
                return result

    def pause(self, step: Pause) -> None:
        """Waits before the next attempt."""
        time.sleep(step.seconds)

    def hold_token(self) -> None:  # noqa: B027 - not every transport has tokens
        """Makes the current context keep the token of the caller, for a deferred call."""

    def close(self) -> None:  # noqa: B027 - not every transport has connections
        """Closes the idle connections."""
