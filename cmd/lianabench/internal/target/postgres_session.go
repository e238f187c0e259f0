package target

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// These are the SQL statements. Each connection prepares a statement when it first uses it.
// Statements that write several rows lock them in key order to avoid deadlocks.
const (
	sqlInsertLike = `WITH new AS (INSERT INTO likes VALUES ($1, $2, $3) ON CONFLICT DO NOTHING RETURNING note_id)`
	sqlIncrement  = ` INSERT INTO note_counts SELECT note_id, 1 FROM new
		ON CONFLICT (note_id) DO UPDATE SET n = note_counts.n + 1`
	sqlDeleteLike = `WITH old AS (DELETE FROM likes WHERE user_id = $1 AND note_id = $2 RETURNING note_id)`
	sqlDecrement  = ` UPDATE note_counts SET n = n - 1 FROM old WHERE note_counts.note_id = old.note_id`
	sqlNewCount   = ` RETURNING n)` + sqlLikeResult
	sqlLikeResult = ` SELECT EXISTS (SELECT FROM counted),
		coalesce((SELECT n FROM counted), (SELECT n FROM note_counts WHERE note_id = $2), 0)`
	sqlAddMany = `WITH new AS (INSERT INTO likes
			SELECT * FROM unnest($1::bigint[], $2::bigint[], $3::timestamptz[]) ORDER BY 1, 2
			ON CONFLICT DO NOTHING RETURNING note_id),
		counted AS (INSERT INTO note_counts SELECT note_id, count(*) FROM new GROUP BY note_id ORDER BY note_id
			ON CONFLICT (note_id) DO UPDATE SET n = note_counts.n + EXCLUDED.n)
		SELECT count(*) FROM new`
	sqlHas      = `SELECT note_id FROM likes WHERE user_id = $1 AND note_id = ANY($2)`
	sqlCountIn  = `SELECT note_id, n FROM note_counts WHERE note_id = ANY($1)`
	sqlCountOut = `SELECT user_id, count(*) FROM likes WHERE user_id = ANY($1) GROUP BY user_id`
	sqlListIn   = `SELECT user_id, created_at FROM likes WHERE note_id = $1
		ORDER BY created_at DESC, user_id OFFSET $2 LIMIT $3`
	sqlListOut = `SELECT note_id, created_at FROM likes WHERE user_id = $1
		ORDER BY created_at DESC, note_id OFFSET $2 LIMIT $3`
	// A row with the count -1 marks a note that the viewer likes. Adding 0 makes PostgreSQL scan the
	// viewer's few likes once, instead of searching the index for each note.
	sqlFeed = `SELECT note_id, n, favorites, views FROM note_counts WHERE note_id = ANY($2)
		UNION ALL SELECT note_id, -1, 0, 0 FROM likes WHERE user_id = $1 AND note_id + 0 = ANY($2)`
)

// postgresSession takes a connection from the server's pool for each call.
type postgresSession struct {
	server *postgresServer
	index  map[uint64][]int // positions of each ID in the current batch
}

func (s *postgresSession) Close() error { return nil }

func (s *postgresSession) AddEdge(ctx context.Context, e workload.Edge) (bool, error) {
	return s.exec(ctx, sqlInsertLike+sqlIncrement, int64(e.Src), int64(e.Dst), edgeTime(e))
}

func (s *postgresSession) DeleteEdge(ctx context.Context, e workload.Edge) (bool, error) {
	return s.exec(ctx, sqlDeleteLike+sqlDecrement, int64(e.Src), int64(e.Dst))
}

func (s *postgresSession) exec(ctx context.Context, statement string, args ...any) (bool, error) {
	tag, err := s.server.pool.Exec(ctx, statement, args...)
	return tag.RowsAffected() == 1, err
}

func edgeTime(e workload.Edge) time.Time { return time.UnixMicro(timeOrNow(e.Time)) }

