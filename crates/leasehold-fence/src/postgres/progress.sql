
-- The offsets of consumers. The position '?' means that nobody has chosen a start, and '' is the oldest record. It
-- is NOT NULL, so that SET position = skip_to is refused without a stall.
CREATE TABLE IF NOT EXISTS @schema@.progress (
  consumer   pg_catalog.text COLLATE pg_catalog."C" NOT NULL,
  source     pg_catalog.text COLLATE pg_catalog."C" NOT NULL,
  position   pg_catalog.text NOT NULL DEFAULT '?',
  skip_to    pg_catalog.text,
  cause      pg_catalog.text,
  error      pg_catalog.text,
  failed_on  pg_catalog.text,
  batch_id   pg_catalog.text,
  written_at timestamp with time zone NOT NULL DEFAULT pg_catalog.now(),
  PRIMARY KEY (consumer, source)
);
