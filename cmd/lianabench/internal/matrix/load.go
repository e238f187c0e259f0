package matrix

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/redis/rueidis"
	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// schema is Liana's schema. Its argument holds the metrics of a user. Only cells write the edge types from
// favorite on.
const schema = `
vertices:
  - {name: user, metrics: [%s]}
  - {name: note, metrics: [{name: views, periods: {step: 1d, keep: 100d}}, {name: shares}]}
  - {name: video, metrics: [{name: plays}, {name: shares}, {name: skips}]}
  - {name: member, ids: string}
  - {name: post, ids: string}
edges:
  - {name: like, from: user, to: note, inverse: liked_by}
  - {name: follow, from: user, to: user}
  - {name: published, from: user, to: note}
  - {name: reaction, from: user, to: note, labels: one}
  - {name: uuid_like, from: member, to: post}
  - {name: favorite, from: user, to: note}
  - {name: subscription, from: user, to: user, labels: one}
  - {name: imported_like, from: user, to: note}
  - {name: imported_uuid_like, from: member, to: post}
rankings:
  - {name: most_liked, count: liked_by}
`

// edgeIndexes lets PostgreSQL answer every query of edges from an index alone. Its argument is a table.
const edgeIndexes = `
ALTER TABLE %[1]s ADD PRIMARY KEY (src, dst) INCLUDE (created_at);
CREATE INDEX ON %[1]s (src, created_at DESC) INCLUDE (dst);
CREATE INDEX ON %[1]s (dst, created_at DESC) INCLUDE (src);`

// derivedTables keeps every count that Liana keeps. A low fill factor lets PostgreSQL update a row in its page.
const derivedTables = `
CREATE INDEX ON reaction_edges (dst, label, created_at DESC) INCLUDE (src);
CREATE TABLE label_counts AS SELECT dst, label, count(*) AS n FROM reaction_edges GROUP BY dst, label;
CREATE INDEX ON label_counts (dst, n DESC, label);

ALTER TABLE daily_views ADD PRIMARY KEY (note, day) INCLUDE (views);

CREATE TABLE notes AS
	SELECT dst AS id, coalesce(likes, 0) AS likes, coalesce(views, 0)::bigint AS views FROM published_edges
	LEFT JOIN (SELECT dst, count(*) AS likes FROM like_edges GROUP BY dst) l USING (dst)
	LEFT JOIN (SELECT note AS dst, sum(views) AS views FROM daily_views GROUP BY note) v USING (dst);
ALTER TABLE notes ADD PRIMARY KEY (id) INCLUDE (likes, views);
CREATE INDEX ON notes (likes DESC, id);

CREATE TABLE favorite_edges (src bigint NOT NULL, dst bigint NOT NULL, created_at timestamptz NOT NULL);
CREATE TABLE favorite_counts (note bigint PRIMARY KEY, n bigint NOT NULL) WITH (fillfactor = 50);
CREATE TABLE share_counts (note bigint PRIMARY KEY, n bigint NOT NULL) WITH (fillfactor = 50);

CREATE TABLE subscription_edges (src bigint NOT NULL, dst bigint NOT NULL,
	created_at timestamptz NOT NULL DEFAULT now(), label text, expire_at timestamptz,
	hidden boolean NOT NULL DEFAULT false);
CREATE INDEX ON subscription_edges (expire_at) WHERE expire_at IS NOT NULL;`

// loadBatch is the number of writes in a call that loads data.
const loadBatch = 5000

// startAndLoad leaves the systems loaded and idle.
func (b *Bench) startAndLoad(ctx context.Context) error {
	if err := b.h.ConfigureLiana("cluster: {scrub_interval: 0s}"); err != nil {
		return err
	}
	b.h.Config.Liana.Schema = fmt.Sprintf(schema, "")
	b.h.Config.Mix = "matrix"

	name := "liana"
	if b.options.TLS {
		name += "+tls"
	}

	var systems []*harness.System
	for _, name := range []string{name, "postgres", "redis-fsync"} {
		s, err := b.h.Start(ctx, name)
		if err != nil {
			return err
		}
		systems = append(systems, s)
	}
	b.liana = target.AsLianaNode(systems[0].Server)
	b.postgres = target.AsPostgres(systems[1].Server)
	b.redis = systems[2].Server

	b.h.Progress.Logf("loading %s", counted(b.data.edges(), "edges"))
	b.h.Record("size of the data", "edges", float64(b.data.edges()))

	loading, loadCtx := errgroup.WithContext(ctx)
	loading.Go(func() error { return b.loadLiana(loadCtx) })
	loading.Go(func() error { return b.loadPostgres(loadCtx) })
	loading.Go(func() error { return b.loadRedis(loadCtx) })
	if err := loading.Wait(); err != nil {
		return fmt.Errorf("load the data: %w", err)
	}

	if err := b.restartLiana(ctx, systems[0]); err != nil {
		return fmt.Errorf("restart Liana: %w", err)
	}
	b.h.Progress.Logf("loaded")
	return nil
}

