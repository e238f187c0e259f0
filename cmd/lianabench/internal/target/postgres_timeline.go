package target

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// postgresTimelineTables defines the posts and the follows. Its argument is the type of an ID.
const postgresTimelineTables = `
CREATE TABLE posts (author %[1]s NOT NULL, note %[1]s NOT NULL, created_at timestamptz NOT NULL);
CREATE TABLE follows (follower %[1]s NOT NULL, followee %[1]s NOT NULL, created_at timestamptz NOT NULL);`

// postgresTimelineIndexes lets every query read only indexes.
const postgresTimelineIndexes = `
SET maintenance_work_mem = '512MB';
CREATE INDEX posts_by_author ON posts (author, created_at DESC) INCLUDE (note);
CREATE INDEX posts_by_time ON posts (created_at) INCLUDE (author, note);
ALTER TABLE follows ADD PRIMARY KEY (follower, followee);`

// postgresTimelineQueries holds the queries that can be the fastest, depending on the share of all posts that a viewer
// follows. PAGE stands for the size of a page, which the planner must know.
var postgresTimelineQueries = []struct{ name, sql string }{
	{"join", `
		SELECT author, note, p.created_at FROM follows JOIN posts p ON author = followee
		WHERE follower = $1 ORDER BY p.created_at DESC LIMIT PAGE`},

	{"lateral", `
		SELECT p.* FROM follows, LATERAL (
			SELECT author, note, created_at FROM posts WHERE author = followee ORDER BY created_at DESC LIMIT PAGE
		) p
		WHERE follower = $1 ORDER BY p.created_at DESC LIMIT PAGE`},

	// As in Liana, only the authors with the newest posts are read further. If they can fill a page with one post
	// each, no older post is needed.
	{"pruned lateral", `
		WITH newest AS MATERIALIZED (
			SELECT followee, p.created_at FROM follows, LATERAL (
				SELECT created_at FROM posts WHERE author = followee ORDER BY created_at DESC LIMIT 1
			) p
			WHERE follower = $1 ORDER BY p.created_at DESC LIMIT PAGE
		)
		SELECT p.* FROM newest, LATERAL (
			SELECT author, note, created_at FROM posts
			WHERE author = followee AND created_at >= (
				SELECT CASE count(*) WHEN PAGE THEN min(created_at) ELSE '-infinity' END FROM newest)
			ORDER BY created_at DESC LIMIT PAGE
		) p
		ORDER BY p.created_at DESC LIMIT PAGE`},

	// OFFSET 0 keeps the planner from turning the lookup into a join.
	{"time scan with lookups", `
		SELECT author, note, created_at FROM posts
		WHERE EXISTS (SELECT FROM follows WHERE follower = $1 AND followee = author OFFSET 0)
		ORDER BY created_at DESC LIMIT PAGE`},

	// IS TRUE has the same purpose. The planner then builds a hash table of the followed authors.
	{"time scan with a hash", `
		SELECT author, note, created_at FROM posts
		WHERE (author IN (SELECT followee FROM follows WHERE follower = $1)) IS TRUE
		ORDER BY created_at DESC LIMIT PAGE`},
}

// LoadTimelines implements TimelineLoader.
func (p *postgresServer) LoadTimelines(ctx context.Context, t *workload.Timelines) ([]TimelineQuery, error) {
	idType := "bigint"
	if p.ids.uuids {
		idType = "text"
	}
	if _, err := p.pool.Exec(ctx, fmt.Sprintf(postgresTimelineTables, idType)); err != nil {
		return nil, err
	}

	for table, edges := range map[string][]workload.Edge{"posts": t.Posts, "follows": t.Follows} {
		if err := p.copyEdges(ctx, table, edges); err != nil {
			return nil, fmt.Errorf("load the %s: %w", table, err)
		}
	}

	// An index-only scan needs the vacuum. Parallel plans would take less time, but more CPU time.
	for _, statements := range []string{
		postgresTimelineIndexes, "VACUUM (FREEZE, ANALYZE) posts, follows", "CHECKPOINT",
		"ALTER DATABASE postgres SET max_parallel_workers_per_gather = 0",
		"ALTER DATABASE postgres SET random_page_cost = 1.1",
	} {
		if _, err := p.pool.Exec(ctx, statements); err != nil {
			return nil, err
		}
	}
	p.pool.Reset() // Only new connections get the settings.

	var queries []TimelineQuery
	for _, q := range postgresTimelineQueries {
		sql := strings.ReplaceAll(q.sql, "PAGE", strconv.Itoa(workload.TimelinePageSize))
		read := func(ctx context.Context, viewer uint64, page []workload.Edge) ([]workload.Edge, error) {
			return p.readTimeline(ctx, sql, viewer, page)
		}
		queries = append(queries, TimelineQuery{Name: q.name, Read: read})
	}
	return queries, nil
}

// copyEdges fills a table whose columns are a source, a destination and a time.
func (p *postgresServer) copyEdges(ctx context.Context, table string, edges []workload.Edge) error {
	conn, err := p.connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()

	format := func(line []byte, e workload.Edge) []byte {
		line = append(p.ids.append(line, e.Src), ',')
		line = append(p.ids.append(line, e.Dst), ',')
		return time.UnixMicro(e.Time).UTC().AppendFormat(line, time.RFC3339Nano)
	}
	write := func(w io.Writer) error { return sourceOf(edges).WriteLines(w, format) }

	return pipe(ctx, write, func(ctx context.Context, csv io.Reader) error {
		_, err := conn.PgConn().CopyFrom(ctx, csv, "COPY "+table+" FROM STDIN (FORMAT csv)")
		return err
	})
}

func (p *postgresServer) readTimeline(
	ctx context.Context, sql string, viewer uint64, page []workload.Edge,
) ([]workload.Edge, error) {
	var post workload.Edge
	var author, note string
	var created time.Time

	var follower any = viewer
	columns := []any{&post.Src, &post.Dst, &created}
	if p.ids.uuids {
		follower = p.ids.format(viewer)
		columns = []any{&author, &note, &created}
	}

	rows, err := p.pool.Query(ctx, sql, follower)
	if err != nil {
		return nil, err
	}
	_, err = pgx.ForEachRow(rows, columns, func() (err error) {
		if p.ids.uuids {
			post.Src, post.Dst, err = p.ids.parsePair(author, note)
		}
		post.Time = created.UnixMicro()
		page = append(page, post)
		return err
	})
	return page, err
}
