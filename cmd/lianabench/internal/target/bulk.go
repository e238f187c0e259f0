package target

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
)

// BulkLoader is implemented by servers that have a fast way to load likes into an empty store.
type BulkLoader interface {
	// BulkLoad loads distinct likes in the format of workload.Source.WriteCSV. It returns when the
	// likes are durable, and when counts and lists in both directions can be read.
	BulkLoad(ctx context.Context, csv io.Reader) error
}

// BulkLoad runs "liana import edges". The liana binary must be in the same directory as lianad.
func (s *lianaServer) BulkLoad(ctx context.Context, csv io.Reader) error {
	cmd := exec.CommandContext(ctx, filepath.Join(filepath.Dir(s.opts.Binary), "liana"), "import", "edges", "-",
		"--addr", s.addr, "--type", likeType, "--from", userType, "--to", noteType, "--columns", "src,dst,time",
		"--mode", "bulk")
	out := &tailBuffer{}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = csv, out, out
	cmd.Dir, cmd.Env = s.dir, append(cmd.Environ(), "TMPDIR="+s.dir)
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("liana import failed: %w: %s", err, out)
	}
	return nil
}

// These statements run before and after COPY. Building the indexes afterward is much faster than
// updating them for each row. Truncating the table in the same transaction allows COPY FREEZE,
// which enables index-only scans without a VACUUM.
const (
	postgresBeforeCopy = `
BEGIN;
SET maintenance_work_mem = '512MB';
SET work_mem = '256MB';
TRUNCATE likes;
DROP INDEX IF EXISTS likes_by_user, likes_by_note;
ALTER TABLE likes DROP CONSTRAINT likes_pkey;
ALTER TABLE note_counts DROP CONSTRAINT note_counts_pkey;`

	postgresAfterCopy = postgresLists + `
ALTER TABLE likes ADD PRIMARY KEY (user_id, note_id);
ANALYZE likes;
INSERT INTO note_counts SELECT note_id, count(*) FROM likes GROUP BY note_id;
ALTER TABLE note_counts ADD PRIMARY KEY (note_id);
ANALYZE note_counts;
COMMIT;`
)

// BulkLoad runs COPY and then builds three indexes and the table of counts.
func (p *postgresServer) BulkLoad(ctx context.Context, csv io.Reader) error {
	conn, err := p.connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	if _, err := conn.Exec(ctx, postgresBeforeCopy); err != nil {
		return err
	}
	if _, err := conn.PgConn().CopyFrom(ctx, csv, "COPY likes FROM STDIN (FORMAT csv, FREEZE)"); err != nil {
		return err
	}
	_, err = conn.Exec(ctx, postgresAfterCopy)
	return err
}