func (s *postgresSession) AddEdges(ctx context.Context, edges []workload.Edge) (int, error) {
	users := make([]int64, len(edges))
	notes := make([]int64, len(edges))
	times := make([]time.Time, len(edges))
	for i, e := range edges {
		users[i], notes[i], times[i] = int64(e.Src), int64(e.Dst), edgeTime(e)
	}
	var changed int
	err := s.server.pool.QueryRow(ctx, sqlAddMany, users, notes, times).Scan(&changed)
	return changed, err
}

// indexBatch rebuilds s.index, which maps each ID to its positions in ids. It returns the IDs
// converted to int64 for use as a query argument.
func (s *postgresSession) indexBatch(ids []uint64) []int64 {
	clear(s.index)
	for i, id := range ids {
		s.index[id] = append(s.index[id], i)
	}
	return bigints(ids)
}

// bigints converts IDs for use as a query argument.
func bigints(ids []uint64) []int64 {
	args := make([]int64, len(ids))
	for i, id := range ids {
		args[i] = int64(id)
	}
	return args
}

func (s *postgresSession) HasEdges(ctx context.Context, src uint64, dsts []uint64, exists []bool) error {
	clear(exists)

	var id int64
	rows, _ := s.server.pool.Query(ctx, sqlHas, int64(src), s.indexBatch(dsts)) // ForEachRow returns the error.
	_, err := pgx.ForEachRow(rows, []any{&id}, func() error {
		for _, i := range s.index[uint64(id)] {
			exists[i] = true
		}
		return nil
	})
	return err
}

func (s *postgresSession) CountEdges(ctx context.Context, in bool, ids []uint64, counts []uint64) error {
	clear(counts)

	statement := sqlCountOut
	if in {
		statement = sqlCountIn
	}

	var id, n int64
	rows, _ := s.server.pool.Query(ctx, statement, s.indexBatch(ids)) // ForEachRow returns the error.
	_, err := pgx.ForEachRow(rows, []any{&id, &n}, func() error {
		for _, i := range s.index[uint64(id)] {
			counts[i] = uint64(n)
		}
		return nil
	})
	return err
}

func (s *postgresSession) ListNewest(
	ctx context.Context, l List, skip, limit int, page []Neighbor,
) ([]Neighbor, error) {
	statement := sqlListOut
	if l.In {
		statement = sqlListIn
	}

	var id int64
	var at time.Time
	rows, _ := s.server.pool.Query(ctx, statement, int64(l.Vertex), skip, limit) // ForEachRow returns the error.
	_, err := pgx.ForEachRow(rows, []any{&id, &at}, func() error {
		page = append(page, Neighbor{ID: uint64(id), Time: at.UnixMicro()})
		return nil
	})
	return page, err
}

func (s *postgresSession) OwnLikes(ctx context.Context, user uint64, limit int, page []Neighbor) ([]Neighbor, error) {
	return s.ListNewest(ctx, List{Vertex: user}, 0, limit, page)
}

func (s *postgresSession) Feed(ctx context.Context, viewer uint64, notes []uint64, page []workload.Note) error {
	clear(page)

	ids := bigints(notes)

	var id, likes, favorites, views int64
	rows, _ := s.server.pool.Query(ctx, sqlFeed, int64(viewer), ids) // ForEachRow returns the error.
	_, err := pgx.ForEachRow(rows, []any{&id, &likes, &favorites, &views}, func() error {
		n := &page[slices.Index(ids, id)]
		if likes < 0 {
			n.Liked = true
		} else {
			n.Likes = likes
			n.Favorites = favorites
			n.Views = views
		}
		return nil
	})
	return err
}

func (s *postgresSession) SetLike(ctx context.Context, e workload.Edge, liked bool) (changed bool, n int64, err error) {
	sql := sqlDeleteLike + ", counted AS (" + sqlDecrement + sqlNewCount
	args := []any{int64(e.Src), int64(e.Dst)}
	if liked {
		sql, args = sqlInsertLike+", counted AS ("+sqlIncrement+sqlNewCount, append(args, edgeTime(e))
	}
	err = s.server.pool.QueryRow(ctx, sql, args...).Scan(&changed, &n)
	return changed, n, err
}
