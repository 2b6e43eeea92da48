-- The state and the queue index of partition groups.

CREATE OR REPLACE PROCEDURE v1_token(p_call bigint[], p_group bigint, OUT o_token bigint) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM v1_check(p_call);
    SELECT token INTO STRICT o_token FROM groups WHERE grp = p_group;
    COMMIT;
END $$;

CREATE OR REPLACE PROCEDURE v1_fence(
    p_call bigint[], p_group bigint, p_former bigint, p_token bigint, OUT o_number bigint, OUT o_time bigint
) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM v1_begin(p_call);
    UPDATE groups SET token = p_token WHERE grp = p_group AND token = p_former
        RETURNING number, time_ms INTO o_number, o_time;
    IF NOT FOUND THEN
        RAISE 'another broker opened the partition group at the same time';
    END IF;
    COMMIT;
END $$;

-- A page has up to 10,000 keys or about 2 MiB.
CREATE OR REPLACE PROCEDURE v1_load(
    p_call bigint[], p_group bigint, p_token bigint, p_after bytea,
    OUT o_keys bytea[], OUT o_values bytea[], OUT o_next bytea
) LANGUAGE plpgsql AS $$
DECLARE
    entry record;
    taken int := 0;
    total bigint := 0;
BEGIN
    PERFORM v1_check(p_call);
    FOR entry IN SELECT key_hash, key, value FROM state WHERE grp = p_group AND key_hash > p_after ORDER BY key_hash
    LOOP
        taken := taken + 1;
        o_keys[taken] := entry.key;
        o_values[taken] := entry.value;
        total := total + length(entry.key) + length(entry.value);
        IF taken >= 10000 OR total >= 2 << 20 THEN
            o_next := entry.key_hash;
            EXIT;
        END IF;
    END LOOP;
    IF NOT EXISTS (SELECT FROM groups WHERE grp = p_group AND token = p_token) THEN
        RAISE 'another owner has opened the partition group' USING ERRCODE = 'TM002';
    ELSIF NOT EXISTS (SELECT FROM state WHERE grp = p_group AND key_hash = '') THEN
        RAISE 'the state of the partition group was deleted' USING ERRCODE = 'TM001';
    END IF;
    COMMIT;
END $$;

CREATE OR REPLACE PROCEDURE v1_commit(
    p_call bigint[], p_group bigint, p_token bigint, p_number bigint,
    p_keys bytea[], p_values bytea[], p_deletes bytea[], p_trim_parts bigint[], p_trim_floors bigint[],
    p_block_parts bigint[], p_block_ends bigint[], p_blocks bytea[]
) LANGUAGE plpgsql AS $$
DECLARE
    deleted bytea;
BEGIN
    PERFORM v1_begin(p_call);
    UPDATE groups SET number = p_number, time_ms = v1_now()
        WHERE grp = p_group AND token = p_token AND number = p_number - 1;
    IF FOUND THEN
        INSERT INTO state SELECT p_group, sha256(key), key, value FROM unnest(p_keys, p_values) AS puts (key, value)
            ON CONFLICT (grp, key_hash) DO UPDATE SET value = excluded.value;
        FOREACH deleted IN ARRAY p_deletes LOOP
            DELETE FROM state WHERE grp = p_group AND key_hash = sha256(deleted);
        END LOOP;
        FOR i IN 1..cardinality(p_trim_parts) LOOP
            DELETE FROM blocks WHERE part = p_trim_parts[i] AND end_offset <= p_trim_floors[i];
        END LOOP;
        FOR i IN 1..cardinality(p_blocks) LOOP
            INSERT INTO blocks VALUES (p_block_parts[i], p_block_ends[i], p_blocks[i])
                ON CONFLICT (part, end_offset) DO UPDATE SET bytes = excluded.bytes;
        END LOOP;
    ELSIF NOT EXISTS (SELECT FROM groups WHERE grp = p_group AND token = p_token AND number = p_number) THEN
        RAISE 'another owner has opened the partition group' USING ERRCODE = 'TM002';
    END IF;
    COMMIT;
END $$;

CREATE OR REPLACE PROCEDURE v1_blocks(
    p_call bigint[], p_part bigint, p_from bigint, p_entries bigint, p_total bigint,
    OUT o_ends bigint[], OUT o_bytes bytea[]
) LANGUAGE plpgsql AS $$
DECLARE
    entry record;
    taken int := 0;
BEGIN
    PERFORM v1_check(p_call);
    FOR entry IN SELECT end_offset, bytes FROM blocks WHERE part = p_part AND end_offset > p_from ORDER BY end_offset
    LOOP
        taken := taken + 1;
        o_ends[taken] := entry.end_offset;
        o_bytes[taken] := entry.bytes;
        p_total := p_total - length(entry.bytes);
        EXIT WHEN taken >= p_entries OR p_total <= 0;
    END LOOP;
    COMMIT;
END $$;
