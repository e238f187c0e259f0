package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
)

func TestIdentityPersistsAcrossOpens(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a", "b", "data")
	d := mustOpen(t, path, Options{DefaultShards: 3})
	first := d.Identity()
	if first.Shards != 3 || len(first.TokenKey) != tokenKeyBytes || first.ClusterID == first.NodeID {
		t.Errorf("unexpected identity %+v", first)
	}
	for _, p := range []string{d.StatePath(), d.LogPath(), d.StablePath()} {
		if filepath.Dir(p) != path {
			t.Errorf("%s is not in %s", p, path)
		}
	}
	mustClose(t, d)

	d = mustOpen(t, path, Options{Shards: 3, DefaultShards: 5})
	defer mustClose(t, d)
	if !reflect.DeepEqual(d.Identity(), first) {
		t.Errorf("identity after reopening = %+v, want %+v", d.Identity(), first)
	}
}

// Repeated join attempts use the same node ID, and Join is called only if the directory is
// writable.
func TestJoinRetriesReuseNodeID(t *testing.T) {
	path := filepath.Join(t.TempDir(), "data")
	cluster, errUnreachable := newIdentity(3, time.Now()), errors.New("cluster unreachable")
	var nodeIDs []string
	joinErr := error(errUnreachable)
	join := Options{Join: func(nodeID string) (Identity, error) {
		nodeIDs = append(nodeIDs, nodeID)
		return cluster, joinErr
	}}
	for range 2 {
		if _, err := Open(path, join); !errors.Is(err, errUnreachable) {
			t.Fatalf("got %v, want %v", err, errUnreachable)
		}
	}
	joinErr = fmt.Errorf("%w: the node was removed", ErrJoinRejected)
	if _, err := Open(path, join); !errors.Is(err, ErrJoinRejected) || nodeIDs[2] != nodeIDs[0] {
		t.Fatalf("got %v with node IDs %q, want ErrJoinRejected and equal IDs", err, nodeIDs)
	}
	joinErr, nodeIDs = errUnreachable, nil
	for range 2 { // these attempts use a new node ID
		if _, err := Open(path, join); !errors.Is(err, errUnreachable) {
			t.Fatalf("got %v, want %v", err, errUnreachable)
		}
	}
	writeFile(t, filepath.Join(path, pendingNodeIDFile), nodeIDs[0][:9]) // simulate a partial write
	joinErr = nil
	d := mustOpen(t, path, join)
	id := d.Identity()
	mustClose(t, d)
	if !id.Joined || id.ClusterID != cluster.ClusterID || id.Shards != 3 || id.NodeID != nodeIDs[2] ||
		nodeIDs[0] != nodeIDs[1] || nodeIDs[1] == nodeIDs[2] {
		t.Errorf("unexpected identity %+v after joining with node IDs %q", id, nodeIDs)
	}
	d = mustOpen(t, path, join)
	defer mustClose(t, d)
	if len(nodeIDs) != 3 || d.Identity().NodeID != id.NodeID {
		t.Errorf("after reopening: %d Join calls and identity %+v, want 3 calls and the same identity",
			len(nodeIDs), d.Identity())
	}

	file := filepath.Join(t.TempDir(), "file")
	writeFile(t, file, "x")
	if _, err := Open(filepath.Join(file, "data"), join); err == nil || len(nodeIDs) != 3 {
		t.Errorf("Open below a regular file: got %v and %d Join calls, want an error and 3 calls", err, len(nodeIDs))
	}
}

func TestIdentitiesAreUnique(t *testing.T) {
	a, b := mustOpen(t, t.TempDir(), Options{Shards: 1}), mustOpen(t, t.TempDir(), Options{Shards: 1})
	defer mustClose(t, a)
	defer mustClose(t, b)
	x, y := a.Identity(), b.Identity()
	if x.ClusterID == y.ClusterID || x.NodeID == y.NodeID || bytes.Equal(x.TokenKey, y.TokenKey) {
		t.Errorf("identities %+v and %+v have a random field in common", x, y)
	}
}

