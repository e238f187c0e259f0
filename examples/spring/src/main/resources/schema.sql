CREATE TABLE IF NOT EXISTS notification (
  id        BIGINT AUTO_INCREMENT PRIMARY KEY,
  author_id VARCHAR(20) NOT NULL,
  user_id   VARCHAR(20) NOT NULL,
  note_id   VARCHAR(20) NOT NULL,
  CONSTRAINT one_per_like UNIQUE (user_id, note_id)
);
CREATE INDEX IF NOT EXISTS notification_by_author ON notification (author_id, id);

CREATE TABLE IF NOT EXISTS purchase (
  user_id BIGINT NOT NULL,
  note_id BIGINT NOT NULL,
  PRIMARY KEY (user_id, note_id)
);

CREATE TABLE IF NOT EXISTS outbox (
  id         BIGINT AUTO_INCREMENT PRIMARY KEY,
  request_id VARCHAR(36) NOT NULL,
  user_id    BIGINT NOT NULL,
  edge_type  VARCHAR(64) NOT NULL,
  note_id    BIGINT NOT NULL,
  present    BOOLEAN NOT NULL, -- whether to add or to delete the edge
  rejection  VARCHAR(64)       -- the reason for which Liana has rejected the write
);

-- DualWrites moves these likes to Liana.
CREATE TABLE IF NOT EXISTS old_note (id BIGINT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS old_like (
  user_id    BIGINT NOT NULL,
  note_id    BIGINT NOT NULL REFERENCES old_note (id) ON DELETE CASCADE,
  created_at TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP,
  PRIMARY KEY (user_id, note_id)
);
