-- Records a data loss in the identity document when a statement other than a broker's call deletes rows.

-- The user who deletes the rows needs no access to `store`.
CREATE OR REPLACE FUNCTION v1_report_deletion() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    -- Only the first row of a statement changes the document.
    EXECUTE format('UPDATE %I.store SET document = document::jsonb || $1 WHERE NOT document::jsonb @> $1', TG_TABLE_SCHEMA)
        USING jsonb_build_object('lastLoss', jsonb_build_object(
            'time', to_char(statement_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"'),
            'member', 'postgres',
            'reason', format('the database user %s deleted rows from the table %s', session_user, TG_TABLE_NAME)));
    RETURN NULL;
END $$;

-- The writes of running brokers wait while CREATE TRIGGER waits for its lock.
SET LOCAL lock_timeout = '2s';

DO $$
DECLARE
    watched regclass;
BEGIN
    FOREACH watched IN ARRAY ARRAY['state', 'batches']::regclass[] LOOP
        IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = watched AND tgname = 'report_deletion') THEN
            EXECUTE format('CREATE TRIGGER report_deletion AFTER DELETE ON %s FOR EACH ROW
                WHEN (current_query() NOT LIKE %L) EXECUTE FUNCTION v1_report_deletion()', watched, '%CALL v%');
        END IF;
    END LOOP;
END $$;
