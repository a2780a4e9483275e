-- The offsets of consumers. The position '?' means that nobody has chosen a start, and '' is the oldest record.
CREATE TABLE IF NOT EXISTS main.leasehold_progress (
  consumer   TEXT NOT NULL,
  source     TEXT NOT NULL,
  position   TEXT NOT NULL DEFAULT '?',
  skip_to    TEXT,
  cause      TEXT,
  error      TEXT,
  failed_on  TEXT,
  batch_id   TEXT,
  written_at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP,
  PRIMARY KEY (consumer, source)
);
