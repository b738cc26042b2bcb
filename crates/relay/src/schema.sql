CREATE TABLE IF NOT EXISTS {table} (
    id            bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    -- The idempotency key of a task that has none of its own.
    key           uuid NOT NULL DEFAULT gen_random_uuid(),
    -- The body of POST /v1/codeq/tasks. An application sets only this column.
    task          json NOT NULL,
    created_at    timestamptz NOT NULL DEFAULT clock_timestamp(),
    -- Why the task was refused. Set it to NULL to retry the row.
    error         text,
    -- Whether the row waits for capacity, or for an earlier row of its key.
    held          boolean NOT NULL DEFAULT false,
    -- Digests of the ordering key and the unique key of a row that is held or refused.
    ordering_lane bigint,
    unique_lane   bigint
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000, vacuum_truncate = false);
CREATE INDEX IF NOT EXISTS {name}_waiting ON {table} (held, id) WHERE error IS NULL;
CREATE INDEX IF NOT EXISTS {name}_ordering ON {table} (ordering_lane, id) WHERE ordering_lane IS NOT NULL;
CREATE INDEX IF NOT EXISTS {name}_unique ON {table} (unique_lane, id) WHERE unique_lane IS NOT NULL;