// csv returns the edges in a form that both systems import.
func (r *relation) csv() (*bytes.Buffer, error) {
	appendID := func(line []byte, id uint64) []byte {
		if r.uuids {
			return append(line, target.UUID(id)...)
		}
		return strconv.AppendUint(line, id, 10)
	}

	var text bytes.Buffer
	source := workload.Repeat(len(r.edges), func(i int) workload.Edge { return r.edges[i] })
	err := source.WriteLines(&text, func(line []byte, e workload.Edge) []byte {
		line = append(appendID(line, e.Src), ',')
		line = append(appendID(line, e.Dst), ',')
		line = time.UnixMicro(e.Time).UTC().AppendFormat(line, time.RFC3339Nano)
		if r.label != nil {
			line = append(append(line, ','), r.label(e)...)
		}
		return line
	})
	return &text, err
}

// importCommand returns a command that imports the result of csv from a file, or from its input if path is "-".
func (r *relation) importCommand(ctx context.Context, node target.LianaNode, path, mode string) *exec.Cmd {
	columns := "src,dst,time"
	if r.label != nil {
		columns += ",label"
	}

	return node.Command(ctx, "import", "edges", path, "--edge-type", r.edgeType, "--from", r.from, "--to", r.to,
		"--columns", columns, "--mode", mode, "--yes", "--timeout", "10m")
}

func (b *Bench) loadLiana(ctx context.Context) (err error) {
	for _, r := range b.data.relations() {
		cmd := r.importCommand(ctx, b.liana, "-", "bulk")
		if cmd.Stdin, err = r.csv(); err != nil {
			return err
		}
		if _, err := measure.RunCommand(cmd); err != nil {
			return err
		}
	}

	var increments []client.Increment
	for _, v := range b.data.views {
		counter := vertex("note", v.note).Metric("views")
		increments = append(increments, client.Increment{Counter: counter, Delta: v.views, Time: v.day})
	}
	for i, video := range b.data.videos.vertices {
		for m, metric := range videoMetrics {
			value := valueOf(b.data.videos.ids[i], m)
			increments = append(increments, client.Increment{Counter: video.Metric(metric), Delta: value})
		}
	}
	for i, v := range b.data.counters.vertices {
		value := valueOf(b.data.counters.ids[i], 0)
		increments = append(increments, client.Increment{Counter: client.Counter{Key: v.String()}, Delta: value})
	}

	for batch := range slices.Chunk(increments, loadBatch) {
		if _, err := b.liana.Client().BatchIncrBy(ctx, batch); err != nil {
			return err
		}
	}
	return b.h.HideUsers(ctx, b.liana.Server())
}

// restartLiana empties the caches that the load has filled.
func (b *Bench) restartLiana(ctx context.Context, s *harness.System) error {
	b.h.RecordPeakMemory(s)
	if err := s.Stop(); err != nil {
		return err
	}
	if err := s.Restart(ctx); err != nil {
		return err
	}
	s.StartSampling()

	return awaitIdle(ctx, b.liana)
}

// awaitIdle waits until a node that has just got its data has computed the ranking, and has no other work.
func awaitIdle(ctx context.Context, node target.LianaNode) error {
	err := target.Poll(ctx, pollInterval, cellTimeout, func(ctx context.Context) error {
		_, err := node.Client().GetRanking(ctx, "most_liked", 1)
		return err
	})
	measure.WaitIdle(node.PIDs(), idleTimeout)
	return err
}

func (b *Bench) loadPostgres(ctx context.Context) error {
	conn, err := b.postgres.Pool().Acquire(ctx)
	if err != nil {
		return err
	}
	err = b.fillTables(ctx, conn.Conn())
	conn.Release()
	if err != nil {
		return err
	}

	// Only new connections get the settings of the database.
	return b.postgres.SetPoolSize(cmp.Or(b.h.Config.PoolSize, 2*runtime.NumCPU()))
}

