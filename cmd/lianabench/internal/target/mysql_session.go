package target

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// mysqlSession takes a connection from the server's pool for each call.
type mysqlSession struct{ server *mysqlServer }

func (s mysqlSession) Close() error { return nil }

// prepare returns a statement that each connection prepares when it first uses it.
func (s mysqlSession) prepare(ctx context.Context, text string) (*sql.Stmt, error) {
	if stmt, ok := s.server.statements.Load(text); ok {
		return stmt.(*sql.Stmt), nil
	}
	stmt, err := s.server.db.PrepareContext(ctx, text)
	if err != nil {
		return nil, err
	}
	if other, loaded := s.server.statements.LoadOrStore(text, stmt); loaded {
		return other.(*sql.Stmt), stmt.Close()
	}
	return stmt, nil
}

func rowsAffected(r sql.Result, err error) (int, error) {
	if err != nil {
		return 0, err
	}
	n, err := r.RowsAffected()
	return int(n), err
}

// exec reports whether a statement changed a row. Like query, it ignores the cancellation of ctx,
// because watching for it would wake another goroutine in each call and slow down the client.
func (s mysqlSession) exec(ctx context.Context, text string, args ...any) (bool, error) {
	stmt, err := s.prepare(ctx, text)
	if err != nil {
		return false, err
	}
	n, err := rowsAffected(stmt.Exec(args...))
	return n == 1, err
}

// query calls visit with each row of a result that has the given number of integer columns.
func (s mysqlSession) query(ctx context.Context, text string, args []any, columns int, visit func([]int64)) error {
	stmt, err := s.prepare(ctx, text)
	if err != nil {
		return err
	}

	rows, err := stmt.Query(args...)
	if err != nil {
		return err
	}
	defer func() { _ = rows.Close() }()

	row := make([]int64, columns)
	pointers := make([]any, columns)
	for i := range row {
		pointers[i] = &row[i]
	}

	for rows.Next() {
		if err := rows.Scan(pointers...); err != nil {
			return err
		}
		visit(row)
	}
	return rows.Err()
}

// inList returns an IN clause and its arguments. It pads long lists to a multiple of the page size,
// because the server limits the number of prepared statements.
func inList(ids []uint64) (clause string, args []any) {
	for _, id := range ids {
		args = append(args, int64(id))
	}
	for len(args) > workload.PageSize && len(args)%workload.PageSize != 0 {
		args = append(args, args[0])
	}
	return " IN (?" + strings.Repeat(",?", len(args)-1) + ")", args
}

func (s mysqlSession) AddEdge(ctx context.Context, e workload.Edge) (bool, error) {
	return s.exec(ctx, "INSERT IGNORE INTO bench.likes VALUES (?,?,?)", int64(e.Src), int64(e.Dst), timeOrNow(e.Time))
}

func (s mysqlSession) DeleteEdge(ctx context.Context, e workload.Edge) (bool, error) {
	return s.exec(ctx, "DELETE FROM bench.likes WHERE user_id = ? AND note_id = ?", int64(e.Src), int64(e.Dst))
}

// AddEdges locks the counts in key order, which makes deadlocks rare. Batches that contain the same
// like can still have one. MySQL then rolls back one of them, which is repeated.
func (s mysqlSession) AddEdges(ctx context.Context, edges []workload.Edge) (int, error) {
	edges = slices.Clone(edges)
	slices.SortStableFunc(edges, func(a, b workload.Edge) int { return cmp.Compare(a.Dst, b.Dst) })
	var args []any
	for _, e := range edges {
		args = append(args, int64(e.Src), int64(e.Dst), timeOrNow(e.Time))
	}
	text := "INSERT IGNORE INTO bench.likes VALUES (?,?,?)" + strings.Repeat(",(?,?,?)", len(edges)-1)
	deadlock := &mysql.MySQLError{Number: 1213}
	for {
		n, err := rowsAffected(s.server.db.ExecContext(ctx, text, args...))
		if !errors.Is(err, deadlock) {
			return n, err
		}
	}
}

// setByID sets results[i] to value wherever ids[i] is id.
func setByID[T any](results []T, ids []uint64, id int64, value T) {
	for i := range ids {
		if ids[i] == uint64(id) {
			results[i] = value
		}
	}
}

func (s mysqlSession) HasEdges(ctx context.Context, src uint64, dsts []uint64, exists []bool) error {
	clear(exists)
	list, args := inList(dsts)
	text := "SELECT note_id FROM bench.likes FORCE INDEX (PRIMARY) WHERE note_id" + list + " AND user_id = ?"
	return s.query(ctx, text, append(args, int64(src)), 1, func(row []int64) { setByID(exists, dsts, row[0], true) })
}

func (s mysqlSession) CountEdges(ctx context.Context, in bool, ids []uint64, counts []uint64) error {
	clear(counts)
	list, args := inList(ids)
	text := "SELECT user_id, count(*) FROM bench.likes WHERE user_id" + list + " GROUP BY user_id"
	if in {
		text = "SELECT note_id, n FROM bench.note_counts WHERE note_id" + list
	}
	return s.query(ctx, text, args, 2, func(row []int64) { setByID(counts, ids, row[0], uint64(row[1])) })
}

func (s mysqlSession) ListNewest(ctx context.Context, l List, skip, limit int, page []Neighbor) ([]Neighbor, error) {
	const order = " = ? ORDER BY created_at DESC LIMIT ?, ?"
	text := "SELECT note_id, created_at FROM bench.likes FORCE INDEX (by_user) WHERE user_id" + order
	if l.In {
		text = "SELECT user_id, created_at FROM bench.likes FORCE INDEX (by_note) WHERE note_id" + order
	}
	err := s.query(ctx, text, []any{int64(l.Vertex), skip, limit}, 2, func(row []int64) {
		page = append(page, Neighbor{ID: uint64(row[0]), Time: row[1]})
	})
	return page, err
}

func (s mysqlSession) OwnLikes(ctx context.Context, user uint64, limit int, page []Neighbor) ([]Neighbor, error) {
	return s.ListNewest(ctx, List{Vertex: user}, 0, limit, page)
}

// Feed uses the same query as PostgreSQL; see sqlFeed. It reads the index that OwnLikes reads, which
// is smaller than the table, so that more users fit in the buffer pool.
func (s mysqlSession) Feed(ctx context.Context, viewer uint64, notes []uint64, page []workload.Note) error {
	clear(page)
	list, ids := inList(notes)
	text := "SELECT note_id, n, favorites, views FROM bench.note_counts WHERE note_id" + list +
		" UNION ALL SELECT note_id, -1, 0, 0 FROM bench.likes FORCE INDEX (by_user)" +
		" WHERE user_id = ? AND note_id + 0" + list
	return s.query(ctx, text, slices.Concat(ids, []any{int64(viewer)}, ids), 4, func(row []int64) {
		n := &page[slices.Index(notes, uint64(row[0]))]
		if row[1] < 0 {
			n.Liked = true
		} else {
			n.Likes = row[1]
			n.Favorites = row[2]
			n.Views = row[3]
		}
	})
}

func (s mysqlSession) SetLike(ctx context.Context, e workload.Edge, liked bool) (changed bool, n int64, err error) {
	args := []any{int64(e.Src), int64(e.Dst), timeOrNow(e.Time), liked}
	err = s.query(ctx, "CALL bench.set_like(?,?,?,?)", args, 2, func(row []int64) { changed, n = row[0] == 1, row[1] })
	return changed, n, err
}
