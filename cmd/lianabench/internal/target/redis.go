package target

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/redis/rueidis"

	"github.com/lianadb/liana/server/freeport"
)

// pipelineDepth is the number of commands per Redis pipeline.
const pipelineDepth = 50

// redisMode selects the data layout and durability of Redis.
type redisMode struct {
	fsync  bool // appendfsync always; otherwise no persistence
	bitmap bool // one bitmap per note (dense IDs only) instead of one set per user
	lists  bool // also maintain time-ordered sorted sets in both directions

	sharedClient bool // use one auto-pipelining client instead of one connection per session
	kvrocks      bool // run Apache Kvrocks instead of Redis
}

type redisServer struct {
	name    string
	dir     string
	mode    redisMode
	binary  string
	version string
	addr    string
	proc    *process
	script  redisScripts
	shared  rueidis.Client // opened by the first session if mode.sharedClient is set
	mu      sync.Mutex     // guards shared
}

// redisScripts holds the SHA-1 hashes of the loaded scripts.
type redisScripts struct {
	add, del, update string
}

func startRedis(ctx context.Context, name, dir string, mode redisMode) (Server, error) {
	program := "redis-server"
	if mode.kvrocks {
		program = "kvrocks"
	}
	binary, err := exec.LookPath(program)
	if err != nil {
		return nil, fmt.Errorf("%s is not installed: %w", program, err)
	}
	version, err := exec.CommandContext(ctx, binary, "--version").Output()
	if err != nil {
		return nil, fmt.Errorf("cannot get the version of %s: %w", program, err)
	}
	r := &redisServer{name: name, dir: dir, mode: mode, binary: binary, version: firstWords(string(version), 3)}
	if err := r.Restart(ctx); err != nil {
		return nil, err
	}
	if err := r.loadScripts(ctx); err != nil {
		_ = r.Stop()
		return nil, err
	}
	return r, nil
}

// args returns the server's arguments. Snapshots and AOF rewrites are disabled, because they would
// disturb measurements.
func (r *redisServer) args(port int) []string {
	if r.mode.kvrocks {
		// With these settings, a script locks only its own keys and commits as one synced batch.
		return []string{
			"--bind", "127.0.0.1", "--port", strconv.Itoa(port), "--dir", r.dir, "--rocksdb.write_options.sync", "yes",
			"--rocksdb.block_cache_size", "1024", "--lua-strict-key-accessing", "yes", "--txn-context-enabled", "yes",
		}
	}
	args := []string{"--bind", "127.0.0.1", "--port", strconv.Itoa(port), "--dir", r.dir,
		"--save", "", "--auto-aof-rewrite-percentage", "0", "--loglevel", "warning", "--daemonize", "no"}
	if r.mode.fsync {
		return append(args, "--appendonly", "yes", "--appendfsync", "always")
	}
	return append(args, "--appendonly", "no")
}

func (r *redisServer) Restart(ctx context.Context) error {
	port := freeport.Port()
	r.addr = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	var err error
	if r.proc, err = startProcess(r.binary, r.args(port), nil, nil); err != nil {
		return err
	}
	return r.waitForListener(ctx)
}

// waitForListener waits until Redis accepts connections. It may still be loading data.
func (r *redisServer) waitForListener(ctx context.Context) error {
	return Poll(ctx, 5*time.Millisecond, startTimeout, func(ctx context.Context) error {
		if r.proc.hasExited() {
			return backoff.Permanent(fmt.Errorf("%s exited: %s", r.binary, r.proc.out))
		}
		c, err := dialRESP(ctx, r.addr)
		if err != nil {
			return err
		}
		return c.Close()
	})
}

func (r *redisServer) loadScripts(ctx context.Context) error {
	c, err := dialRESP(ctx, r.addr)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	add, del, update := r.mode.scripts()
	for text, sha := range map[string]*string{add: &r.script.add, del: &r.script.del, update: &r.script.update} {
		if *sha, err = c.call(ctx, "SCRIPT", "LOAD", text); err != nil {
			return fmt.Errorf("load a Lua script into Redis: %w", err)
		}
	}
	return nil
}

func (r *redisServer) Name() string { return r.name }

func (r *redisServer) Settings() []string {
	durability := "appendonly no"
	if r.mode.fsync {
		durability = "appendonly yes, appendfsync always"
	}
	if r.mode.kvrocks {
		durability = "rocksdb.write_options.sync yes"
	}
	layout := "per like: one script with SISMEMBER, SADD (user's set) and INCR (note's count)"
	if r.mode.bitmap {
		layout = "per like: one script with SETBIT (note's bitmap) and INCR (note's count)"
	}
	if r.mode.lists {
		layout += ", plus ZADD in both directions"
	}
	if r.mode.sharedClient {
		layout += "; one auto-pipelining client; lookups by SMISMEMBER"
	}
	return []string{r.version, durability, layout}
}

func (r *redisServer) PIDs() []int { return []int{r.proc.pid()} }

func (r *redisServer) Crash() error {
	r.closeSharedClient()
	r.proc.kill()
	return nil
}

func (r *redisServer) Stop() error {
	r.closeSharedClient()
	return r.proc.stop(syscall.SIGTERM, 20*time.Second)
}

func (r *redisServer) closeSharedClient() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.shared != nil {
		r.shared.Close()
		r.shared = nil
	}
}

func (r *redisServer) sharedSession() (Session, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.shared == nil {
		client, err := newSharedRedisClient(r.addr)
		if err != nil {
			return nil, err
		}
		r.shared = client
	}
	return &sharedRedisSession{client: r.shared, lists: r.mode.lists, script: r.script}, nil
}

func (r *redisServer) Session(ctx context.Context) (Session, error) {
	if r.mode.sharedClient {
		return r.sharedSession()
	}
	c, err := dialRESP(ctx, r.addr)
	if err != nil {
		return nil, err
	}
	return &redisSession{conn: c, mode: r.mode, script: r.script}, nil
}

// firstWords returns the first n words of s.
func firstWords(s string, n int) string {
	words := strings.Fields(s)
	return strings.Join(words[:min(n, len(words))], " ")
}
