-- The identity, whether any data exists, the first table that lacks rows, and the lanes of the process $1.
SELECT (SELECT epoch FROM store), (SELECT document FROM store),
    EXISTS (SELECT FROM store) OR EXISTS (SELECT FROM logs) OR EXISTS (SELECT FROM heads) OR EXISTS (SELECT FROM groups)
        OR EXISTS (SELECT FROM state) OR EXISTS (SELECT FROM batches) OR EXISTS (SELECT FROM blocks),
    CASE
        WHEN NOT EXISTS (SELECT FROM store) THEN 'store'
        WHEN NOT EXISTS (SELECT FROM logs WHERE log = 0) THEN 'logs'
        WHEN NOT EXISTS (SELECT FROM groups) THEN 'groups'
        WHEN NOT EXISTS (SELECT FROM batches WHERE log = -1) THEN 'batches'
        WHEN NOT EXISTS (SELECT FROM blocks WHERE part = -1) THEN 'blocks'
        WHEN EXISTS (SELECT FROM logs WHERE deleted_ms IS NULL
            AND partitions > (SELECT count(*) FROM heads WHERE log = logs.log)) THEN 'heads'
        WHEN EXISTS (SELECT FROM groups
            WHERE 0 = (SELECT count(*) FROM state WHERE grp = groups.grp AND key_hash = '')) THEN 'state'
    END,
    array_agg(lane), array_agg(number)
FROM lanes WHERE process = $1
