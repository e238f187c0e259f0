package target

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// Data is the initial data of a workload.
type Data struct {
	Likes   workload.Source // distinct likes
	Totals  []workload.NoteTotals
	Example *workload.Mix // if not nil, the "example" workload, whose other data replaces Totals
}

// Loader is implemented by all servers that the benchmark starts.
type Loader interface {
	// Load fills an empty store in the fastest way that the system offers.
	Load(ctx context.Context, d Data) error
}

// sourceOf returns a source of the given edges.
func sourceOf(edges []workload.Edge) workload.Source {
	return workload.Repeat(len(edges), func(i int) workload.Edge { return edges[i] })
}

// pipe calls load with a reader of what write writes.
func pipe(ctx context.Context, write func(io.Writer) error, load func(context.Context, io.Reader) error) error {
	reader, writer := io.Pipe()
	var wg sync.WaitGroup
	wg.Go(func() { writer.CloseWithError(write(writer)) })
	defer wg.Wait()
	return errors.Join(load(ctx, reader), reader.Close())
}

// Load bulk loads the edges, and sets the views with batches of increments.
func (s *lianaServer) Load(ctx context.Context, d Data) error {
	if err := s.loadEdges(ctx, likeType, d.Likes); err != nil {
		return err
	}
	if d.Example != nil {
		return s.loadExample(ctx, d.Example)
	}
	if len(d.Totals) == 0 {
		return nil
	}

	var favorites []workload.Edge
	var views []client.Increment
	clock := workload.NewClock(5 * len(d.Totals))
	for _, t := range d.Totals {
		for range t.Favorites {
			favorites = append(favorites, workload.Edge{Src: uint64(len(favorites) + 1), Dst: t.ID, Time: clock.Next()})
		}
		counter := client.V(noteType, idFormat{s.opts.UUIDs}.format(t.ID)).Metric(viewsMetric)
		views = append(views, client.Increment{Counter: counter, Delta: t.Views})
	}

	for batch := range slices.Chunk(views, 1000) {
		if _, err := s.conns[0].BatchIncrBy(ctx, batch); err != nil {
			return err
		}
	}

	return s.loadEdges(ctx, favoriteType, sourceOf(favorites))
}

func (s *lianaServer) loadEdges(ctx context.Context, edgeType string, edges workload.Source) error {
	ids := idFormat{s.opts.UUIDs}
	columns := "src,dst,time_us"
	labeled := edgeType == reactionType
	if labeled {
		columns += ",label"
	}

	var src uint64
	srcText := ids.append(nil, src)
	format := func(line []byte, e workload.Edge) []byte {
		if e.Src != src {
			src, srcText = e.Src, ids.append(srcText[:0], e.Src)
		}
		line = append(append(line, srcText...), ',')
		line = append(ids.append(line, e.Dst), ',')
		line = strconv.AppendInt(line, e.Time, 10)
		if labeled {
			line = append(append(line, ','), workload.InitialLabel(e).String()...)
		}
		return line
	}

	return pipe(ctx, func(w io.Writer) error { return edges.WriteLines(w, format) },
		func(ctx context.Context, csv io.Reader) error { return s.importEdges(ctx, edgeType, columns, csv) })
}

// importEdges runs "liana import edges".
func (s *lianaServer) importEdges(ctx context.Context, edgeType, columns string, csv io.Reader) error {
	to := noteType
	if edgeType == followType {
		to = userType
	}

	cmd := s.command(ctx, "import", "edges", "-", "--edge-type", edgeType, "--from", userType, "--to", to,
		"--columns", columns, "--mode", "bulk", "--yes", "--timeout", "10m")
	cmd.Stdin = csv
	cmd.Dir = s.dir

	if out, err := cmd.CombinedOutput(); err != nil {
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
DROP INDEX likes_by_user, likes_by_note;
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

// copyLikes runs COPY and then builds three indexes and the table of counts.
func (p *postgresServer) copyLikes(ctx context.Context, csv io.Reader) error {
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

// Load runs copyLikes, and then adds the favorites and views to the table of counts.
func (p *postgresServer) Load(ctx context.Context, d Data) error {
	if err := pipe(ctx, d.Likes.WriteCSV, p.copyLikes); err != nil {
		return err
	}
	if d.Example != nil {
		return p.loadExample(ctx, d.Example)
	}

	var ids, favorites, views []int64
	for _, t := range d.Totals {
		ids, favorites, views = append(ids, int64(t.ID)), append(favorites, t.Favorites), append(views, t.Views)
	}
	_, err := p.pool.Exec(ctx, `INSERT INTO note_counts (note_id, favorites, views)
		SELECT * FROM unnest($1::bigint[], $2::bigint[], $3::bigint[])
		ON CONFLICT (note_id) DO UPDATE SET favorites = EXCLUDED.favorites, views = EXCLUDED.views`,
		ids, favorites, views)
	if err == nil {
		_, err = p.pool.Exec(ctx, "CHECKPOINT")
	}
	return err
}

// Load sends pipelines with one command per list, instead of one script per like.
func (r *redisServer) Load(ctx context.Context, d Data) error {
	if r.mode.bitmap {
		return errors.New("a bulk load of bitmaps is not supported; use --mix has or --mix count")
	}

	lists := map[List][]Neighbor{}
	totals := map[uint64]workload.NoteTotals{}
	for _, t := range d.Totals {
		lists[List{t.ID, true}], totals[t.ID] = nil, t
	}

	err := d.Likes(func(e workload.Edge) error {
		out := List{e.Src, false}
		in := List{e.Dst, true}
		lists[out], lists[in] = append(lists[out], Neighbor{e.Dst, e.Time}), append(lists[in], Neighbor{e.Src, e.Time})
		return ctx.Err()
	})
	if err != nil {
		return err
	}

	c, err := dialRESP(ctx, r.addr)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()

	for list, edges := range lists {
		r.appendList(c, list, edges, totals[list.Vertex])
		delete(lists, list)
		if err := c.flushIfFull(ctx); err != nil {
			return err
		}
	}

	if r.mode.periods {
		if err := queueRedisViews(ctx, c, d.Example); err != nil {
			return err
		}
	}
	if d.Example != nil {
		return loadRedisExample(ctx, c, d.Example)
	}
	return c.flush(ctx)
}

// appendList buffers the commands that store a list.
func (r *redisServer) appendList(c *respConn, list List, edges []Neighbor, t workload.NoteTotals) {
	start := func(name, key string, args int) {
		c.startCommand(2 + args)
		c.appendString(name)
		c.appendString(key)
	}

	if len(edges) > 0 {
		start("ZADD", sortedSetKey(list), 2*len(edges))
		for _, e := range slices.Backward(edges) { // A small sorted set finds the place of its oldest member first.
			c.appendUint(uint64(e.Time))
			c.appendUint(e.ID)
		}
	}

	if list.In {
		packed, _ := binary.Append(nil, binary.BigEndian, []int64{int64(len(edges)), t.Favorites, t.Views})
		start("SET", redisKey("c:", list.Vertex), 1)
		c.appendString(string(packed))
	} else if r.mode.sets {
		start("SADD", redisKey("s:", list.Vertex), len(edges))
		for _, e := range edges {
			c.appendUint(e.ID)
		}
	}
}
