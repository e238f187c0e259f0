package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// corruptNewest flips a byte near the end of the data in the newest file that matches pattern.
func corruptNewest(t *testing.T, dir, pattern string, beforeEnd int) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(names) == 0 {
		t.Fatalf("%s: %q, %v", pattern, names, err)
	}
	name := names[len(names)-1]
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	end := len(bytes.TrimRight(b, "\x00"))
	if pattern == "raft.db" {
		end = 80 // Use the end of bbolt's first meta record; the last page may be unused.
	}
	b[end-beforeEnd] ^= 0xff
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// wantStartupFailure verifies that a node exits instead of starting, and what it prints.
func wantStartupFailure(p *process, wantTexts ...string) {
	p.t.Helper()
	select {
	case line := <-p.lines:
		p.t.Fatalf("the node started: %s", line)
	case <-p.exited:
	case <-testCtx(p.t).Done():
		p.t.Fatal("the node neither started nor exited")
	}
	p.wantExit(exitFailed, wantTexts...)
}

func TestSingleNodeWithCorruptLogRefusesToStartUntilRecovered(t *testing.T) {
	t.Parallel()
	const likes = 60
	for _, c := range []struct {
		name, pattern string
		beforeEnd     int
		stop          syscall.Signal
		atLeast       uint64
	}{
		{"Raft log", "log/*.log", 1500, syscall.SIGKILL, likes - 20},
		{"Raft log behind the state", "log/*.log", 1500, syscall.SIGTERM, likes},
		{"raft.db", "raft.db", 10, syscall.SIGKILL, likes},
	} {
		t.Run(c.name, func(t *testing.T) {
			if testing.Short() && c.name != "Raft log" {
				t.Skip("restarts a process several times")
			}
			dir := filepath.Join(t.TempDir(), "data")
			d := startDaemon(t, dir)
			for i := range uint64(likes) {
				d.addLike(i+1, 1)
			}
			d.signal(c.stop)
			d.wait()
			corruptNewest(t, dir, c.pattern, c.beforeEnd)

			for _, yes := range []string{"--yes=false", "--yes"} {
				wantStartupFailure(launch(t, testenv.StartArgs(dir)...),
					"is corrupt", "lianad recover log --data-dir "+dir)
				if code, out, errs := runInProcess("recover", "log", "--data-dir", dir, yes); code != exitOK {
					t.Fatalf("recover log %s: %d\n%s%s", yes, code, out, errs)
				}
			}
			d = startDaemon(t, dir)
			poll.Until(t, "the surviving likes", func() bool { return d.countLikes(1) >= c.atLeast })
			for i := range uint64(likes + 10) {
				d.addLike(i+1, 1)
			}
			d.signal(syscall.SIGKILL)
			d.wait()
			if got := startDaemon(t, dir).countLikes(1); got != likes+10 {
				t.Errorf("got %d likes, want %d", got, likes+10)
			}
		})
	}
}

func TestInterruptedLogRecoveryMustBeFinished(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	d := startDaemon(t, dir)
	d.signal(syscall.SIGTERM)
	d.wait()
	if err := os.WriteFile(filepath.Join(dir, "RECOVERING"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	wantStartupFailure(launch(t, testenv.StartArgs(dir)...), "did not finish")
	if code, out, errs := runInProcess("recover", "log", "--data-dir", dir, "--yes"); code != exitOK {
		t.Fatalf("recover log: %d\n%s%s", code, out, errs)
	}
	startDaemon(t, dir).addLike(1, 1)
}

// The corrupt node and a node that missed the writes are a majority. They must not elect a leader.
func TestClusterNodeWithCorruptLogDoesNotVoteAndIsRebuilt(t *testing.T) {
	testenv.Integration(t)
	const likes = 40
	tc := startThreeNodes(t)
	corrupt, intact, behind, id := tc.nodes[0], tc.nodes[1], tc.nodes[2], tc.id(0)
	behind.stop()
	for i := range uint64(likes) {
		tc.node(0).addLike(i+1, 1)
	}
	corrupt.kill()
	intact.kill()
	corruptNewest(t, corrupt.dir, "log/*.log", 1500)

	starting := behind.launch("--peer-addr", behind.peer)
	wantStartupFailure(corrupt.launch("--peer-addr", corrupt.peer),
		"is corrupt", "--join", intact.peer, "remove-node "+id)
	code, _, errs := runInProcess("recover", "log", "--data-dir", corrupt.dir, "--yes")
	if code != exitFailed || !strings.Contains(errs, "remove-node "+id) {
		t.Fatalf("recover log on a replicated node: %d, %s", code, errs)
	}
	intact.restart()
	behind.waitForStart(starting)

	if err := os.Rename(corrupt.dir, corrupt.dir+".corrupt"); err != nil {
		t.Fatal(err)
	}
	corrupt.start("--peer-addr", corrupt.peer, "--join", intact.peer)
	tc.retryWhileRejected("the corrupt node is removed", func() error {
		_, err := tc.node(1).cluster.RemoveNode(testCtx(t), &pb.RemoveNodeRequest{Node: id})
		return err
	})
	tc.await("the node is rebuilt", func(a *pb.GetClusterResponse) bool {
		return hasNoReplicas(a, id) && clustertest.IsStable(a)
	})
	if got := tc.node(0).countLikes(1); got != likes {
		t.Errorf("got %d likes, want %d", got, likes)
	}
}
