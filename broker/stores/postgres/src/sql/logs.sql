-- The logs. Offsets come from `heads`, because the values of a sequence can become visible out of order.

-- p_logs, p_parts and p_counts have one element for each partition, in lock order.
-- The other arrays have one for each entry: the subscript of its partition, its end relative to the call, and its bytes.
CREATE OR REPLACE PROCEDURE v1_append(
    p_call bigint[], p_logs bigint[], p_parts bigint[], p_counts bigint[],
    p_targets bigint[], p_ends bigint[], p_bytes bytea[], OUT o_formers bigint[]
) LANGUAGE plpgsql AS $$
DECLARE
    former bigint;
    appended_ms bigint;
    times bigint[];
BEGIN
    o_formers := v1_begin(p_call);
    IF o_formers IS NULL THEN
        o_formers := '{}';
        FOR i IN 1..cardinality(p_logs) LOOP
            UPDATE heads SET end_offset = end_offset + p_counts[i], time_ms = greatest(time_ms, v1_now())
                WHERE log = p_logs[i] AND part = p_parts[i]
                RETURNING end_offset - p_counts[i], time_ms INTO former, appended_ms;
            o_formers[i] := former;
            times[i] := appended_ms;
        END LOOP;
        INSERT INTO batches
            SELECT p_logs[target], p_parts[target], o_formers[target] + relative_end, times[target], bytes
            FROM unnest(p_targets, p_ends, p_bytes) AS entries (target, relative_end, bytes)
            WHERE o_formers[target] IS NOT NULL;
        UPDATE lanes SET result = o_formers WHERE process = p_call[2] AND lane = p_call[3];
        -- The first commit releases the heads without waiting for the disk or a standby. The second commit follows it
        -- in the WAL, and thus confirms both. A reader that finds the entries in between confirms them itself.
        SET LOCAL synchronous_commit = off;
        COMMIT;
        PERFORM v1_begin(p_call);
    END IF;
    COMMIT;
END $$;

-- All statements of a STABLE function use one snapshot, so a concurrent trim cannot remove entries from a page.
-- The first four results have one element for each read, and the others have one for each entry.
CREATE OR REPLACE FUNCTION v1_pages(
    p_logs bigint[], p_parts bigint[], p_froms bigint[], p_sizes bigint[], p_entries bigint, p_total bigint,
    OUT o_starts bigint[], OUT o_ends bigint[], OUT o_counts bigint[], OUT o_partial boolean[],
    OUT o_keys bigint[], OUT o_times bigint[], OUT o_bytes bytea[]
) STABLE LANGUAGE plpgsql AS $$
DECLARE
    head record;
    entry record;
    taken int := 0;
BEGIN
    FOR i IN 1..cardinality(p_logs) LOOP
        SELECT start_offset, end_offset INTO head FROM heads WHERE log = p_logs[i] AND part = p_parts[i];
        o_starts[i] := head.start_offset;
        o_ends[i] := head.end_offset;
        o_counts[i] := 0;
        o_partial[i] := false;
        CONTINUE WHEN NOT FOUND OR p_froms[i] < head.start_offset OR p_froms[i] >= head.end_offset;
        o_partial[i] := p_sizes[i] <= 0 OR p_total <= 0;
        CONTINUE WHEN o_partial[i];
        FOR entry IN SELECT end_offset, time_ms, bytes FROM batches
            WHERE log = p_logs[i] AND part = p_parts[i] AND end_offset > p_froms[i] ORDER BY end_offset
        LOOP
            o_partial[i] := p_sizes[i] <= 0 OR p_total <= 0 OR o_counts[i] >= p_entries;
            EXIT WHEN o_partial[i];
            taken := taken + 1;
            o_keys[taken] := entry.end_offset;
            o_times[taken] := entry.time_ms;
            o_bytes[taken] := entry.bytes;
            o_counts[i] := o_counts[i] + 1;
            p_sizes[i] := p_sizes[i] - length(entry.bytes);
            p_total := p_total - length(entry.bytes);
        END LOOP;
    END LOOP;
END $$;

-- An element of p_confirmed is -1 if the caller knows no confirmed end.
CREATE OR REPLACE PROCEDURE v1_read(
    p_call bigint[], p_logs bigint[], p_parts bigint[], p_froms bigint[], p_sizes bigint[], p_confirmed bigint[],
    p_entries bigint, p_total bigint,
    OUT o_starts bigint[], OUT o_ends bigint[], OUT o_counts bigint[], OUT o_partial boolean[],
    OUT o_keys bigint[], OUT o_times bigint[], OUT o_bytes bytea[]
) LANGUAGE plpgsql AS $$
DECLARE
    pages record;
BEGIN
    PERFORM v1_check(p_call);
    -- In a FROM clause, a result above work_mem would be written to a temporary file.
    pages := v1_pages(p_logs, p_parts, p_froms, p_sizes, p_entries, p_total);
    o_starts := pages.o_starts;
    o_ends := pages.o_ends;
    o_counts := pages.o_counts;
    o_partial := pages.o_partial;
    o_keys := pages.o_keys;
    o_times := pages.o_times;
    o_bytes := pages.o_bytes;
    IF EXISTS (SELECT FROM unnest(o_ends, p_confirmed) AS ends (seen, confirmed) WHERE seen > confirmed) THEN
        PERFORM v1_begin(p_call);
    END IF;
    COMMIT;
