-- The identity and the lanes. These rules apply to the routines of all files:
--
-- * A procedure commits before it returns. It holds no lock while the server sends the response or waits for Sync.
-- * No statement joins tables, so a plan that was cached for an empty table also suits a large table.
-- * A released routine never changes, because brokers of two releases share a schema. A change needs a new name.
-- * `p_call` contains the epoch, the process, the lane, the number and the confirmed number.

CREATE OR REPLACE FUNCTION v1_now() RETURNS bigint LANGUAGE sql AS $$
    SELECT floor(date_part('epoch', clock_timestamp()) * 1000)::bigint
$$;

-- Begins a read-only call.
CREATE OR REPLACE FUNCTION v1_check(p_call bigint[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    stored bigint;
BEGIN
    -- This lock conflicts only with v1_replace.
    LOCK TABLE store IN ROW SHARE MODE;
    SELECT coalesce((SELECT number FROM lanes WHERE process = p_call[2] AND lane = p_call[3]), 0)
        INTO stored FROM store WHERE epoch = p_call[1];
    IF NOT FOUND OR stored < p_call[5] THEN
        RAISE 'the store was replaced or has lost confirmed writes' USING ERRCODE = 'TM001';
    ELSIF stored > p_call[4] THEN
        RAISE 'the call arrived after a later call';
    END IF;
END $$;

-- Begins a call that writes its lane. Returns the stored result if the call is a repeated append.
CREATE OR REPLACE FUNCTION v1_begin(p_call bigint[], OUT o_result bigint[]) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM v1_check(p_call);
    INSERT INTO lanes AS l VALUES (p_call[2], p_call[3], p_call[4], v1_now())
        ON CONFLICT (process, lane) DO UPDATE
        SET number = excluded.number, time_ms = excluded.time_ms,
            result = CASE WHEN l.number = excluded.number THEN l.result END
        WHERE l.number <= excluded.number
        RETURNING result INTO o_result;
    IF NOT FOUND THEN
        RAISE 'the call arrived after a later call';
    END IF;
END $$;

CREATE OR REPLACE PROCEDURE v1_ping(p_call bigint[]) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM v1_begin(p_call);
    COMMIT;
END $$;

CREATE OR REPLACE PROCEDURE v1_create(p_epoch bigint, p_document text, p_partitions bigint, p_groups bigint)
LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO store VALUES (true, p_epoch, p_document) ON CONFLICT DO NOTHING;
    IF FOUND THEN
        INSERT INTO heads SELECT 0, generate_series(0, p_partitions - 1) UNION ALL SELECT 1, 0;
        INSERT INTO groups SELECT generate_series(0, p_groups - 1);
        -- These rows show that no table was truncated. No call returns or deletes them.
        INSERT INTO logs VALUES (0, NULL, p_partitions), (1, NULL, 1);
        INSERT INTO state SELECT grp, '', '', '' FROM groups;
        INSERT INTO batches VALUES (-1, 0, 0, 0, '');
        INSERT INTO blocks VALUES (-1, 0, '');
    ELSE
        -- Only a transaction that writes waits for the standbys.
        UPDATE store SET epoch = epoch WHERE single;
    END IF;
    COMMIT;
END $$;

CREATE OR REPLACE PROCEDURE v1_replace(p_former bigint, p_epoch bigint, p_document text, p_leap bigint)
LANGUAGE plpgsql AS $$
BEGIN
    LOCK TABLE store IN EXCLUSIVE MODE;
    UPDATE store SET epoch = p_epoch, document = p_document WHERE epoch = p_former;
    IF FOUND THEN
        UPDATE heads SET end_offset = (end_offset / p_leap + 2) * p_leap;
    ELSE
        UPDATE store SET epoch = epoch WHERE single;
    END IF;
    COMMIT;
END $$;