func (b *Bench) fillTables(ctx context.Context, conn *pgx.Conn) error {
	statements := []string{"SET maintenance_work_mem = '512MB'; SET work_mem = '256MB'"}
	for _, r := range b.data.relations() {
		if err := copyEdges(ctx, conn, r); err != nil {
			return err
		}
		statements = append(statements, fmt.Sprintf(edgeIndexes, r.table()))
	}

	_, err := conn.Exec(ctx, "CREATE TABLE daily_views (note bigint, day timestamptz, views bigint NOT NULL)")
	if err != nil {
		return err
	}
	views := pgx.CopyFromSlice(len(b.data.views), func(i int) ([]any, error) {
		v := b.data.views[i]
		return []any{v.note, v.day, v.views}, nil
	})
	if _, err := conn.CopyFrom(ctx, []string{"daily_views"}, []string{"note", "day", "views"}, views); err != nil {
		return err
	}

	// An index-only scan needs the vacuum. Parallel plans would take less time, but more CPU time.
	statements = append(statements,
		derivedTables, fmt.Sprintf(edgeIndexes, "favorite_edges"), fmt.Sprintf(edgeIndexes, "subscription_edges"),
		"VACUUM (FREEZE, ANALYZE)", "CHECKPOINT",
		"ALTER DATABASE postgres SET max_parallel_workers_per_gather = 0",
		"ALTER DATABASE postgres SET random_page_cost = 1.1")
	for _, statement := range statements {
		if _, err := conn.Exec(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// createStatement creates the table without its indexes.
func (r *relation) createStatement() string {
	columns := fmt.Sprintf("src %[1]s NOT NULL, dst %[1]s NOT NULL, created_at timestamptz NOT NULL", r.idType())
	if r.label != nil {
		columns += ", label text NOT NULL"
	}
	return fmt.Sprintf("CREATE TABLE %s (%s);", r.table(), columns)
}

// copyStatement fills the table with the result of csv.
func (r *relation) copyStatement() string { return "COPY " + r.table() + " FROM STDIN (FORMAT csv);" }

func copyEdges(ctx context.Context, conn *pgx.Conn, r *relation) error {
	if _, err := conn.Exec(ctx, r.createStatement()); err != nil {
		return err
	}

	csv, err := r.csv()
	if err != nil {
		return err
	}
	_, err = conn.PgConn().CopyFrom(ctx, csv, r.copyStatement())
	return err
}

func (b *Bench) loadRedis(ctx context.Context) error {
	redis, err := target.DialRedis(b.redis)
	if err != nil {
		return err
	}
	defer redis.Close()

	var commands []rueidis.Completed
	for i, video := range b.data.videos.vertices {
		fields := redis.B().Hset().Key(video.String()).FieldValue()
		for m, metric := range videoMetrics {
			fields = fields.FieldValue(metric, strconv.FormatInt(valueOf(b.data.videos.ids[i], m), 10))
		}
		commands = append(commands, fields.Build())
	}
	for i, v := range b.data.counters.vertices {
		value := valueOf(b.data.counters.ids[i], 0)
		commands = append(commands, redis.B().Incrby().Key(v.String()).Increment(value).Build())
	}
	return sendAll(ctx, redis, commands)
}

// sendAll sends commands in pipelines, and discards their replies.
func sendAll(ctx context.Context, redis rueidis.Client, commands []rueidis.Completed) error {
	for batch := range slices.Chunk(commands, loadBatch) {
		if err := firstError(redis.DoMulti(ctx, batch...)); err != nil {
			return err
		}
	}
	return nil
}

// lianaPIDs returns the processes of all Liana nodes.
func (b *Bench) lianaPIDs() []int {
	pids := b.liana.PIDs()
	for _, node := range b.otherNodes {
		pids = append(pids, node.PIDs()...)
	}
	return pids
}

// stopOtherNodes kills the nodes first. In a graceful shutdown, they would try to hand their shards to each other.
func (b *Bench) stopOtherNodes() (err error) {
	for _, node := range b.otherNodes {
		err = errors.Join(err, node.Crash(), b.h.Stop(node))
	}
	b.otherNodes = nil
	return err
}
