"""All tasks of the shop, for `python -m codeq worker shop.worker:app --schedule-owner shop`."""

from . import mail, reports, search, statements
from .app import app

__all__ = ["app", "mail", "reports", "search", "statements"]
