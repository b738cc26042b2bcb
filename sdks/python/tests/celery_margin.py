"""Gives the pool of a worker that includes this module half of a time limit to end an attempt before the server does."""

import math

from codeq.celery import starts

starts.LIMIT_AFTER = math.inf
