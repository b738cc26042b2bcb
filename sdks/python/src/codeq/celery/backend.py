"""The result backend: Celery's key-value backend on `values`, with waits at the server and chords without polling."""

import hashlib
import logging
import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from contextvars import copy_context
from typing import Any
from uuid import uuid4

from celery import states
from celery.app.defaults import NAMESPACES
from celery.backends.base import KeyValueStoreBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError, TaskRevokedError
from celery.exceptions import TimeoutError as ResultTimeout
from celery.result import GroupResult, allow_join_result
from kombu.utils.functional import maybe_list
from kombu.utils.url import maybe_sanitize_url
from vine import barrier

from ..errors import OutcomeUnknown, Unavailable
from .abandoned import Step, last_tasks
from .chords import COMPLETE, Chord, Part
from .ends import Unrecorded
from .fence import is_void
from .legacy import Legacy
from .publishing import caller, nested_group
from .settings import Settings, warn_of_no_effect
from .successors import once
from .threads import has_greenlets
from .values import WAIT_MAX, Stored, Value, Values

log = logging.getLogger("codeq")

CHORD_LIFETIME_MIN = 8 * 86400.0
"""Time in seconds that a header may take by default, with its redrives. The server keeps a failed task for a day less."""
CALLBACK_PAUSE = 9
"""How many times its own duration passes before `on_interval` runs again. That of `get` reads each pending task of a header."""
LOOKUP_EVERY = 1.0
"""Time in seconds after which a wait checks whether the task of its first call has ended without a state."""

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
        for name, option in NAMESPACES["redis"].items():
            if name != "__old__" and app.conf.get(f"redis_{name}") != option.default:
                warn_of_no_effect("setting", f"redis_{name}")
        client, self._prefix = settings.producer(), settings.results_queue
        self._client, self._unrecorded = client, Unrecorded(client)
        self._values, self._legacy = Values(client, settings.results_queue), Legacy(client, settings.results_queue)
        patient = settings.patient_producer()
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

    def stored_meta(self, task_id: str) -> Meta:
        """Returns the state that Celery has stored."""
        meta: Meta = super()._get_task_meta_for(task_id)
        return meta

    def _get_task_meta_for(self, task_id: str) -> Meta:
        meta = self.stored_meta(task_id)
        return meta if meta["status"] in states.READY_STATES else self._unrecorded.meta(str(task_id)) or meta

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
            threading.Thread(target=self._fulfil, args=[result], name="codeq-result", daemon=True, context=copy_context()).start()
        return result

    def _fulfil(self, result: Any) -> None:
        while not result.on_ready.ready:
            try:
                [(_, meta)] = self.get_many([result.id], interval=WAIT_MAX)
            except Unavailable, OutcomeUnknown:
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
        lookup_due = time.monotonic() + LOOKUP_EVERY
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
            if time.monotonic() >= lookup_due:
                while pending and (ended := self._unrecorded.meta(str(task_id := next(iter(pending))))):
                    del pending[task_id]
                    yield task_id, ended
                lookup_due = time.monotonic() + LOOKUP_EVERY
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
        self._chord(group_id, self._values).forget_failure()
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
        if not is_void(self._client):
            self._chord(chord_id, self._outcomes).add(Part(result.id))

    def mark_as_done(
        self, task_id: str, result: Any, request: Any = None, store_result: bool = True, state: str = states.SUCCESS
    ) -> None:
        """Leaves the state alone if the server has ended the attempt."""
        if not (request and request.id == task_id and is_void(self._client)):
            super().mark_as_done(task_id, result, request, store_result, state)

    def mark_as_failure(  # noqa: PLR0917 - it is Celery's signature
        self,
        task_id: str,
        exc: BaseException,
        traceback: Any = None,
        request: Any = None,
        store_result: bool = True,
        call_errbacks: bool = True,
        state: str = states.FAILURE,
    ) -> None:
        """Also ends the groups and chords in the rest of a chain."""
        super().mark_as_failure(task_id, exc, traceback, request, store_result, call_errbacks, state)
        self.abandon(getattr(request, "chain", None) or (), state, exc, stores=store_result)

    def mark_as_revoked(
        self, task_id: str, reason: str = "", request: Any = None, store_result: bool = True, state: str = states.REVOKED
    ) -> None:
        """Also revokes the rest of a chain, for which callers would wait for ever."""
        self.mark_as_failure(task_id, TaskRevokedError(reason), None, request, store_result, call_errbacks=False, state=state)

    def abandon(self, steps: Iterable[Step], state: str, error: BaseException, *, stores: bool = True) -> None:
        """Ends the steps that a failure keeps from running, unless they have a final state."""
        for request in last_tasks(steps):
            if stores and request.id and self.stored_meta(request.id)["status"] not in states.READY_STATES:
                self.store_result(request.id, error, state, request=request)
            if request.chord:
                self.on_chord_part_return(request, state, error)

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        """Records the end of a task of the header. After the last one, starts the body or fails it."""
        if not request.group or not request.id:
            return
        chord = self._chord(request.group, self._outcomes)
        added = chord.add(Part(request.id, state, request.group_index, self.encode_result(result, state)))
        if added.sum != COMPLETE and not self._legacy_chords.move(chord):
            return
        is_last = added.is_new
        # A redrive can end while the failed tasks are deleted.
        while self._finish_chord(chord, request, is_last=is_last):
            is_last = False

    def _finish_chord(self, chord: Chord, request: Any, *, is_last: bool) -> bool:
        """Starts the body of a complete chord, or fails it. Returns whether the chord waits for redrives now."""
        failed: list[Part] = []
        try:
            if (parts := chord.parts(is_last=is_last)) is None:
                return False
            failed = [part for part in parts if part.state in states.PROPAGATE_STATES]
            if not failed or not chord.has_failed:
                results = self._join(request.group, parts, is_repaired=chord.has_failed)
                with once(f"{self._prefix}/{chord.round}"):
                    maybe_signature(request.chord, app=self.app).delay(results)
                failed = []
        except Exception as error:
            log.exception("the chord %s has failed", request.group)
            failure = error if isinstance(error, ChordError) else ChordError(f"Join error: {error!r}")
            self._fail_chord(maybe_signature(request.chord, app=self.app), failure, chord.called)
        try:
            if not failed:
                chord.close()
                return False
            chord.await_redrives(failed)
        except Exception as error:
            log.warning("cannot delete the values of the ended chord %s; they expire later: %s", request.group, error)
            return False
        return True

    def _fail_chord(self, body: Any, error: ChordError, called: AbstractSet[str]) -> None:
        """Calls the error callbacks that are not yet `called`, and ends the steps after the header."""
        callbacks = [(_digest(each), each) for each in maybe_list(body.options.get("link_error")) or ()]
        if called:
            body = body.clone().set(link_error=[each for digest, each in callbacks if digest not in called])
        self.chord_error_from_stack(body, error)
        for group_id in {request.group for request in last_tasks([body]) if request.chord}:
            for digest in {*called, *dict(callbacks)}:
                self._chord(group_id, self._outcomes).note_called(digest)
        self.abandon([body], states.FAILURE, error)

    def _join(self, group_id: str, parts: list[Part], *, is_repaired: bool) -> Any:
        """Returns the argument of the body. Raises if a task has failed."""
        if header := self.restore_group(group_id, cache=False):
            for part in parts:
                if part.state in states.PROPAGATE_STATES:  # A step that has never run has no state to join.
                    raise self.exception_to_python(part.result)
            if is_repaired:
                with suppress(KeyError):  # The states of the tasks can have expired since the failure.
                    return _nested(header, {part.task_id: part.result for part in parts})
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


def _digest(callback: Step) -> str:
    call = callback["task"], [*callback.get("args", ())], callback.get("kwargs")
    return hashlib.sha256(repr(call).encode()).hexdigest()


def _nested(group: Any, results: dict[str, Any]) -> list[Any]:
    return [_nested(each, results) if isinstance(each, GroupResult) else results[each.id] for each in group.results]


def _rename_nested_groups(group: Any) -> None:
    """Gives each nested group an id of its own, because a join places results by their ids."""
    for each in group.results:
        if isinstance(each, GroupResult):
            each.id = str(uuid4())
            _rename_nested_groups(each)
