package target

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// These statements run before and after the load of the "example" workload. One row holds all counts of a note, so
// a page needs one lookup per note. The ranking has its own table, because an index on note_counts would make its
// updates more expensive. The column reactions.labels has a bit for each label.
const (
	postgresBeforeExample = `
TRUNCATE note_counts;
ALTER TABLE note_counts ADD claps bigint NOT NULL, ADD heart bigint NOT NULL, ADD fire bigint NOT NULL,
	ADD laugh bigint NOT NULL, ADD wow bigint NOT NULL, ADD sad bigint NOT NULL, ADD author_id bigint NOT NULL;
CREATE TABLE favorites (user_id bigint, note_id bigint);
CREATE TABLE reactions (user_id bigint, note_id bigint, labels int NOT NULL) WITH (fillfactor = 90);
CREATE TABLE author_totals (author_id bigint PRIMARY KEY, n bigint NOT NULL) WITH (fillfactor = 50);
CREATE TABLE hot_notes (note_id bigint PRIMARY KEY, n bigint NOT NULL);
CREATE INDEX ON hot_notes (n DESC, note_id);`

	// The ranking starts empty, so a plan that was cached then would keep scanning it as it grows. All calls are
	// lookups in an index.
	postgresAfterExample = `
ALTER TABLE favorites ADD PRIMARY KEY (user_id, note_id);
ALTER TABLE reactions ADD PRIMARY KEY (user_id, note_id);
INSERT INTO author_totals SELECT author_id, sum(n) FROM note_counts GROUP BY author_id;
ALTER ROLE bench SET enable_seqscan = off;
ALTER ROLE bench SET enable_bitmapscan = off;`
)

// These are the statements of the "example" workload. A like locks the note's counts before the author's total and
// the ranking, so likes cannot deadlock.
const (
	// A row without favorites holds a bit mask of the viewer's edges. See sqlFeed for the added 0.
	sqlExampleFeed = `SELECT note_id, n, favorites, views, claps, heart, fire, laugh, wow, sad
			FROM note_counts WHERE note_id = ANY($2)
		UNION ALL SELECT note_id, mask, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL FROM (
			SELECT user_id, note_id, 32 AS mask FROM likes
			UNION ALL SELECT user_id, note_id, 64 FROM favorites
			UNION ALL SELECT user_id, note_id, labels FROM reactions
		) edges WHERE user_id = $1 AND note_id + 0 = ANY($2)`

	sqlExampleLike = sqlInsertLike + `,
		counted AS (UPDATE note_counts c SET n = n + 1 FROM new WHERE c.note_id = $2 RETURNING n, author_id),
		total AS (UPDATE author_totals t SET n = t.n + 1 FROM counted WHERE t.author_id = counted.author_id),
		ranked AS (INSERT INTO hot_notes SELECT $2, 1 FROM counted
			ON CONFLICT (note_id) DO UPDATE SET n = hot_notes.n + 1)` + sqlLikeResult

	sqlExampleUnlike = `WITH old AS (DELETE FROM likes WHERE user_id = $1 AND note_id = $2 RETURNING created_at),
		counted AS (UPDATE note_counts SET n = n - 1 FROM old WHERE note_id = $2 RETURNING n, author_id, created_at),
		total AS (UPDATE author_totals t SET n = t.n - 1 FROM counted WHERE t.author_id = counted.author_id),
		ranked AS (UPDATE hot_notes h SET n = h.n - 1 FROM counted
			WHERE note_id = $2 AND created_at > $3::timestamptz - interval '24 hours')` + sqlLikeResult

	// The format argument is the label, and $3 is its bit.
	sqlReact = `WITH toggled AS (INSERT INTO reactions VALUES ($1, $2, $3) ON CONFLICT (user_id, note_id)
			DO UPDATE SET labels = reactions.labels # $3 RETURNING labels & $3 <> 0 AS added)
		UPDATE note_counts SET %[1]s = %[1]s + CASE WHEN added THEN 1 ELSE -1 END
		FROM toggled WHERE note_id = $2 RETURNING added`

	sqlCountView   = `UPDATE note_counts SET views = views + 1 WHERE note_id = $1 RETURNING views`
	sqlAuthorTotal = `SELECT coalesce((SELECT n FROM author_totals WHERE author_id = $1), 0)`
	sqlRanking     = `SELECT note_id, n FROM hot_notes WHERE n > 0 ORDER BY n DESC, note_id LIMIT $1`
)

