"""A client of Tollgate's edge, and ASGI middleware that asks the edge about every request."""

from .admission import Caller, HttpRequest
from .asgi import TollgateMiddleware, caller_of
from .client import Client, EdgeError, EdgeUnreachable, TollgateError
from .messages import Decision, Entitlements, Extended, Limit, Reserved, ReserveFields, Settled

__all__ = [
    "Caller",
    "Client",
    "Decision",
    "EdgeError",
    "EdgeUnreachable",
    "Entitlements",
    "Extended",
    "HttpRequest",
    "Limit",
    "ReserveFields",
    "Reserved",
    "Settled",
    "TollgateError",
    "TollgateMiddleware",
    "caller_of",
]
