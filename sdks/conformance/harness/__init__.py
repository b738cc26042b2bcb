"""Servers, subjects and proxies for the conformance scenarios. `Run` starts and ends them."""

from .balancers import Balancer, HAProxy, Nginx
from .expectations import IS_TIMED, LONGEST, Failure, Json, expect, expect_equal, expect_timely, until
from .proxy import PASS, Answer, Call, Proxy, Treatment, problem
from .runs import STOPS, Run
from .servers import LOOPBACK, Cluster, Server, free_ports, request, tail
from .subject import Event, Subject

__all__ = [
    "IS_TIMED",
    "LONGEST",
    "LOOPBACK",
    "PASS",
    "STOPS",
    "Answer",
    "Balancer",
    "Call",
    "Cluster",
    "Event",
    "Failure",
    "HAProxy",
    "Json",
    "Nginx",
    "Proxy",
    "Run",
    "Server",
    "Subject",
    "Treatment",
    "expect",
    "expect_equal",
    "expect_timely",
    "free_ports",
    "problem",
    "request",
    "tail",
    "until",
]
