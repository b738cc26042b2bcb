package codeq

import (
	"context"
	"net/http"
	"net/url"
)

// A Quota limits the delayed, ready and leased tasks of a tenant. For a field that is 0, the default for all tenants
// applies.
type Quota struct {
	MaxTasks int64 `json:"maxTasks,omitempty"`
	// MaxBytes is the maximum size of their payloads together.
	MaxBytes int64 `json:"maxBytes,omitempty"`
}

// A QuotaUsage is what the live tasks of a tenant occupy, and its quota.
type QuotaUsage struct {
	Tasks int64 `json:"tasks"`
	Bytes int64 `json:"bytes"`
	// Quota is the quota in force: that of the tenant, or the default. 0 means no limit.
	Quota
	// Own is the quota that was set for this tenant.
	Own Quota `json:"own"`
	// Shards contains the same figures for each shard. A shard refuses tasks when it has reached its part of the quota.
	Shards []ShardUsage `json:"shards"`
}

// A ShardUsage is what the live tasks of a tenant occupy in one shard, and the shard's part of the quota.
type ShardUsage struct {
	Shard int   `json:"shard"`
	Tasks int64 `json:"tasks"`
	Bytes int64 `json:"bytes"`
	Quota
}

// TenantLimits limit the running tasks of all queues of a tenant together. 0 means no limit.
type TenantLimits struct {
	MaxInFlight int `json:"maxInFlight,omitempty"`
	// ClaimsPerMinute and ClaimIntervalSeconds, the average time between two starts, are alternatives. Each needs
	// ClaimBurst.
	ClaimsPerMinute      int `json:"claimsPerMinute,omitempty"`
	ClaimIntervalSeconds int `json:"claimIntervalSeconds,omitempty"`
	ClaimBurst           int `json:"claimBurst,omitempty"`
}

func tenantPath(tenant string) string { return "/v1/codeq/tenants/" + url.PathEscape(tenant) }

func quotaPath(tenant string) string { return tenantPath(tenant) + "/quota" }

// Quota returns the quota of a tenant and its usage. The token needs the cluster role viewer.
func (c *Client) Quota(ctx context.Context, tenant string) (*QuotaUsage, error) {
	return fetch[QuotaUsage](ctx, c, get(quotaPath(tenant)))
}

// SetQuota replaces the quota of a tenant, or with the name "*" the default for all. The zero value removes it. Beyond
// its quota, a tenant's new tasks fail with [QuotaExceeded]. The token needs the cluster role operator.
func (c *Client) SetQuota(ctx context.Context, tenant string, quota Quota) error {
	_, err := c.do(ctx, write(http.MethodPut, quotaPath(tenant), quota), nil)
	return err
}

// TenantLimits returns the limits of a tenant. The token needs the cluster role viewer.
func (c *Client) TenantLimits(ctx context.Context, tenant string) (*TenantLimits, error) {
	return fetch[TenantLimits](ctx, c, get(tenantPath(tenant)))
}

// SetTenantLimits replaces the limits of a tenant. The zero value removes them. The token needs the cluster role
// operator.
func (c *Client) SetTenantLimits(ctx context.Context, tenant string, limits TenantLimits) error {
	_, err := c.do(ctx, write(http.MethodPut, tenantPath(tenant), limits), nil)
	return err
}
