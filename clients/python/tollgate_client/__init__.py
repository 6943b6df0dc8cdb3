"""Clients of Tollgate's edge and admin API, and ASGI middleware that asks the edge about every request."""

from .admin import Admin, AdminError, ApprovalPending
from .admission import Caller, HttpRequest
from .asgi import TollgateMiddleware, caller_of
from .client import Client, EdgeError, EdgeUnreachable, TollgateError
from .messages import (
    Decision,
    Entitlements,
    Extended,
    Limit,
    LimitFields,
    LimitResult,
    LimitResults,
    Reserved,
    ReserveFields,
    Settled,
)

__all__ = [
    "Admin",
    "AdminError",
    "ApprovalPending",
    "Caller",
    "Client",
    "Decision",
    "EdgeError",
    "EdgeUnreachable",
    "Entitlements",
    "Extended",
    "HttpRequest",
    "Limit",
    "LimitFields",
    "LimitResult",
    "LimitResults",
    "ReserveFields",
    "Reserved",
    "Settled",
    "TollgateError",
    "TollgateMiddleware",
    "caller_of",
]
