package commands

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/pebblekv"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestCheckOfflineDetectsCorruptRaftFiles(t *testing.T) {
	t.Parallel()
	s := startLianad(t)
	s.run("edge add user:1 like note:1")
	s.Kill()
	d, err := datadir.Open(s.Dir, datadir.Options{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	logs, _ := filepath.Glob(filepath.Join(d.LogPath(), "*.log"))
	if len(logs) == 0 {
		t.Fatal("no write-ahead log")
	}
	for _, path := range []string{logs[len(logs)-1], d.StablePath()} {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		clear(content[:min(len(content)/2, 1<<16)])
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		liana("check", "--data-dir", s.Dir).
			expect(t, exitNotChecked, filepath.Base(path), "lianad recover log")
	}
}

func TestCheckOffline(t *testing.T) {
	var dir string
	resp, checkErr := &lianav1.CheckResponse{Lists: 3, Done: true}, error(nil)
	s := Config{
		checkOffline: func(_ context.Context, d string, progress func(
			*lianav1.CheckResponse,
		)) (*lianav1.CheckResponse, error) {
			dir = d
			progress(&lianav1.CheckResponse{Lists: 1, ListsTotal: 3})
			return resp, checkErr
		},
	}
	lianaWith(s, "check", "--data-dir", "/data").expect(t, 0)
	if dir != "/data" {
		t.Errorf("checked directory %q, want /data", dir)
	}
	resp.Faults = 1
	lianaWith(s, "check", "--data-dir", "/data").expect(t, exitFaults)
	resp, checkErr = nil, errors.New("the directory is in use")
	lianaWith(s, "check", "--data-dir", "/data").expect(t, exitNotChecked, "in use")
}

// newEmptyDataDir returns a closed data directory that passes the offline check.
func newEmptyDataDir(t *testing.T) *datadir.Dir {
	t.Helper()
	dir := t.TempDir()
	d, err := datadir.Open(dir, datadir.Options{Shards: 1})
	if err != nil {
		t.Fatal(err)
	}
	state, err := pebblekv.Open(d.StatePath(), pebblekv.Options{Profile: pebblekv.State, Merger: graph.Merger()})
	if err := errors.Join(err, state.Close(), d.Close()); err != nil {
		t.Fatal(err)
	}
	liana("check", "--data-dir", dir).expect(t, 0)
	return d
}

// An empty state store passes the check only if no node has used the directory.
func TestCheckOfflineDetectsLostState(t *testing.T) {
	d := newEmptyDataDir(t)
	if err := os.WriteFile(d.StablePath(), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	liana("check", "--data-dir", d.Path()).expect(t, exitNotChecked, "is empty although")
}

// An offline check fails for a locked or missing directory. A crashed node can still restart after a check.
func TestCheckOfflineAfterCrash(t *testing.T) {
	t.Parallel()
	s := startLianad(t)
	s.run("edge add user:1 like note:1")
	s.run("edge add user:2 like note:1 --ack forward")
	offline := func(dir string) result {
		return liana("check", "--data-dir", dir)
	}
	offline(s.Dir).expect(t, exitNotChecked, "another process")
	s.Kill()
	if r := offline(s.Dir); !strings.Contains(r.stdout, " 2 edges: clean") {
		// Whether the state store has the writes at the time of the kill depends on timing.
		r.expect(t, exitNotChecked, "only in the Raft log")
	}
	offline(filepath.Join(s.Dir, "nothing")).expect(t, exitNotChecked)
	s.Restart(t)
	s.run("check")
}

// An interrupted recovery can leave files that look intact although writes were discarded.
func TestCheckOfflineDetectsInterruptedRecovery(t *testing.T) {
	d := newEmptyDataDir(t)
	if err := os.WriteFile(filepath.Join(d.Path(), "RECOVERING"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	liana("check", "--data-dir", d.Path()).expect(t, exitNotChecked, "lianad recover log", "interrupted")
}
