//! The stable error codes. Codes are never renamed or reused. The texts can change.

/// Declares the codes. Each entry has a description, a name, a status and a title.
macro_rules! codes {
    ($($(#[doc = $doc:literal])+ $variant:ident $code:literal $status:literal $title:literal;)*) => {
        /// An error code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $($(#[doc = $doc])+ $variant,)*
        }

        impl Code {
            /// Every code.
            pub const ALL: &'static [Code] = &[$(Code::$variant),*];

            /// Name on the wire.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Code::$variant => $code,)*
                }
            }

            /// HTTP status.
            pub const fn status(self) -> u16 {
                match self {
                    $(Code::$variant => $status,)*
                }
            }

            /// Short English title.
            pub const fn title(self) -> &'static str {
                match self {
                    $(Code::$variant => $title,)*
                }
            }

            /// Description with advice, in one or more sentences.
            pub const fn meaning(self) -> &'static str {
                match self {
                    $(Code::$variant => concat!($($doc),+).trim_ascii(),)*
                }
            }
        }
    };
}

codes! {
    /// Another node leads the shard. Repeat the request at the URL in the `Location` header.
    NotLeader "not_leader" 307 "not leader";
    /// The body is not valid JSON, has a value of the wrong type, or lacks a required field.
    InvalidBody "invalid_body" 400 "invalid body";
    /// The field named in `field` is unknown or out of range.
    InvalidField "invalid_field" 400 "invalid field";
    /// The queue name contains characters that are not allowed, or is too long.
    InvalidCommand "invalid_command" 400 "invalid queue name";
    /// The time is not in RFC 3339 format, or is too far in the future.
    InvalidRunAt "invalid_run_at" 400 "invalid time";
    /// The delay is negative or too long.
    InvalidDelay "invalid_delay" 400 "invalid delay";
    /// The webhook URL is not an http or https URL with a host, or is too long.
    InvalidWebhookUrl "invalid_webhook_url" 400 "invalid webhook URL";
    /// Webhooks may not reach the address in the URL. See `webhook.targets`.
    WebhookTargetForbidden "webhook_target_forbidden" 400 "webhook target forbidden";
    /// The server has no webhook secret for the tenant. See `webhook.tenantKeys`.
    NoWebhookSecret "no_webhook_secret" 409 "no webhook secret";
    /// The fields of the result contradict its status.
    InvalidResult "invalid_result" 400 "invalid result";
    /// The name or the content of an artifact is invalid.
    InvalidArtifact "invalid_artifact" 400 "invalid artifact";
    /// The request has more items or bytes than a batch can ever have. Split it.
    BatchTooLarge "batch_too_large" 400 "batch too large";
    /// The idempotency key is too long, or the header and the body have different keys.
    InvalidIdempotencyKey "invalid_idempotency_key" 400 "invalid idempotency key";
    /// The position is malformed, or names a shard that does not exist.
    InvalidPosition "invalid_position" 400 "invalid position";
    /// The consistency level is unknown, or does not fit the other parameters.
    InvalidConsistency "invalid_consistency" 400 "invalid consistency level";
    /// The cursor is malformed, or belongs to another list or another version. Start the list again.
    InvalidCursor "invalid_cursor" 400 "invalid cursor";
    /// A filter parameter is unknown, has an invalid value, or contradicts another one.
    InvalidFilter "invalid_filter" 400 "invalid filter";
    /// A task depends on one that does not come before it in the batch, or its name is taken.
    InvalidDependency "invalid_dependency" 400 "invalid dependency";
    /// The field of the schedule named in `field` is invalid, or no date matches its cron expression.
    InvalidSchedule "invalid_schedule" 400 "invalid schedule";
    /// The token is longer than a browser can store in a cookie. Use a shorter one, or the API.
    TokenTooLong "token_too_long" 400 "token too long";
    /// The single sign-on was not started in this browser, or the identity provider's answer does not belong to it.
    /// Sign in again.
    SsoInvalid "sso_invalid" 400 "invalid sign-in";
    /// The request deletes tasks permanently and lacks the confirmation. Set `confirm`.
    ConfirmationRequired "confirmation_required" 400 "confirmation required";
    /// The request has no token. Send the header `Authorization: Bearer <token>`.
    MissingCredentials "missing_credentials" 401 "missing credentials";
    /// The server does not accept the token.
    InvalidCredentials "invalid_credentials" 401 "invalid credentials";
    /// The token has expired. Get a new one.
    TokenExpired "token_expired" 401 "token expired";
    /// No authentication provider is configured for this route.
    AuthNotConfigured "auth_not_configured" 401 "authentication not configured";
    /// The route requires a token with a cluster role.
    OperatorRequired "operator_required" 403 "cluster role required";
    /// The node refuses cluster operations because `readOnly` is set. Use another node.
    ReadOnlyNode "read_only_node" 403 "node is read-only";
    /// The dashboard of this node cannot change anything because `ui` is `read-only`. Use the API or the command line.
    DashboardReadOnly "dashboard_read_only" 403 "dashboard is read-only";
    /// The identity provider refused to sign the user in, or to renew the session. `detail` has its reason.
    SsoRefused "sso_refused" 403 "the identity provider refused";
    /// The identity provider signed the user in, but the server does not accept the token or gives it no rights.
    SsoNoAccess "sso_no_access" 403 "no access";
    /// A file could not be reloaded. The server continues with the previous content.
    InvalidFile "invalid_file" 422 "invalid file";
    /// The field of the policy named in `field` breaks its rule.
    PolicyInvalid "policy_invalid" 422 "invalid policy";
    /// The token's tenant claims are missing, invalid or contradictory, or the request must name a tenant.
    TenantInvalid "tenant_invalid" 403 "invalid tenant";
    /// The token lacks claims that a worker needs.
    WorkerClaimsMissing "worker_claims_missing" 403 "missing worker claims";
    /// The token lacks the scope that the route requires.
    MissingScope "missing_scope" 403 "missing scope";
    /// The token does not allow this request in this queue.
    EventTypeNotAllowed "event_type_not_allowed" 403 "queue not allowed";
    /// The route requires a token with the role `admin`.
    AdminRequired "admin_required" 403 "administrator required";
    /// The token is valid, but the rules of its issuer give it no role that allows the request.
    RoleRequired "role_required" 403 "role required";
    /// The token has the role `viewer` or `observer`, which changes nothing.
    ReadOnlyToken "read_only_token" 403 "token is read-only";
    /// The token has the role `observer`, which cannot read payloads, results, logs or artifacts, nor search payloads.
    PayloadsHidden "payloads_hidden" 403 "payloads are hidden";
    /// A server without authentication accepts requests only from its own machine and its own pages.
    OriginNotAllowed "origin_not_allowed" 403 "origin not allowed";
    /// Another worker holds the lease of the task.
    NotOwner "not_owner" 403 "not the owner of the lease";
    /// No route has this path.
    RouteNotFound "route_not_found" 404 "route not found";
    /// The tenant has no task with this id. It may have been deleted after its retention period.
    TaskNotFound "task_not_found" 404 "task not found";
    /// The queue has no policy of its own.
    TopicNotFound "topic_not_found" 404 "topic not found";
    /// The tenant has no bulk operation with this id.
    OperationNotFound "operation_not_found" 404 "operation not found";
    /// The tenant has no subscription with this id. It may have expired. Subscribe again.
    SubscriptionNotFound "subscription_not_found" 404 "subscription not found";
    /// The tenant has no batch with this id. The server deletes a batch 7 days after nothing can change it any more.
    BatchNotFound "batch_not_found" 404 "batch not found";
    /// No process with this name has claimed within the last hour. A node learns of the processes of other nodes within
    /// `cluster.healthInterval`.
    WorkerNotFound "worker_not_found" 404 "worker not found";
    /// The queue has no schedule with this name.
    ScheduleNotFound "schedule_not_found" 404 "schedule not found";
    /// The result has no artifact with this name, or the server does not store its content.
    ArtifactNotFound "artifact_not_found" 404 "artifact not found";
    /// The task has not finished.
    ResultNotFound "result_not_found" 404 "result not found";
    /// The route does not support this method.
    MethodNotAllowed "method_not_allowed" 405 "method not allowed";
    /// The request body did not arrive within `http.bodyTimeout`.
    RequestTimeout "request_timeout" 408 "request timeout";
    /// No worker holds a lease of the task.
    NotInProgress "not_in_progress" 409 "task not in progress";
    /// The lease has expired, or the lease token is not the current one. Stop work on the task.
    LeaseLost "lease_lost" 409 "lease lost";
    /// The idempotency key was already used with a different body, or another task holds the unique key of a redriven
    /// one.
    IdempotencyConflict "idempotency_conflict" 409 "idempotency key conflict";
    /// The session key is a late duplicate: its producer has settled the sequence. No task was created.
    SequenceSettled "sequence_settled" 409 "sequence settled";
    /// The task has finished and cannot be cancelled.
    AlreadyFinished "already_finished" 409 "task already finished";
    /// A worker holds the task, so it cannot be edited.
    AlreadyLeased "already_leased" 409 "task already leased";
    /// A bulk operation of the same kind is running on the same queues. Wait for it or stop it.
    OperationConflict "operation_conflict" 409 "conflicting operation";
    /// The bulk operation has finished or was stopped.
    OperationState "operation_state" 409 "operation in wrong state";
    /// The task has not finished, so it cannot be redriven.
    NotFinished "not_finished" 409 "task not finished";
    /// The policy, schedule or task does not have the version in `If-Match`. Read it again, then repeat.
    VersionMismatch "version_mismatch" 409 "version mismatch";
    /// The batch is sealed or cancelled, so no tasks can be added. Create another batch.
    BatchSealed "batch_sealed" 409 "batch sealed";
    /// The task belongs to no batch, so it cannot add to one. Create it as a task of a batch.
    NotInBatch "not_in_batch" 409 "task not in a batch";
    /// The tenant has as many schedules as the server stores. Delete one first.
    TooManySchedules "too_many_schedules" 409 "too many schedules";
    /// The queue has live tasks, dead letters or schedules, so it cannot be deleted. Remove them first.
    QueueNotEmpty "queue_not_empty" 409 "queue not empty";
    /// An administrator has drained this process. Claim no more tasks, finish the running ones, and exit.
    WorkerDraining "worker_draining" 409 "worker draining";
    /// The claims of the process have no `run` in the header `Codeq-Worker`. Upgrade its SDK, or stop it with a signal.
    DrainUnsupported "drain_unsupported" 409 "worker cannot be drained";
    /// The request body exceeds `limits.maxBodyBytes`, or 256 KiB on a route without payloads.
    BodyTooLarge "body_too_large" 413 "body too large";
    /// The payload exceeds `limits.maxPayloadBytes`, or the limit of its queue.
    PayloadTooLarge "payload_too_large" 413 "payload too large";
    /// The result exceeds `limits.maxResultBytes`. The attempt has ended with this error.
    ResultTooLarge "result_too_large" 413 "result too large";
    /// The saved state of the task would exceed 64 KiB. Store large values elsewhere, and save a reference.
    StateTooLarge "state_too_large" 413 "saved state too large";
    /// An artifact exceeds `limits.maxArtifactBytes`, or there are more than `limits.maxArtifacts`.
    ArtifactTooLarge "artifact_too_large" 413 "artifact too large";
    /// The request line is too long.
    UriTooLong "uri_too_long" 414 "URI too long";
    /// The body is compressed. Send it uncompressed.
    UnsupportedEncoding "unsupported_encoding" 415 "unsupported content encoding";
    /// The cluster has no member with this name or id.
    UnknownMember "unknown_member" 404 "unknown member";
    /// No join token has this id.
    UnknownToken "unknown_token" 404 "unknown join token";
    /// The maximum number of join tokens is reached. Revoke one first.
    TooManyTokens "too_many_tokens" 409 "too many join tokens";
    /// No shard has this number.
    UnknownGroup "unknown_group" 404 "unknown group";
    /// The change would leave a group without a majority of healthy voters.
    QuorumGuard "quorum_guard" 409 "quorum at risk";
    /// The member is not a voter and cannot lead.
    NotVoter "not_voter" 409 "not a voter";
    /// The cluster already has a voter with this name, or several members have the name in a removal.
    NameInUse "name_in_use" 409 "name already in use";
    /// The leadership transfer failed. The previous leader still leads the group.
    TransferFailed "transfer_failed" 409 "leadership transfer failed";
    /// The member has no dispute, or its state cannot replace that of the others. `detail` has the reason. Nothing has
    /// changed.
    NotTrusted "not_trusted" 409 "dispute not decided";
    /// The node has no peer address. Set `cluster.raftAdvertise` to make it a member of a cluster.
    SingleMode "single_mode" 409 "single-node mode";
    /// The node keeps its data in memory, so there is nothing on disk.
    NothingStored "nothing_stored" 409 "no data on disk";
    /// The backup does not fit the cluster, or a member could not restore it. The data is unchanged.
    RestoreRefused "restore_refused" 409 "restore refused";
    /// The request names a different cluster.
    WrongCluster "wrong_cluster" 409 "wrong cluster";
    /// The tenant has too many waiting requests. Retry later.
    TooManyWaiters "too_many_waiters" 429 "too many waiting requests";
    /// The queue has as many waiting tasks as its policy allows. Retry later.
    QueueFull "queue_full" 429 "queue full";
    /// The live tasks of the tenant have reached its quota of tasks or bytes. Retry after tasks have ended.
    QuotaExceeded "quota_exceeded" 429 "quota exceeded";
    /// The token has too many live connections of dashboards at this node. Poll, or close some.
    TooManyStreams "too_many_streams" 429 "too many streams";
    /// The dashboards at this node show too many different lists of queues. Poll, or use another node.
    TooManyViews "too_many_views" 429 "too many views";
    /// The token has made too many requests of this kind. Retry after the given time.
    RateLimited "rate_limited" 429 "rate limit exceeded";
    /// Too many requests with invalid credentials came from this address. Retry later.
    AuthThrottled "auth_throttled" 429 "too many invalid credentials";
    /// The request headers exceed `http.maxHeaderBytes`.
    HeadersTooLarge "headers_too_large" 431 "headers too large";
    /// An internal error. The server's log has the details.
    Internal "internal" 500 "internal error";
    /// The cluster is restoring a backup. Retry later.
    RestoreInProgress "restore_in_progress" 503 "restore in progress";
    /// A member runs an older version that does not support the request. Finish the upgrade, then retry.
    UpgradeInProgress "upgrade_in_progress" 503 "upgrade in progress";
    /// The shard has no leader. Retry later.
    NoLeader "no_leader" 503 "no leader";
    /// The node has no contact with a majority of the voters. Use another node.
    Isolated "isolated" 503 "node isolated";
    /// The server cannot check the token, because it cannot fetch the keys or the UserInfo of its issuer. Retry later.
    IssuerUnavailable "issuer_unavailable" 503 "token issuer unavailable";
    /// The server has too many pending requests. Retry later.
    Overloaded "overloaded" 503 "server overloaded";
    /// The identity provider of `sso.issuer` cannot be reached, or its answer is not valid. Retry later.
    SsoUnavailable "sso_unavailable" 503 "identity provider unavailable";
    /// The server is starting. Retry later.
    NotReady "not_ready" 503 "server starting";
    /// The node does not belong to a cluster yet.
    NotJoined "not_joined" 503 "node not in a cluster";
    /// The server is shutting down. Use another node.
    Draining "draining" 503 "server shutting down";
    /// The node did not reach the requested position or freshness in time, or is still catching up.
    TooStale "too_stale" 503 "state too old";
    /// The data that this node stores for the task is damaged. Use another node. The server's log names the file and
    /// the next step.
    DataDamaged "data_damaged" 503 "data damaged";
    /// The request may have taken effect. Check the state, or repeat the request with the same idempotency key.
    OutcomeUnknown "outcome_unknown" 504 "outcome unknown";
    /// The memory or the disk is almost full, or a limit of a shard is reached. The detail names the cause.
    NoSpace "no_space" 507 "no space for new tasks";
}

impl Code {
    /// Whether it is certain that the request had no effect.
    pub const fn is_definite(self) -> bool {
        !matches!(self, Code::OutcomeUnknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_are_unique_and_statuses_are_errors() {
        let names: BTreeSet<&str> = Code::ALL.iter().map(|code| code.name()).collect();
        assert_eq!(names.len(), Code::ALL.len());
        for code in Code::ALL {
            assert!((400..600).contains(&code.status()) || *code == Code::NotLeader, "{code:?}");
            assert!(code.name().bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'), "{code:?}");
            assert!(!code.title().ends_with('.'), "{code:?}");
        }
    }

    #[test]
    fn a_503_is_definite_and_a_504_is_not() {
        for code in Code::ALL {
            assert_eq!(code.is_definite(), code.status() != 504, "{code:?}");
        }
    }
}
