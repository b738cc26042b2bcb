"""codeq as the broker and the result backend of Celery. docs/use/celery.md is the manual.

    broker_transport = "codeq.celery:Transport"
    broker_url = result_backend = "codeq://localhost:8080"

One call is one task. Reading order:

- Publishing: `settings`, `messages` (a message as a task), `transport` (what kombu calls), `publishing`, `repeats`.
- Running: `holder` (claims and leases), `order`, `inbox`, `threads`, `starts`, `outcomes`, `retries`, `successors`, `fence`.
- Ending without a worker: `lookup`, `ends`, `sweeper`, `revoking`.
- Remote control: `broadcasts`, `scheduled`.
- Results: `backend`, `values`, `packing`, `chords`, `abandoned`, `legacy`.
"""

from celery.signals import celeryd_after_setup, task_postrun, task_received

from .backend import Backend
from .identity import note_worker
from .outcomes import watch
from .retries import on_postrun
from .scheduled import extend_command
from .transport import Transport

__all__ = ["Backend", "Transport"]

task_received.connect(watch)
task_postrun.connect(on_postrun)
celeryd_after_setup.connect(note_worker)
extend_command()
