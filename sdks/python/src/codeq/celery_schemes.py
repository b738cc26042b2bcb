"""Makes the schemes of codeq's URLs known to kombu, which finds a transport by the scheme and has no entry point for that.

The program `celery` imports this module as a plugin, so `celery -b codeq://HOST:PORT` needs no setting. It lies outside of
`codeq.celery`, because the program does so with any broker.
"""

import click
from kombu.transport import TRANSPORT_ALIASES

from .version import VERSION

SCHEMES = {"codeq": "http", "codeqs": "https"}

TRANSPORT_ALIASES.update(dict.fromkeys(SCHEMES, "codeq.celery:Transport"))

plugin = click.Command("codeq", callback=lambda: click.echo(VERSION), help="Show the version of the transport.", hidden=True)
"""A plugin must be a command."""
