"""The quotas and limits of tenants. Reading them needs the cluster role `viewer`, and setting them `operator`."""

from dataclasses import dataclass

from ..calls import Flow
from .base import Routes, both, path, read, write


@dataclass(frozen=True, kw_only=True)
class Quota:
    """How much the delayed, ready and leased tasks of a tenant may occupy. For `None`, the default of all tenants applies."""

    max_tasks: int | None = None
    max_bytes: int | None = None
    """The size of their payloads together."""


@dataclass(frozen=True, kw_only=True)
class Usage:
    """What the live tasks of a tenant occupy, and the quota in force."""

    tasks: int
    bytes: int
    max_tasks: int | None = None
    max_bytes: int | None = None


@dataclass(frozen=True, kw_only=True)
class ShardUsage(Usage):
    """The usage of one shard, which refuses tasks when it has reached its part of the quota."""

    shard: int


@dataclass(frozen=True, kw_only=True)
class QuotaUsage(Usage):
    """The usage of all shards together."""

    own: Quota
    """The quota that was set for this tenant."""
    shards: tuple[ShardUsage, ...]


@dataclass(frozen=True, kw_only=True)
class TenantLimits:
    """Limits for the running tasks of all queues of a tenant together. `None` means no limit."""

    max_in_flight: int | None = None
    claims_per_minute: int | None = None
    claim_interval_seconds: int | None = None
    """Instead of `claims_per_minute`, for slow rates: one start in this time on average."""
    claim_burst: int | None = None


class Quotas(Routes):
    """`app.quotas`."""

    def _get(self, tenant: str) -> Flow[QuotaUsage]:
        """Reads the quota of a tenant and its usage."""
        return read(QuotaUsage, (yield from self._send("GET", path("tenants", tenant, "quota"))))

    def _set(self, tenant: str, quota: Quota) -> Flow[Quota]:
        """Replaces the quota of a tenant, or with the name `*` the default of all tenants. `Quota()` removes it."""
        return read(Quota, (yield from self._send("PUT", path("tenants", tenant, "quota"), write(quota))))

    def _limits(self, tenant: str) -> Flow[TenantLimits]:
        """Reads the limits of a tenant."""
        return read(TenantLimits, (yield from self._send("GET", path("tenants", tenant))))

    def _set_limits(self, tenant: str, limits: TenantLimits) -> Flow[TenantLimits]:
        """Replaces the limits of a tenant. `TenantLimits()` removes them."""
        return read(TenantLimits, (yield from self._send("PUT", path("tenants", tenant), write(limits))))

    get, aget = both(_get)
    set, aset = both(_set)
    limits, alimits = both(_limits)
    set_limits, aset_limits = both(_set_limits)