// loadExample loads the data of the "example" workload other than the likes.
func (p *postgresServer) loadExample(ctx context.Context, m *workload.Mix) error {
	conn, err := p.connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	if _, err := conn.Exec(ctx, postgresBeforeExample); err != nil {
		return err
	}

	copyRows := func(table string, edges workload.Source, format func([]byte, workload.Edge) []byte) error {
		write := func(w io.Writer) error { return edges.WriteLines(w, format) }
		return pipe(ctx, write, func(ctx context.Context, csv io.Reader) error {
			_, err := conn.PgConn().CopyFrom(ctx, csv, "COPY "+table+" FROM STDIN (FORMAT csv)")
			return err
		})
	}

	notes := m.InitialNotes()
	err = copyRows("note_counts", m.Authors, func(line []byte, e workload.Edge) []byte {
		line = fmt.Append(line, e.Dst)
		for _, n := range countsOf(notes[e.Dst]) {
			line = fmt.Appendf(line, ",%d", n)
		}
		return fmt.Appendf(line, ",%d", e.Src)
	})
	if err != nil {
		return err
	}

	err = copyRows("favorites", m.Favorites, func(line []byte, e workload.Edge) []byte {
		return fmt.Appendf(line, "%d,%d", e.Src, e.Dst)
	})
	if err != nil {
		return err
	}

	err = copyRows("reactions", m.Reactions, func(line []byte, e workload.Edge) []byte {
		return fmt.Appendf(line, "%d,%d,%d", e.Src, e.Dst, 1<<workload.InitialLabel(e))
	})
	if err != nil {
		return err
	}

	if _, err := conn.Exec(ctx, postgresAfterExample); err != nil {
		return err
	}
	if p.periods {
		if _, err := conn.Exec(ctx, postgresAddPeriods); err != nil {
			return err
		}
	}

	_, err = conn.Exec(ctx, "CHECKPOINT")
	return err
}

// postgresExample implements ExampleSession with one statement per call.
type postgresExample struct{ *postgresSession }

func (s postgresExample) Feed(ctx context.Context, viewer uint64, notes []uint64, page []workload.Note) error {
	clear(page)
	ids := bigints(notes)

	rows, err := s.server.pool.Query(ctx, sqlExampleFeed, int64(viewer), ids)
	if err != nil {
		return err
	}
	defer rows.Close()

	for rows.Next() {
		// All columns are binary 64-bit integers. Decoding them directly leaves more CPU time to the server.
		columns := rows.RawValues()
		at := func(i int) int64 { return int64(binary.BigEndian.Uint64(columns[i])) }
		n := &page[slices.Index(ids, at(0))]
		if columns[2] == nil {
			addViewerEdges(n, at(1))
		} else {
			setCounts(n, func(field int) int64 { return at(1 + field) })
		}
	}
	return rows.Err()
}

func (s postgresExample) SetLike(ctx context.Context, e workload.Edge, liked bool) (changed bool, n int64, err error) {
	sql := sqlExampleUnlike
	if liked {
		sql = sqlExampleLike
	}
	err = s.server.pool.QueryRow(ctx, sql, int64(e.Src), int64(e.Dst), edgeTime(e)).Scan(&changed, &n)
	return changed, n, err
}

func (s postgresExample) CountView(ctx context.Context, note uint64) (views int64, err error) {
	err = s.server.pool.QueryRow(ctx, sqlCountView, int64(note)).Scan(&views)
	return views, err
}

func (s postgresExample) ToggleReaction(ctx context.Context, e workload.Edge, label workload.Label) (bool, error) {
	var added bool
	err := s.server.pool.QueryRow(ctx, fmt.Sprintf(sqlReact, label), int64(e.Src), int64(e.Dst), 1<<label).Scan(&added)
	return added, err
}

func (s postgresExample) AuthorTotal(ctx context.Context, author uint64) (total int64, err error) {
	err = s.server.pool.QueryRow(ctx, sqlAuthorTotal, int64(author)).Scan(&total)
	return total, err
}

func (s postgresExample) Ranking(ctx context.Context) ([]RankedNote, error) {
	return s.ranking(ctx, sqlRanking)
}

func (s postgresExample) ranking(ctx context.Context, sql string) ([]RankedNote, error) {
	rows, _ := s.server.pool.Query(ctx, sql, workload.RankingSize) // CollectRows returns the error.
	return pgx.CollectRows(rows, pgx.RowToStructByPos[RankedNote])
}
