-- Creates the schema in `search_path` and its tables. The lock also covers the routines, which follow in this transaction.
SET LOCAL lock_timeout = '30s';
SELECT pg_advisory_xact_lock(hashtext('tidemill'), hashtext(current_setting('search_path')));

DO $$
DECLARE
    wanted text := (parse_ident(current_setting('search_path')))[1];
    churned text;
BEGIN
    -- IF NOT EXISTS would require the CREATE privilege on the database even if the schema exists.
    IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = wanted) THEN
        EXECUTE format('CREATE SCHEMA %I', wanted);
    END IF;
    IF EXISTS (SELECT FROM pg_tables WHERE schemaname = wanted AND tablename = 'store') THEN
        RETURN;
    END IF;

    CREATE TABLE store (
        single boolean PRIMARY KEY DEFAULT true CHECK (single),
        epoch bigint NOT NULL,
        document text NOT NULL
    );
    CREATE TABLE lanes (
        process bigint,
        lane bigint,
        number bigint NOT NULL,
        time_ms bigint NOT NULL,
        result bigint[],
        PRIMARY KEY (process, lane)
    ) WITH (fillfactor = 20);
    CREATE TABLE logs (
        log bigint PRIMARY KEY,
        name text UNIQUE,
        partitions bigint NOT NULL,
        deleted_ms bigint
    );
    CREATE TABLE heads (
        log bigint,
        part bigint,
        start_offset bigint NOT NULL DEFAULT 0,
        end_offset bigint NOT NULL DEFAULT 0,
        time_ms bigint NOT NULL DEFAULT 0,
        PRIMARY KEY (log, part)
    ) WITH (fillfactor = 20);
    CREATE TABLE batches (
        log bigint,
        part bigint,
        end_offset bigint,
        time_ms bigint NOT NULL,
        bytes bytea NOT NULL,
        PRIMARY KEY (log, part, end_offset)
    ) WITH (toast_tuple_target = 8160);
    ALTER TABLE batches ALTER bytes SET STORAGE EXTERNAL;
    CREATE TABLE groups (
        grp bigint PRIMARY KEY,
        token bigint NOT NULL DEFAULT 0,
        number bigint NOT NULL DEFAULT 0,
        time_ms bigint NOT NULL DEFAULT 0
    ) WITH (fillfactor = 20);
    -- A key can be longer than an index entry.
    CREATE TABLE state (
        grp bigint,
        key_hash bytea,
        key bytea NOT NULL,
        value bytea NOT NULL,
        PRIMARY KEY (grp, key_hash)
    ) WITH (fillfactor = 80);
    CREATE TABLE blocks (
        part bigint,
        end_offset bigint,
        bytes bytea NOT NULL,
        PRIMARY KEY (part, end_offset)
    );

    -- Truncation by vacuum takes an exclusive lock.
    FOREACH churned IN ARRAY ARRAY['lanes', 'heads', 'batches', 'groups', 'state', 'blocks'] LOOP
        EXECUTE format('ALTER TABLE %I SET (autovacuum_vacuum_scale_factor = 0.02,
            vacuum_truncate = false, toast.vacuum_truncate = false)', churned);
    END LOOP;
END $$;
