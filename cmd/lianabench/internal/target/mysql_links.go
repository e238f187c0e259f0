package target

import (
	"cmp"
	"context"
	"math"
	"strings"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// As in LinkBench's schema, an index covers the reads of a list, and a table holds the counts. Triggers maintain
// the counts, so that a write is a single statement. They are created after the load, which then computes all
// counts with one query.
const (
	mysqlLinksSchema = `
CREATE TABLE bench.links (src bigint NOT NULL, type tinyint NOT NULL, dst bigint NOT NULL, time bigint NOT NULL,
	version int NOT NULL, data varbinary(255) NOT NULL,
	PRIMARY KEY (src, type, dst), INDEX by_time (src, type, time, dst, version, data));
CREATE TABLE bench.link_counts (src bigint, type tinyint, n bigint NOT NULL, PRIMARY KEY (src, type));`
	mysqlLinksAfterLoad = `
INSERT INTO bench.link_counts SELECT src, type, count(*) FROM bench.links GROUP BY src, type;
CREATE TRIGGER bench.linked AFTER INSERT ON bench.links FOR EACH ROW
	INSERT INTO link_counts VALUES (NEW.src, NEW.type, 1) ON DUPLICATE KEY UPDATE n = n + 1;
CREATE TRIGGER bench.unlinked AFTER DELETE ON bench.links FOR EACH ROW
	UPDATE link_counts SET n = n - 1 WHERE src = OLD.src AND type = OLD.type;
ANALYZE TABLE bench.links, bench.link_counts`
)

// mysqlLinks implements LinkStore.
type mysqlLinks struct{ mysqlSession }

func openMySQLLinks(ctx context.Context, m *mysqlServer) (LinkStore, error) {
	if _, err := m.db.ExecContext(ctx, mysqlLinksSchema); err != nil {
		return nil, err
	}
	return mysqlLinks{mysqlSession{m}}, m.SetPoolSize(workload.LinkLoaders)
}

func (s mysqlLinks) AddLinks(ctx context.Context, links []workload.Link) error {
	args := make([]any, 0, 5*len(links))
	for _, l := range links {
		args = append(args, int64(l.Src), l.Type, int64(l.Dst), l.Time, l.Data)
	}

	text := "INSERT INTO bench.links VALUES (?,?,?,?,0,?)" + strings.Repeat(",(?,?,?,?,0,?)", len(links)-1)
	_, err := s.server.db.ExecContext(ctx, text, args...)
	return err
}

func (s mysqlLinks) FinishLoad(ctx context.Context) error {
	_, err := s.server.db.ExecContext(ctx, mysqlLinksAfterLoad)
	return err
}

func (s mysqlLinks) PutLink(ctx context.Context, l workload.Link) error {
	const text = "INSERT INTO bench.links VALUES (?,?,?,?,0,?) AS new " +
		"ON DUPLICATE KEY UPDATE time = new.time, data = new.data"
	_, err := s.exec(ctx, text, int64(l.Src), l.Type, int64(l.Dst), timeOrNow(0), l.Data)
	return err
}

func (s mysqlLinks) DeleteLink(ctx context.Context, l workload.Link) error {
	const text = "DELETE FROM bench.links WHERE src = ? AND type = ? AND dst = ?"
	_, err := s.exec(ctx, text, int64(l.Src), l.Type, int64(l.Dst))
	return err
}

func (s mysqlLinks) CountLinks(ctx context.Context, list workload.Link) (n int64, err error) {
	const text = "SELECT n FROM bench.link_counts WHERE src = ? AND type = ?"
	err = s.query(ctx, text, []any{int64(list.Src), list.Type}, 1, func(row []int64) { n = row[0] })
	return n, err
}

func (s mysqlLinks) GetLinks(
	ctx context.Context, list workload.Link, dsts []uint64, page []workload.Link,
) ([]workload.Link, error) {
	in, args := inList(dsts)
	return s.selectLinks(ctx, list, "(PRIMARY) WHERE dst"+in+" AND src = ? AND type = ?",
		append(args, int64(list.Src), list.Type), page)
}

func (s mysqlLinks) ListLinks(ctx context.Context, list workload.Link, page []workload.Link) ([]workload.Link, error) {
	return s.selectLinks(ctx, list, "(by_time) WHERE src = ? AND type = ? AND time < ? ORDER BY time DESC LIMIT ?",
		[]any{int64(list.Src), list.Type, cmp.Or(list.Time, math.MaxInt64), workload.LinkPageSize}, page)
}

// selectLinks appends the links of a list to page. clauses is the rest of the statement after FORCE INDEX.
func (s mysqlLinks) selectLinks(
	ctx context.Context, list workload.Link, clauses string, args []any, page []workload.Link,
) ([]workload.Link, error) {
	stmt, err := s.prepare(ctx, "SELECT dst, time, version, data FROM bench.links FORCE INDEX "+clauses)
	if err != nil {
		return nil, err
	}
	rows, err := stmt.Query(args...)
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()

	var dst, version int64
	for rows.Next() {
		if err := rows.Scan(&dst, &list.Time, &version, &list.Data); err != nil {
			return nil, err
		}
		list.Dst = uint64(dst)
		page = append(page, list)
	}
	return page, rows.Err()
}
