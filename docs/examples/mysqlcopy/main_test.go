package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/proto/clients/go/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/sink/sinktest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/debeziumtest"
)

var poll = polltest.Poller{Interval: 5 * time.Millisecond, Timeout: time.Minute}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestCopy(t *testing.T) {
	db := debeziumtest.StartMySQL(t)
	t.Run("way back", func(t *testing.T) { testWayBack(t, db) })
	t.Run("repeated events", func(t *testing.T) { testRepeatedEvents(t, db) })
}

func createTable(t *testing.T, db *debeziumtest.MySQL, name string) *table {
	db.Exec(t, "CREATE TABLE "+name+` (id INT AUTO_INCREMENT PRIMARY KEY, user_id BIGINT, note_id BIGINT,
		created_at DATETIME, UNIQUE (user_id, note_id))`)
	return &table{db: db.DB, name: name, shards: 1}
}

// readLikes returns the time of each row in seconds.
func readLikes(t *testing.T, from *table) map[like]int64 {
	rows, err := from.db.Query("SELECT user_id, note_id, UNIX_TIMESTAMP(created_at) FROM " + from.name)
	must(t, err)
	defer rows.Close()
	likes := map[like]int64{}
	for rows.Next() {
		var key like
		var at int64
		must(t, rows.Scan(&key.user, &key.note, &at))
		likes[key] = at
	}
	must(t, rows.Err())
	return likes
}

// service is a node with a sink, and the model of its likes of notes.
type service struct {
	*testing.T
	options
	want map[like]int64
}

func startService(t *testing.T) *service {
	const anyPort = "127.0.0.1:0"
	broker := sinktest.StartFake(t)
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.LogLevel = t.TempDir(), "error"
	cfg.Shards = 2            // Some edges must cross shards.
	cfg.Disk.ReserveBytes = 0 // Temporary file systems are often smaller than the default reserve.
	cfg.GRPCAddr, cfg.HTTPAddr, cfg.RESPAddr, cfg.PeerAddr = anyPort, anyPort, anyPort, anyPort
	cfg.Sink.Kafka = node.KafkaConfig{Brokers: strings.Join(broker.Addrs, ","), Topic: broker.Topic}
	cfg.Host.Logger = node.NewLogger(cfg, t.Output())
	n, err := node.Start(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() { _ = n.Close() })
	must(t, n.WaitReady(t.Context()))
	return &service{t, options{n.Info().GRPCAddr, cfg.Sink.Kafka.Brokers, broker.Topic}, map[like]int64{}}
}

func (s *service) command(line string) error {
	cmd := exec.Command(testenv.Binary(s, "liana"), append(strings.Fields(line), "--addr", s.liana)...)
	cmd.Dir = s.TempDir()
	cmd.Env = append(os.Environ(), "LIANA_SOURCE_PASSWORD="+debeziumtest.Password)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("liana %s: %w\n%s", line, err, out)
	}
	return nil
}

// change writes likes of notes, and other edges that do not belong in the table.
func (s *service) change() {
	req := new(lianav1.MutateEdgesRequest)
	for range 500 {
		key := like{rand.Uint64N(40), rand.Uint64N(10)}
		m := &lianav1.Mutation{
			Op: lianav1.MutationOp_UPSERT, Type: "like", SrcId: fmt.Sprint(key.user), DstId: fmt.Sprint(key.note),
			Time: (1_700_000_000 + rand.Int64N(1e6)) * 1e6,
		}
		switch rand.IntN(5) {
		case 0:
			m.Type = "favorite"
		case 1:
			m.DstType = "comment"
		case 2:
			m.Op, m.Time = lianav1.MutationOp_DELETE, 0
			delete(s.want, key)
		default:
			s.want[key] = m.Time / 1e6
		}
		req.Mutations = append(req.Mutations, m)
	}
	conn, err := client.Dial(client.Config{Addrs: []string{s.liana}})
	must(s.T, err)
	defer conn.Close()
	_, err = lianav1.NewGraphClient(conn).MutateEdges(s.Context(), req)
	must(s.T, err)
}

// catchUp runs the example until the table equals the model, and then interrupts it.
func (s *service) catchUp(likes *table) {
	s.Helper()
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()
	running.Go(func() {
		err := run(ctx, s.options, likes)
		if ctx.Err() == nil {
			s.Error(err)
		}
	})
	poll.Until(s, "the table equals the model", func() bool {
		return s.Failed() || maps.Equal(readLikes(s.T, likes), s.want)
	})
}

func testWayBack(t *testing.T, db *debeziumtest.MySQL) {
	s := startService(t)
	likes := createTable(t, db, "likes")
	wantRefusal := func() {
		t.Helper()
		if err := run(t.Context(), s.options, likes); !errors.Is(err, errNotCutOver) {
			t.Fatalf("got %v, want %v", err, errNotCutOver)
		}
	}
	for user := range uint64(40) {
		db.Exec(t, fmt.Sprintf("INSERT INTO likes VALUES (NULL, %d, 1, FROM_UNIXTIME(1600000000))", user))
		s.want[like{user, 1}] = 1_600_000_000
	}
	source := " mysql " + db.URL() +
		" --table likes --columns src=user_id,dst=note_id,time=created_at --edge-type like --from user --to note"
	must(t, s.command("import"+source))
	wantRefusal()
	must(t, s.command("cutover"+source+" --settle 0s"))
	s.change()
	s.catchUp(likes)

	// A restore removes likes without an event.
	backup := t.TempDir()
	must(t, s.command("backup create "+backup))
	saved := maps.Clone(s.want)
	s.change()
	s.catchUp(likes)
	must(t, s.command("restore --yes "+backup))
	s.want = saved
	poll.Until(t, "the sink has resumed", func() bool { return s.command("sink resume --all") == nil })
	s.catchUp(likes)

	s.change()
	withoutLiana := *s
	withoutLiana.liana = "127.0.0.1:1"
	withoutLiana.catchUp(likes)
	must(t, s.command("verify"+source+" --full"))
	must(t, s.command("cutover revert like --yes"))
	s.change()
	wantRefusal()
}

func testRepeatedEvents(t *testing.T, db *debeziumtest.MySQL) {
	likes := createTable(t, db, "likes_1")
	likes.shard, likes.shards = 1, 2
	_, err := likes.open(t.Context())
	must(t, err)
	for i, step := range []struct {
		id, kind   string
		user, rows int
	}{
		{"1-1", "RESET", 0, 0},
		{"1-2", "EDGE_ADDED", 1, 1},
		{"1-3", "SNAPSHOT_END", 0, 1},
		{"1-4", "EDGE_DELETED", 1, 0},
		{"1-2", "EDGE_ADDED", 1, 0},
		{"1-5", "EDGE_ADDED", 2, 0}, // This user is in another table.
		{"1-6", "EDGE_ADDED", 3, 1},
		{"1-7", "EDGE_ADDED", 5, 2},
		{"2-1", "RESET", 0, 2},
		{"1-1", "RESET", 0, 2},
		{"1-3", "SNAPSHOT_END", 0, 2},
		{"2-2", "EDGE_ADDED", 3, 2},
		{"2-3", "SNAPSHOT_END", 0, 1},
	} {
		value := fmt.Appendf(nil, `{"id": %q, "kind": %q, "src": "user:%d", "type": "like", "dst": "note:1"}`,
			step.id, step.kind, step.user)
		must(t, likes.apply(t.Context(), []*kgo.Record{{Offset: int64(i), Value: value}}))
		if got := readLikes(t, likes); len(got) != step.rows {
			t.Fatalf("after %+v, the table has %v", step, got)
		}
	}
}
