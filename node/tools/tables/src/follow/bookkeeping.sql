CREATE SCHEMA IF NOT EXISTS balsa_follow;
CREATE TABLE IF NOT EXISTS balsa_follow.position (
  history text NOT NULL,
  index numeric(20) NOT NULL,
  time timestamptz NOT NULL,
  position text NOT NULL
);
-- Keeps out other followers, but no readers.
LOCK balsa_follow.position IN EXCLUSIVE MODE;
-- No other tables are ever changed.
CREATE TABLE IF NOT EXISTS balsa_follow.tables (name text PRIMARY KEY, columns text[] NOT NULL);

-- Without an expected position, any that is not later in the same history will do.
CREATE OR REPLACE PROCEDURE balsa_follow.advance(expected text, target text, time_ms bigint)
LANGUAGE plpgsql AS $$
DECLARE
  target_history text := split_part(target, '-', 1);
  target_index numeric := split_part(target, '-', 2);
  stored balsa_follow.position;
BEGIN
  SELECT * INTO stored FROM balsa_follow.position FOR UPDATE;
  IF stored.history <> target_history THEN
    RAISE 'this is a copy of another cluster, or the cluster was restored'
      USING HINT = 'To replace it: DELETE FROM balsa_follow.position';
  ELSIF stored.index > target_index OR expected <> coalesce(stored.position, '') THEN
    RAISE 'this copy is at another position: %', stored.position
      USING HINT = 'Another follower writes here, or --after was not the stored position.';
  ELSIF NOT FOUND THEN
    INSERT INTO balsa_follow.position VALUES (target_history, target_index, now(), target);
  END IF;
  UPDATE balsa_follow.position
    SET index = target_index, time = to_timestamp(time_ms / 1000.0), position = target;
END $$;

-- A B-tree cannot take long keys. A table that has one gets an index for each column of its key.
CREATE OR REPLACE PROCEDURE balsa_follow.index_key(
  relation regclass, name text, key text[], is_long boolean)
LANGUAGE plpgsql AS $$
DECLARE
  path text := (SELECT format('%s.%s', relnamespace::regnamespace, name)
    FROM pg_class WHERE oid = relation);
BEGIN
  IF is_long THEN
    IF to_regclass(path) IS NULL THEN RETURN; END IF;
    EXECUTE format('DROP INDEX %s', path);
  ELSIF key = '{}' OR to_regclass(path) IS NOT NULL THEN
    RETURN;
  ELSIF to_regclass(path || '_1') IS NULL THEN
    BEGIN
      EXECUTE format('CREATE INDEX %s ON %s (%s)', name, relation, array_to_string(key, ', '));
      RETURN;
    EXCEPTION WHEN program_limit_exceeded THEN
    END;
  END IF;
  FOR part IN 1..cardinality(key) LOOP
    EXECUTE format('CREATE INDEX IF NOT EXISTS %s_%s ON %s USING %s (%s)', name, part, relation,
      (SELECT CASE atttypid::regtype::text
          WHEN 'text' THEN 'spgist' WHEN 'bytea' THEN 'hash' ELSE 'btree' END
        FROM pg_attribute WHERE attrelid = relation AND attname = (parse_ident(key[part]))[1]),
      key[part]);
  END LOOP;
END $$;

-- Leaves an empty table. Its views, indexes and grants stay, except those of a lost column.
CREATE OR REPLACE PROCEDURE balsa_follow.reset_table(
  relation text, wanted text[], key_index text, key text[])
LANGUAGE plpgsql AS $$
DECLARE
  present text[] := (SELECT columns FROM balsa_follow.tables
    WHERE name = relation AND to_regclass(name) IS NOT NULL);
  definition text;
BEGIN
  IF present IS NULL THEN
    EXECUTE format('CREATE TABLE %s (%s)', relation, array_to_string(wanted, ', '));
    present := wanted;
  END IF;
  FOREACH definition IN ARRAY present LOOP
    CONTINUE WHEN definition = ANY (wanted);
    RAISE WARNING '% loses the column %, with its indexes and constraints', relation, definition;
    EXECUTE format('ALTER TABLE %s DROP %s', relation, substring(definition FROM '".*"'));
  END LOOP;
  FOREACH definition IN ARRAY wanted LOOP
    CONTINUE WHEN definition = ANY (present);
    EXECUTE format('ALTER TABLE %s ADD %s', relation, definition);
  END LOOP;
  CALL balsa_follow.index_key(relation::regclass, key_index, key, false);
  -- TRUNCATE would block readers, or show them an empty table.
  EXECUTE format('DELETE FROM %s', relation);
  INSERT INTO balsa_follow.tables VALUES (relation, wanted)
    ON CONFLICT (name) DO UPDATE SET columns = wanted;
END $$;

-- A table that stayed would look current.
CREATE OR REPLACE PROCEDURE balsa_follow.drop_other_tables(wanted text[])
LANGUAGE plpgsql AS $$
DECLARE
  relation text;
BEGIN
  FOR relation IN DELETE FROM balsa_follow.tables WHERE name <> ALL (wanted) RETURNING name LOOP
    RAISE WARNING '% is no longer followed, and is dropped', relation;
    EXECUTE format('DROP TABLE IF EXISTS %s', relation);
  END LOOP;
END $$;