func TestPermissionsProtectTokenKey(t *testing.T) {
	path := filepath.Join(t.TempDir(), "data")
	mustClose(t, mustOpen(t, path, Options{}))
	for name, want := range map[string]os.FileMode{".": 0o700, identityFile: 0o600} {
		info, err := os.Stat(filepath.Join(path, name))
		if err != nil {
			t.Fatal(err)
		}
		if got := info.Mode().Perm(); got != want {
			t.Errorf("%s has mode %o, want %o", name, got, want)
		}
	}
}

// Each error names the directory and the problem, and the directory is left unchanged.
func TestOpenErrors(t *testing.T) {
	valid := func(t *testing.T, path string) { mustClose(t, mustOpen(t, path, Options{Shards: 2})) }
	edit := func(from, to string) func(*testing.T, string) {
		return func(t *testing.T, path string) {
			valid(t, path)
			file := filepath.Join(path, identityFile)
			b, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(string(b), from) {
				t.Fatalf("identity file does not contain %q", from)
			}
			writeFile(t, file, strings.Replace(string(b), from, to, 1))
		}
	}
	content := func(name, text string) func(*testing.T, string) {
		return func(t *testing.T, path string) { writeFile(t, filepath.Join(path, name), text) }
	}
	cases := []struct {
		name     string
		prepare  func(t *testing.T, path string)
		opts     Options
		wantErr  error
		wantText string
	}{
		{"newer format", edit(`"format": 11`, `"format": 12`), Options{}, ErrFormat, "format 12, written by a newer"},
		{
			"newer format with unknown fields", content(identityFile, `{"format": 12, "nodes": []}`), Options{},
			ErrFormat, "format 11",
		},
		{"unknown key", edit(`"shards"`, `"shads"`), Options{}, kv.ErrCorruption, `unknown field "shads"`},
		{"shard count mismatch", valid, Options{Shards: 3}, ErrShardCount, "has 2, but 3 were requested"},
		{"unrelated directory", content("photo.jpg", "x"), Options{}, ErrNotDataDir, `"photo.jpg"`},
		{"data without identity", content("raft.db", "x"), Options{}, ErrNotDataDir, `"raft.db"`},
		{"empty identity", content(identityFile, ""), Options{}, kv.ErrCorruption, "JSON"},
		{
			"truncated identity", content(identityFile, `{"format": 11, "cluster_id": "`), Options{},
			kv.ErrCorruption, "JSON",
		},
		{"no format", content(identityFile, `{"shards": 2}`), Options{}, kv.ErrCorruption, "no format"},
		{"bad cluster id", edit(`"cluster_id": "`, `"cluster_id": "x`), Options{}, kv.ErrCorruption, "cluster_id"},
		{"short token key", edit(`"token_key": "`, `"token_key": "AAAA`), Options{}, kv.ErrCorruption, "token_key"},
		{"no shards", edit(`"shards": 2`, `"shards": 0`), Options{}, kv.ErrCorruption, "shards"},
		{
			"shards as text", edit(`"shards": 2`, `"shards": "2"`), Options{}, kv.ErrCorruption,
			"shards has the wrong type",
		},
		{"trailing data", edit("\n}\n", "\n}\n{}"), Options{}, kv.ErrCorruption, "JSON"},
		{"too many shards", valid, Options{Shards: MaxShards + 1}, nil, "4096"},
		{"negative shards", valid, Options{Shards: -1}, nil, "1 to"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			path := t.TempDir()
			c.prepare(t, path)
			before := readFiles(t, path)
			_, err := Open(path, c.opts)
			if err == nil {
				t.Fatal("opened")
			}
			if c.wantErr != nil && !errors.Is(err, c.wantErr) {
				t.Errorf("got %v, want %v", err, c.wantErr)
			}
			if !strings.Contains(err.Error(), c.wantText) || !strings.Contains(err.Error(), path) {
				t.Errorf("error %q does not contain %q and %q", err, c.wantText, path)
			}
			after := readFiles(t, path)
			if !reflect.DeepEqual(before, after) {
				t.Errorf("before: %v\nafter: %v", before, after)
			}
		})
	}
}

