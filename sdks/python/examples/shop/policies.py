"""Sets the policies of the shop's queues, for `python -m shop.policies`. It needs the token of an administrator."""

from codeq import Limits, Policy, QueueBackoff

from .app import app

if __name__ == "__main__":
    app.queues.change_policy(
        "mail", Policy(max_attempts=20, backoff=QueueBackoff(policy="exponential", base_seconds=1, max_seconds=3600))
    )
    app.queues.change_policy("statement", Policy(limits=Limits(max_in_flight_per_key=1)))