END $$;

-- Deletes up to 1,000 entries or about 32 MiB. Returns whether more entries end at or below p_floor.
CREATE OR REPLACE FUNCTION v1_delete_batches(p_log bigint, p_part bigint, p_floor bigint, OUT o_more boolean)
LANGUAGE plpgsql AS $$
DECLARE
    entry record;
    last_end bigint;
    taken int := 0;
    total bigint := 0;
BEGIN
    o_more := false;
    FOR entry IN SELECT end_offset, length(bytes) AS size FROM batches
        WHERE log = p_log AND part = p_part AND end_offset <= p_floor ORDER BY end_offset
    LOOP
        o_more := taken >= 1000 OR total >= 32 << 20;
        EXIT WHEN o_more;
        last_end := entry.end_offset;
        taken := taken + 1;
        total := total + entry.size;
    END LOOP;
    DELETE FROM batches WHERE log = p_log AND part = p_part AND end_offset <= last_end;
END $$;

CREATE OR REPLACE PROCEDURE v1_trim(
    p_call bigint[], p_log bigint, p_part bigint, p_floor bigint,
    OUT o_start bigint, OUT o_end bigint, OUT o_more boolean
) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM v1_begin(p_call);
    SELECT start_offset, end_offset INTO o_start, o_end FROM heads WHERE log = p_log AND part = p_part;
    IF p_floor NOT BETWEEN o_start AND o_end THEN
        p_floor := o_start;
    END IF;
    o_more := v1_delete_batches(p_log, p_part, p_floor);
    -- The head is locked last, so that appends do not wait for the deletion.
    IF p_floor > o_start THEN
        UPDATE heads SET start_offset = greatest(start_offset, p_floor) WHERE log = p_log AND part = p_part
            RETURNING start_offset, end_offset INTO o_start, o_end;
    END IF;
    COMMIT;
END $$;

-- p_ends is in lock order.
CREATE OR REPLACE PROCEDURE v1_forget(p_call bigint[], p_ends bigint[]) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM v1_begin(p_call);
    FOR i IN 1..cardinality(p_ends) LOOP
        DELETE FROM batches WHERE log = 1 AND part = 0 AND end_offset = p_ends[i];
    END LOOP;
    COMMIT;
END $$;

CREATE OR REPLACE PROCEDURE v1_open_log(
    p_call bigint[], p_name text, p_log bigint, p_partitions bigint, OUT o_log bigint, OUT o_partitions bigint
) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM v1_begin(p_call);
    INSERT INTO logs VALUES (p_log, p_name, p_partitions) ON CONFLICT (name) DO NOTHING;
    IF FOUND THEN
        INSERT INTO heads SELECT p_log, generate_series(0, p_partitions - 1);
    END IF;
    SELECT log, partitions INTO STRICT o_log, o_partitions FROM logs WHERE name = p_name;
    COMMIT;
END $$;

CREATE OR REPLACE PROCEDURE v1_delete_log(p_call bigint[], p_name text) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM v1_begin(p_call);
    UPDATE logs SET name = NULL, deleted_ms = v1_now() WHERE name = p_name;
    COMMIT;
END $$;

-- Performs one step of the deletion of a log. The heads are deleted first, so that no append can follow.
CREATE OR REPLACE FUNCTION v1_clean_log(p_log bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    first_part bigint;
BEGIN
    PERFORM FROM heads WHERE log = p_log ORDER BY part FOR UPDATE;
    IF FOUND THEN
        DELETE FROM heads WHERE log = p_log;
        RETURN;
    END IF;
    SELECT part INTO first_part FROM batches WHERE log = p_log ORDER BY part LIMIT 1;
    IF FOUND THEN
        PERFORM v1_delete_batches(p_log, first_part, 1::bigint << 62);
    ELSE
        DELETE FROM logs WHERE log = p_log;
    END IF;
END $$;

CREATE OR REPLACE PROCEDURE v1_clean(p_call bigint[], p_logs_ms bigint, p_lanes_ms bigint, OUT o_more boolean)
LANGUAGE plpgsql AS $$
DECLARE
    now_ms bigint := v1_now();
    expired bigint[];
    deleted bigint;
BEGIN
    PERFORM v1_begin(p_call);
    expired := ARRAY(SELECT process FROM lanes WHERE process <> p_call[2]
        GROUP BY process HAVING max(time_ms) <= now_ms - p_lanes_ms LIMIT 100);
    DELETE FROM lanes WHERE process = ANY (expired);
    SELECT log INTO deleted FROM logs WHERE deleted_ms <= now_ms - p_logs_ms ORDER BY log LIMIT 1 FOR UPDATE;
    o_more := FOUND OR cardinality(expired) = 100;
    IF FOUND THEN
        PERFORM v1_clean_log(deleted);
    END IF;
    COMMIT;
END $$;
