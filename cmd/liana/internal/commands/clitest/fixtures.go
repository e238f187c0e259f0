package clitest

import (
	"database/sql"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/lianatest"
)

// Poll waits for most conditions, and SlowPoll for those that write or that read much data.
var (
	Poll     = polltest.Poller{Interval: 20 * time.Millisecond, Timeout: time.Minute}
	SlowPoll = polltest.Poller{Interval: 100 * time.Millisecond, Timeout: time.Minute}
)

// CountCauses runs a watch until it has caught up, and counts its changes by cause and kind.
func CountCauses(n Endpoint, flags string) map[string]int {
	n.T.Helper()
	counts := map[string]int{}
	for line := range strings.Lines(n.Run("watch --until-caught-up -o json " + flags)) {
		c := new(lianav1.Change)
		if err := protojson.Unmarshal([]byte(line), c); err != nil {
			n.T.Fatal(err)
		}
		counts[c.Cause.String()+" "+c.Kind.String()]++
	}
	return counts
}

// InitialKeys is a node's configuration with the API keys ops and former, which are admin keys, and app.
type InitialKeys struct {
	File, Config string            // paths
	ID           map[string]string // by name
	As           map[string]string // the flag that selects a key, with a leading space
}

// NewInitialKeys generates the keys and writes their files.
func NewInitialKeys(t *testing.T) InitialKeys {
	k := InitialKeys{ID: map[string]string{}, As: map[string]string{}}
	var keys []auth.Key
	for name, role := range map[string]auth.Role{"ops": auth.Admin, "former": auth.Admin, "app": auth.Write} {
		key, secret := auth.GenerateKey(auth.Key{Name: name, Role: role})
		keys = append(keys, key)
		k.ID[name] = key.ID
		k.As[name] = " --key-file " + WriteTempFile(t, secret)
	}

	encoded, err := auth.Encode(keys)
	if err != nil {
		t.Fatal(err)
	}
	k.File = WriteTempFile(t, string(encoded))
	k.Config = WriteTempFile(t, "auth: {initial_keys_file: "+k.File+"}")
	return k
}

// AddLikes adds likes from user 1 to notes 1 through n. The like of note i has the Unix time i seconds.
func AddLikes(f *FakeServer, n int) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	for i := 1; i <= n; i++ {
		f.Put("like", 1, uint64(i), int64(i)*1e6, nil)
	}
}

// WriteTempFile writes text to a temporary file named edges.csv, and returns its path.
func WriteTempFile(t testing.TB, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "edges.csv")
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// ImportArgs returns the arguments that import likes from a file.
func ImportArgs(addr, file string, more ...string) []string {
	return append([]string{
		"import", "edges", file, "--addr", addr, "--edge-type", "like", "--from", "user", "--to", "note",
	}, more...)
}

// StartModerated starts a server whose users have string IDs, and returns a function that runs a command on it.
func StartModerated(t *testing.T) func(line string, args ...string) Result {
	srv := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: user, ids: string}, {name: note}]
edges:
  - {name: like, from: user, to: note}
  - {name: follow, from: user, to: user}
  - {name: mute, from: user, to: user, conflicts: {by_time: 1h}}
`))
	return func(line string, args ...string) Result {
		return Run(slices.Concat(strings.Fields(line), args, []string{"--addr", srv.Addr})...)
	}
}

// WantCount checks that a command has printed only the given number.
func WantCount(t *testing.T, r Result, want string) {
	t.Helper()
	if strings.TrimSpace(r.Stdout) != want {
		t.Errorf("got %+v, want the count %s", r, want)
	}
}

// CPUSeconds returns the CPU time that a running process has used.
func CPUSeconds(b *testing.B, p *os.Process) float64 {
	proc, err := procfs.NewProc(p.Pid)
	if err != nil {
		b.Fatal(err)
	}
	stat, err := proc.Stat()
	if err != nil {
		b.Fatal(err)
	}
	return stat.CPUTime()
}

// SelectLines returns the values of a query that has one column.
func SelectLines(t testing.TB, db *sql.DB, query string) (lines []string) {
	t.Helper()
	rows, err := db.Query(query)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()

	for rows.Next() {
		var line string
		if err := rows.Scan(&line); err != nil {
			t.Fatal(err)
		}
		lines = append(lines, line)
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	return lines
}