func TestErrorsDoNotLeakTokenKey(t *testing.T) {
	path := t.TempDir()
	d := mustOpen(t, path, Options{})
	file := filepath.Join(path, identityFile)
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	mustClose(t, d)
	_, key, _ := strings.Cut(string(b), `"token_key": "`)
	key = key[:20]
	for i := range b {
		broken := bytes.Clone(b)
		broken[i] ^= 0x05
		writeFile(t, file, string(broken))
		d, err := Open(path, Options{})
		if err == nil {
			d.Close()
			continue
		}
		if strings.Contains(err.Error(), key[:8]) || strings.Contains(err.Error(), key[8:16]) {
			t.Fatalf("corrupting byte %d leaked the key: %v", i, err)
		}
	}
}

func TestOpenRejectsRegularFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	writeFile(t, path, "x")
	if _, err := Open(path, Options{}); err == nil || !strings.Contains(err.Error(), "the path is a file") {
		t.Errorf("got %v, want an error saying that the path is a file", err)
	}
}

func TestOpenAfterInterruptedCreation(t *testing.T) {
	path := t.TempDir()
	writeFile(t, filepath.Join(path, lockFile), "")
	writeFile(t, filepath.Join(path, tempIdentityFile), `{"format": 11, "clus`)
	mustClose(t, mustOpen(t, path, Options{}))
	mustClose(t, mustOpen(t, path, Options{}))
}

func TestLockErrorNamesProcess(t *testing.T) {
	path := t.TempDir()
	d := mustOpen(t, path, Options{})
	_, err := Open(path, Options{})
	if !errors.Is(err, kv.ErrLocked) || !strings.Contains(err.Error(), fmt.Sprintf("process %d", os.Getpid())) {
		t.Errorf("got %v, want ErrLocked with the process ID", err)
	}
	mustClose(t, d)
	mustClose(t, mustOpen(t, path, Options{}))
}

// A child process shares the parent's descriptors between fork and exec.
func TestReleaseIgnoresCopiesOfDescriptor(t *testing.T) {
	path := filepath.Join(t.TempDir(), "LOCK")
	for range 2 {
		l, err := Acquire(path)
		if err != nil {
			t.Fatal(err)
		}
		inherited, err := syscall.Dup(int(l.file.Fd()))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { syscall.Close(inherited) })
		if err := l.Release(); err != nil {
			t.Fatal(err)
		}
	}
}

// A killed process releases its lock, and its stale process ID does not appear in errors.
func TestKilledProcessReleasesLock(t *testing.T) {
	path := os.Getenv("DATADIR_TEST_HOLD")
	if path != "" {
		mustOpen(t, path, Options{})
		fmt.Println("held")
		select {}
	}
	path = t.TempDir()
	cmd := exec.Command(os.Args[0], "-test.run=^TestKilledProcessReleasesLock$")
	cmd.Env = append(os.Environ(), "DATADIR_TEST_HOLD="+path)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 16)); err != nil {
		t.Fatal(err)
	}
	_, err = Open(path, Options{})
	if !errors.Is(err, kv.ErrLocked) || !strings.Contains(err.Error(), fmt.Sprintf("process %d", cmd.Process.Pid)) {
		t.Errorf("got %v, want ErrLocked with the holder's process ID", err)
	}
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait()
	next := mustOpen(t, path, Options{})
	_, err = Open(path, Options{})
	if !errors.Is(err, kv.ErrLocked) || strings.Contains(err.Error(), "process "+fmt.Sprint(cmd.Process.Pid)) {
		t.Errorf("got %v, want ErrLocked without the stale process ID", err)
	}
	mustClose(t, next)
	mustClose(t, mustOpen(t, path, Options{}))
}

func FuzzDecodeIdentity(f *testing.F) {
	b, err := newIdentity(4, identityTime).encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Add([]byte(`{"format":1}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		id, err := decodeIdentity(b)
		if err != nil {
			if !errors.Is(err, ErrFormat) && !errors.Is(err, kv.ErrCorruption) {
				t.Fatalf("got %v, want ErrFormat or ErrCorruption", err)
			}
			return
		}
		again, err := id.encode()
		if err != nil {
			t.Fatal(err)
		}
		got, err := decodeIdentity(again)
		if err != nil || !got.Created.Equal(id.Created) || got.ClusterID != id.ClusterID {
			t.Fatalf("%+v became %+v, %v", id, got, err)
		}
	})
}
