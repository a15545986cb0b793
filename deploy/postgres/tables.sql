-- The tables of d-engine, and the grants that a restricted role needs. As the owner of the database, run this for each role:
--
--   psql --set role=ROLE --file tables.sql DATABASE

CREATE SCHEMA IF NOT EXISTS d_engine;
GRANT USAGE ON SCHEMA d_engine TO :"role";

-- For discovery and backup.
CREATE TABLE IF NOT EXISTS d_engine.d_engine_objects (
  prefix text,
  name text COLLATE "C",
  body bytea NOT NULL,
  stored_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(),
  PRIMARY KEY (prefix, name)
);
GRANT SELECT, INSERT, DELETE ON d_engine.d_engine_objects TO :"role";

-- For openOutbox(). A role that is used only for the transactions passed to add() needs only USAGE and INSERT.
CREATE TABLE IF NOT EXISTS d_engine.d_engine_outbox (
  id uuid PRIMARY KEY DEFAULT pg_catalog.gen_random_uuid(),
  outbox text NOT NULL,
  position bigint GENERATED ALWAYS AS IDENTITY,
  queue text NOT NULL,
  lane text NOT NULL CHECK (lane <> ''),
  held_in text NOT NULL DEFAULT '',
  job bytea NOT NULL,
  added_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(),
  xid xid8 NOT NULL DEFAULT pg_catalog.pg_current_xact_id(),
  format smallint NOT NULL DEFAULT 1,
  UNIQUE (outbox, held_in, position),
  UNIQUE (xid, position)
);
GRANT SELECT, INSERT, UPDATE, DELETE ON d_engine.d_engine_outbox TO :"role";
