"""The result backend: Celery's key-value backend on `values`, with waits at the server and chords without polling."""

from __future__ import annotations

import dataclasses
import logging
import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any
from uuid import uuid4

from celery import states
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError
from celery.exceptions import TimeoutError as ResultTimeout
from celery.result import GroupResult, allow_join_result
from kombu.utils.url import maybe_sanitize_url
from vine import barrier

from ..errors import OutcomeUnknown, Unavailable
from .chords import COMPLETE, Chord, Part
from .legacy import Legacy
from .publishing import caller, nested_group
from .repeats import OUTAGE_MAX
from .settings import Settings
from .threads import has_greenlets
from .values import WAIT_MAX, Stored, Value, Values

log = logging.getLogger("codeq")

CHORD_LIFETIME_MIN = 86400.0
"""Time in seconds that a header may take if `result_expires` is shorter and `result_chord_expires` is not set."""
CALLBACK_PAUSE = 9
"""How many times its own duration passes before `on_interval` runs again. That of `get` reads each pending task of a header."""

Meta = dict[str, Any]
"""The state of a task with its result, as Celery stores it."""


class Backend(KeyValueStoreBackend):
    """The backend of the URLs `codeq://` and `codeqs://` in Celery's setting `result_backend`."""

    supports_autoexpire = True
    supports_native_join = True
    supports_result_compression = True

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        """The options of the broker apply too, unless the backend's own replace them. Raises `ImproperlyConfigured`."""
        super().__init__(app=app, url=url, **options)
        own = app.conf.result_backend_transport_options or {}
        settings = Settings.read((url or "").split(";"), {**app.conf.broker_transport_options, **own})
        client = settings.producer()
        self._values, self._legacy = Values(client, settings.results_queue), Legacy(client, settings.results_queue)
        patient = dataclasses.replace(settings, retry_for=max(settings.retry_for, OUTAGE_MAX)).producer()
        self._outcomes = Values(patient, settings.results_queue)
        """The same values, for a worker that has run a task."""
        self._legacy_chords = Legacy(patient, settings.results_queue)

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    def as_uri(self, include_password: bool = False) -> str:
        """Returns the URLs, by default without their tokens."""
        return ";".join(url if include_password else maybe_sanitize_url(url) for url in self.url.split(";"))

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        """Whether `result_backend_always_retry` applies to an error."""
        return isinstance(exc, Unavailable | OutcomeUnknown)

    # Values

    def get_key_for_task(self, task_id: Any, key: str = "") -> Any:
        """Accepts a `UUID` also with the versions of Celery that do not."""
        return super().get_key_for_task(task_id and str(task_id), key)

    def get(self, key: bytes) -> Value | None:
        """Returns the value of a key."""
        return self.mget([key])[0]

    def mget(self, keys: Sequence[bytes]) -> list[Value | None]:
        """Returns the value of each key."""
        names = [key.decode() for key in keys]
        return [
            found.value if found.version else self._legacy.read(name)
            for name, found in zip(names, self._values.read(names), strict=True)
        ]

    def set(self, key: bytes, value: Value) -> None:
        """Stores a value for the time of `result_expires`."""
        self._values.put(key.decode(), value, self.expires)

    def delete(self, key: bytes) -> None:
        """Deletes a value."""
        self._legacy.delete(key.decode())
        self._values.delete(key.decode())

    def _store_result(self, task_id: str, result: Any, state: str, traceback: Any = None, request: Any = None, **_: Any) -> Any:
        # The inherited method reads first, because a success is final. The server checks that in the same request.
        meta = self._get_result_meta(result=result, state=state, traceback=traceback, request=request)
        key, value = self.get_key_for_task(task_id), self.encode(meta | {"task_id": task_id})
        values = self._values if request is None else self._outcomes
        values.put(key.decode(), value, self.expires, final=state == states.SUCCESS)
        return result

    # Waits

    def wait_for_pending(self, result: Any, *, callback: Any = None, propagate: bool = True, **options: Any) -> Any:
        """Waits for one task, for `AsyncResult.get`."""
        self._ensure_not_eager()
        for _, meta in self.get_many([result.id], **options):
            result._maybe_set_cache(meta)
            if meta["status"] in states.PROPAGATE_STATES and options.get("on_interval"):
                options["on_interval"]()  # Raises the error of a failed parent, as `get` does if the parent fails earlier.
        return result.maybe_throw(propagate=propagate, callback=callback)

    def add_pending_result(self, result: Any, weak: bool = False) -> Any:
        """Waits in the background for `AsyncResult.then`, which Celery supports with gevent and eventlet."""
        callback = caller("celery.result", "then").get("callback") if has_greenlets() else None
        # Each group attaches a barrier to its tasks, whether or not the application waits for it.
        if callback is not None and not isinstance(callback, barrier) and not result.on_ready.ready:
            threading.Thread(target=self._fulfil, args=[result], name="codeq-result", daemon=True).start()
        return result

    def _fulfil(self, result: Any) -> None:
        while not result.on_ready.ready:
            try:
                [(_, meta)] = self.get_many([result.id], interval=WAIT_MAX)
            except (Unavailable, OutcomeUnknown):
                time.sleep(WAIT_MAX)
            else:
                if not result.on_ready.ready:
                    result._maybe_set_cache(meta)
                return

    def get_many(
        self,
        task_ids: Iterable[str],
        *,
        timeout: float | None = None,
        interval: float | None = 0.5,
        on_message: Callable[[Meta], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        max_iterations: int | None = None,
        READY_STATES: frozenset[str] = states.READY_STATES,
        **_: Any,
    ) -> Iterator[tuple[str, Meta]]:
        """Yields tasks as they end. Waits at the server for one of them, and reads the others every `interval` seconds."""
        until, rounds = time.monotonic() + (math.inf if timeout is None else timeout), 0
        pending = dict.fromkeys(task_ids, Stored(None))
        callback_due = wait = 0.0
        while pending:
            # The server waits for the first key, and the last task tends to end last.
            waiting = list(pending)
            keys = [self.get_key_for_task(task_id).decode() for task_id in waiting]
            found = self._values.read(keys[::-1], wait, pending[waiting[-1]].version)[::-1]
            for task_id, key, stored in zip(waiting, keys, found, strict=True):
                value = self._legacy.read(key) if not stored.version and (not rounds or key == keys[-1]) else stored.value
                seen, pending[task_id] = pending[task_id], Stored(value, stored.version)
                if value is not None and value != seen.value:
                    meta = self.decode_result(value)
                    if on_message:
                        on_message(meta)
                    if meta["status"] in READY_STATES:
                        del pending[task_id]
                        yield task_id, meta
            rounds += 1
            if not pending or rounds == max_iterations:
                return
            if on_interval and (begun := time.monotonic()) >= callback_due:
                on_interval()
                callback_due = begun + (time.monotonic() - begun) * (1 + CALLBACK_PAUSE)
            if (left := until - time.monotonic()) <= 0:
                raise ResultTimeout("The operation timed out.")
            wait = min(left, interval or 0.5)

    # Chords

    def apply_chord(self, header_result_args: Sequence[Any], body: Any, **_: Any) -> None:
        """Saves the shape of a header that contains groups, because the body gets their results as nested lists."""
        group_id, results = header_result_args[:2]
        # A header from a generator must not be consumed before its tasks are sent.
        if type(results) in (list, tuple) and any(isinstance(each, GroupResult) for each in results):
            shape = self.encode({"result": self.app.GroupResult(*header_result_args).as_tuple()})
            lifetime = self.expires and self._chord_lifetime and max(self.expires, self._chord_lifetime)
            self._values.put(self.get_key_for_group(group_id).decode(), shape, lifetime)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        """Stores the number of tasks in the header."""
        # Before Celery 5.7, a nested group reports its size under the id of the header, which counts its tasks too. A group that
        # a task adds later has an id of its own. The header is known by the group's options, or else by its saved shape.
        nested = nested_group()
        if nested is not None and (nested.options.get("group_id") == group_id or self.restore_group(group_id, cache=False)):
            return
        self._chord(group_id, self._values).open(chord_size)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        """Makes the chord wait for one more task."""
        self._chord(chord_id, self._outcomes).add(Part(result.id))

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        """Records the end of a task of the header. After the last one, starts the body or fails it."""
        if not request.group or not request.id:
            return
        chord = self._chord(request.group, self._outcomes)
        added = chord.add(Part(request.id, state, request.group_index, self.encode_result(result, state)))
        if added.sum != COMPLETE and not self._legacy_chords.move(chord):
            return
        try:
            if (parts := chord.parts()) is None:
                return
            maybe_signature(request.chord, app=self.app).delay(self._join(request.group, parts))
        except Exception as error:
            log.exception("the chord %s has failed", request.group)
            failure = error if isinstance(error, ChordError) else ChordError(f"Join error: {error!r}")
            self.chord_error_from_stack(maybe_signature(request.chord, app=self.app), failure)
        try:
            chord.close()
        except Exception as error:
            log.warning("cannot delete the values of the ended chord %s; they expire later: %s", request.group, error)

    def _join(self, group_id: str, parts: list[Part]) -> Any:
        """Returns the argument of the body. Raises if a task has failed."""
        if header := self.restore_group(group_id, cache=False):
            _rename_nested_groups(header)
            with allow_join_result():
                return header.join_native(timeout=self.app.conf.result_chord_join_timeout)
        results = [
            self.exception_to_python(part.result) if part.state in states.EXCEPTION_STATES else part.result for part in parts
        ]
        for part, result in zip(parts, results, strict=True):
            if part.state in states.PROPAGATE_STATES:
                raise ChordError(f"Dependency {part.task_id} raised {result!r}") from result
        return results

    def _chord(self, group_id: str, values: Values) -> Chord:
        return Chord(values, self.get_key_for_chord(group_id).decode(), self._chord_lifetime, self)

    @property
    def _chord_lifetime(self) -> float | None:
        # Celery has this setting since 5.7.
        own = self.app.conf.get("result_chord_expires")
        lifetime: float | None = (
            self.expires and max(self.expires, CHORD_LIFETIME_MIN) if own is None else self.prepare_expires(own)
        )
        return lifetime


def _rename_nested_groups(group: Any) -> None:
    """Gives each nested group an id of its own, because a join places results by their ids."""
    for each in group.results:
        if isinstance(each, GroupResult):
            each.id = str(uuid4())
            _rename_nested_groups(each)
