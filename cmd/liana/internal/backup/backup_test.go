package backup_test

import (
	"context"
	"encoding/json"
	"io"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/server/testenv"
)

// A three-node cluster is backed up under load. Restoring the last backup to a single node with a
// different number of shards must reproduce the data.
func TestThreeNodesAreBackedUpAndRestoredToOne(t *testing.T) {
	testenv.Integration(t)
	first := clitest.StartThreeNodes(t)[0]
	// The target cluster lacks this derived counter, so the restore must recreate both its
	// definition and its values from the backup.
	const derived = "  metrics:\n        - name: favorites_received\n          id: 9\n          derived:\n" +
		"            sum: favorite\n            over: published\n"
	schema := filepath.Join(t.TempDir(), "schema.yaml")
	text := strings.Replace(first.Run("schema get"), "  metrics:\n", derived, 1)
	if err := os.WriteFile(schema, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	first.Run("schema put " + schema)
	first.Run(clitest.ImportSampleLikes(t, 1, 3000))
	first.Run("edge add user:5 published note:88888888")
	first.Run("edge add user:6 favorite note:88888888")
	dir, scratch := filepath.Join(t.TempDir(), "backups"), t.TempDir()

	ctx, stop := context.WithCancel(context.Background())
	moreLikes := strings.Fields(clitest.ImportSampleLikes(t, 7, 3000) + " --addr " + first.Addr)
	var writers sync.WaitGroup
	writers.Go(func() {
		for ctx.Err() == nil {
			clitest.Run(moreLikes...)
		}
	})
	for range 2 {
		r := clitest.Run("--addr", first.Addr, "backup", "create", dir)
		r.Expect(t, 0)
		time.Sleep(20 * time.Millisecond)
		clitest.Run("backup", "verify", dir, "--temp-dir", scratch).Expect(t, 0)
	}
	stop()
	writers.Wait()
	last := parseBackupInfo(t, clitest.Run("--addr", first.Addr, "-o", "json", "backup", "create", dir))
	again := parseBackupInfo(t, clitest.Run("--addr", first.Addr, "-o", "json", "backup", "create", dir))
	if *again.WrittenBytes*10 > last.StoredBytes {
		t.Errorf("a backup of unchanged data wrote %d of %d bytes, want at most a tenth",
			*again.WrittenBytes, last.StoredBytes)
	}

	to := clitest.StartProcess(t, "--await-init", "--shards", "3")
	to.Restore(dir + " --temp-dir " + scratch)
	if got, want := to.SortedEdges(), first.SortedEdges(); got != want {
		t.Errorf("the restored export (%d bytes) differs from the original (%d bytes)", len(got), len(want))
	}
	if out := to.Run("counter get user:5 favorites_received"); !strings.Contains(out, "1") {
		t.Errorf("favorites_received: got %s, want 1", out)
	}
	if out := to.Run("check --cluster"); !strings.Contains(out, "clean") {
		t.Errorf("check printed %s, want a clean result", out)
	}
	clitest.Run("backup", "prune", dir, "--keep", "1").Expect(t, 0)
	clitest.Run("backup", "verify", dir, "--temp-dir", scratch).Expect(t, 0)
	if left, err := os.ReadDir(scratch); err != nil || len(left) > 0 {
		t.Errorf("left in the scratch directory: %v, %v", left, err)
	}
}

// backupInfo is a part of the JSON output of the backup and restore commands.
type backupInfo struct {
	Name            string    `json:"name"`
	ClusterID       string    `json:"cluster_id"`
	Bytes           uint64    `json:"bytes"`
	StoredBytes     int64     `json:"stored_bytes"`
	WrittenBytes    *int64    `json:"written_bytes"`
	RecoverableFrom time.Time `json:"recoverable_from"`
	RecoverableTo   time.Time `json:"recoverable_to"`
}

func parseBackupInfo(t *testing.T, r clitest.Result) (i backupInfo) {
	t.Helper()
	r.Expect(t, 0)
	if err := json.Unmarshal([]byte(r.Stdout), &i); err != nil {
		t.Fatal(err)
	}
	return i
}

// An interrupted backup is not listed, and a corrupt one is rejected before any of it is uploaded.
func TestBrokenBackupsAreNotRestored(t *testing.T) {
	testenv.Integration(t)
	s := clitest.StartProcess(t)
	s.Run("demo --likes 20000")
	dir, scratch := filepath.Join(t.TempDir(), "backups"), t.TempDir()
	done := make(chan clitest.Result, 1)
	// The proxy keeps the backup from finishing, however long it takes to kill the server.
	proxy, closeProxy := startStallingProxy(t, s.Addr, math.MaxInt64, 300<<10)
	go func() {
		done <- clitest.Run("--addr", proxy, "--timeout", "5s", "backup", "create", dir, "--mib-per-second", "1")
	}()
	for started := time.Now(); ; time.Sleep(5 * time.Millisecond) {
		if blocks, _ := filepath.Glob(filepath.Join(dir, "blocks", "*", "*")); len(blocks) > 0 {
			break
		}
		if time.Since(started) > time.Minute {
			t.Fatalf("the backup wrote no block: %+v", <-done)
		}
	}
	s.Kill()
	closeProxy()
	(<-done).Expect(t, clitest.ExitFailed, "backup failed")
	if r := clitest.Run("-o", "json", "backup", "list", dir); strings.TrimSpace(r.Stdout) != "[]" {
		t.Errorf("got backups %s after an interrupted backup, want none", r.Stdout)
	}
	s.Restart(t)
	clitest.Run("--addr", s.Addr, "backup", "create", dir).Expect(t, 0)
	target := clitest.StartProcess(t, "--await-init")
	block := usedDataBlock(t, dir)
	good, err := os.ReadFile(block)
	if err != nil {
		t.Fatal(err)
	}
	for what, bad := range map[string][]byte{
		"truncated": good[:len(good)-1], "flipped": append([]byte{good[0] ^ 1}, good[1:]...),
	} {
		if err := os.WriteFile(block, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		clitest.Run("--addr", target.Addr, "restore", dir, "--temp-dir", scratch).
			Expect(t, clitest.ExitFailed, "cannot be restored", "serves nothing until")
		if parts := stagedParts(target); parts > 0 {
			t.Errorf("%d parts of a backup with a %s block were uploaded", parts, what)
		}
	}
	clitest.Run("--addr", s.Addr, "backup", "create", dir, "--full").Expect(t, 0) // rewrites the damaged block
	target.Restore(dir + " --temp-dir " + scratch)
	if target.SortedEdges() != s.SortedEdges() {
		t.Error("the restored data differs from the backup")
	}
}

// usedDataBlock returns the path of the first data block of the newest backup in dir. It reads the
// manifest because the directory can also contain unused blocks of interrupted backups.
func usedDataBlock(t *testing.T, dir string) string {
	t.Helper()
	repo, err := backup.OpenDir(dir, backup.ReadOnly)
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()

	names, err := repo.Names(t.Context())
	if err != nil || len(names) == 0 {
		t.Fatalf("got the backups %q and error %v, want a backup", names, err)
	}
	m, err := repo.Load(t.Context(), names[len(names)-1])
	if err != nil {
		t.Fatal(err)
	}
	if err := repo.CheckStored(t.Context(), m); err != nil {
		t.Fatal(err)
	}

	b, err := repo.NewCursor(&m.Shards[0]).BlockAfter(t.Context(), nil)
	if err != nil || b == nil {
		t.Fatalf("got block %v and error %v, want a block", b, err)
	}
	name := b.Digest.String()
	return filepath.Join(dir, backup.BlocksDir, name[:2], name)
}

// startStallingProxy forwards TCP connections to target, but only the given numbers of bytes in the two
// directions of each. The returned function closes the listener and all connections.
func startStallingProxy(t *testing.T, target string, toServer, toClient int64) (addr string, stop func()) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	context.AfterFunc(ctx, func() { listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", target)
			if err != nil {
				client.Close()
				continue
			}
			context.AfterFunc(ctx, func() { client.Close(); server.Close() })
			go io.CopyN(server, client, toServer)
			go io.CopyN(client, server, toClient)
		}
	}()
	return listener.Addr().String(), stop
}
