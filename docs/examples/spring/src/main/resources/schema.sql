CREATE TABLE IF NOT EXISTS notification (
  id        BIGINT AUTO_INCREMENT PRIMARY KEY,
  author_id VARCHAR(20) NOT NULL,
  user_id   VARCHAR(20) NOT NULL,
  note_id   VARCHAR(20) NOT NULL,
  CONSTRAINT one_per_like UNIQUE (user_id, note_id)
);
CREATE INDEX IF NOT EXISTS notification_by_author ON notification (author_id, id);
