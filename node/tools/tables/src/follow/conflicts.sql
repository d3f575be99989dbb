-- PostgreSQL checks a unique index after each row, while a user's index need only hold after each
-- command. So a row that conflicts with another waits here until the end of its transaction.
CREATE TABLE IF NOT EXISTS balsa_follow.postponed (
  number bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  relation text NOT NULL,
  id uuid NOT NULL,
  statement text NOT NULL
);

-- A foreign key can refer to a row that is postponed.
CREATE OR REPLACE FUNCTION balsa_follow.attempt(statement text) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE statement;
  RETURN true;
EXCEPTION WHEN unique_violation OR exclusion_violation OR foreign_key_violation THEN
  RETURN false;
END $$;

-- Runs a statement that has these rows between its head and its tail. Each begins with its id.
CREATE OR REPLACE PROCEDURE balsa_follow.put(relation text, head text, rows text[], tail text)
LANGUAGE plpgsql AS $$
BEGIN
  IF NOT balsa_follow.attempt(head || array_to_string(rows, ', ') || tail) THEN
    INSERT INTO balsa_follow.postponed (relation, id, statement)
      SELECT relation, split_part(cells, '''', 2)::uuid, head || cells || tail
      FROM unnest(rows) AS cells;
  END IF;
END $$;

-- Takes the old values of postponed rows out of a table's unique indexes.
CREATE OR REPLACE PROCEDURE balsa_follow.make_room(target text)
LANGUAGE plpgsql AS $$
DECLARE
  referenced smallint[] := ARRAY(
    SELECT unnest(confkey) FROM pg_constraint WHERE confrelid = target::regclass);
  change text := format('DELETE FROM %s', target);
BEGIN
  -- A foreign key would refuse a deletion, or pass it on.
  IF referenced <> '{}' THEN
    SELECT format('UPDATE %s SET ', target) || string_agg(format('%I = NULL', attname), ', ')
    INTO change
    FROM pg_attribute
    WHERE attrelid = target::regclass AND NOT attnotnull AND attnum <> ALL (referenced)
      AND EXISTS (SELECT FROM balsa_follow.tables, unnest(columns) AS definition
        WHERE name = target AND starts_with(definition, format('"%s" ', attname)))
      AND EXISTS (SELECT FROM pg_index
        WHERE indrelid = attrelid AND (indisunique OR indisexclusion)
          AND (attnum = ANY (indkey) OR EXISTS (SELECT FROM pg_depend
            WHERE classid = 'pg_class'::regclass AND objid = indexrelid
              AND refobjid = attrelid AND refobjsubid = attnum)));
  END IF;
  IF change IS NOT NULL THEN
    EXECUTE change || ' WHERE _balsa_row = ANY ($1)'
      USING ARRAY(SELECT id FROM balsa_follow.postponed WHERE relation = target);
  END IF;
END $$;

-- Stores the postponed rows. Two passes end most chains of moved values; a swap needs room.
CREATE OR REPLACE PROCEDURE balsa_follow.settle()
LANGUAGE plpgsql AS $$
DECLARE
  direction integer;
  stored bigint[];
  waiting record;
BEGIN
  IF NOT EXISTS (SELECT FROM balsa_follow.postponed) THEN RETURN; END IF;
  FOREACH direction IN ARRAY ARRAY[1, -1] LOOP
    stored := '{}';
    FOR waiting IN SELECT * FROM balsa_follow.postponed ORDER BY direction * number LOOP
      IF balsa_follow.attempt(waiting.statement) THEN stored := stored || waiting.number; END IF;
    END LOOP;
    DELETE FROM balsa_follow.postponed WHERE number IN (SELECT unnest(stored));
  END LOOP;
  FOR waiting IN SELECT DISTINCT relation FROM balsa_follow.postponed LOOP
    CALL balsa_follow.make_room(waiting.relation);
  END LOOP;
  FOR waiting IN SELECT * FROM balsa_follow.postponed ORDER BY number LOOP
    EXECUTE waiting.statement;
  END LOOP;
  DELETE FROM balsa_follow.postponed;
END $$;

