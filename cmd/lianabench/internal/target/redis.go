package target

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v6"
	"github.com/redis/rueidis"

	"github.com/lianadb/liana/server/testenv/freeport"
)

// pipelineDepth is the number of commands per Redis pipeline.
const pipelineDepth = 50

// redisMode selects the program, the data layout and the durability of Redis.
type redisMode struct {
	valkey  bool   // run Valkey, which has the same commands and settings
	fsync   bool   // appendfsync always; otherwise no persistence
	bitmap  bool   // one bitmap per note (dense IDs only) instead of sorted sets
	sets    bool   // also keep a set per user, in which lookups are faster than in a sorted set
	periods bool   // see LianaOptions
	mix     string // see Options.Mix
}

// program returns the path of the server.
func (m redisMode) program() (string, error) {
	if m.valkey {
		return exec.LookPath("valkey-server")
	}

	// .ci/deps installs this beside the older Redis of the operating system.
	if path, err := exec.LookPath("newest-redis-server"); err == nil {
		return path, nil
	}
	return exec.LookPath("redis-server")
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
	client  rueidis.Client
}

// redisScripts holds the SHA-1 hashes of the loaded scripts.
type redisScripts struct {
	add, del, react, view string
}

func startRedis(ctx context.Context, name, dir string, mode redisMode) (*redisServer, error) {
	binary, err := mode.program()
	if err != nil {
		return nil, fmt.Errorf("the server is not installed (run .ci/deps): %w", err)
	}
	version, err := exec.CommandContext(ctx, binary, "--version").Output()
	if err != nil {
		return nil, fmt.Errorf("cannot get the version of %s: %w", binary, err)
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
// disturb measurements. So are the statistics that cost time in every command.
func (r *redisServer) args(port int) []string {
	args := []string{"--bind", "127.0.0.1", "--port", strconv.Itoa(port), "--dir", r.dir,
		"--save", "", "--auto-aof-rewrite-percentage", "0", "--loglevel", "warning", "--daemonize", "no",
		"--latency-tracking", "no", "--slowlog-log-slower-than", "-1"}
	if r.mode.mix == "example" { // HMGET would scan a compact hash once for each note of a page.
		args = append(args, "--hash-max-listpack-entries", "0")
	}
	if r.mode.fsync {
		return append(args, "--appendonly", "yes", "--appendfsync", "always")
	}
	return append(args, "--appendonly", "no")
}

func (r *redisServer) Restart(ctx context.Context) error {
	port := freeport.Port()
	r.addr = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	var err error
	if r.proc, err = startProcess(r.binary, r.args(port), nil); err != nil {
		return err
	}
	if err := r.waitForListener(ctx); err != nil {
		return err
	}
	return r.connect()
}

// waitForListener waits until Redis accepts connections. It may still be loading data.
func (r *redisServer) waitForListener(ctx context.Context) error {
	return Poll(ctx, 5*time.Millisecond, startTimeout, func(ctx context.Context) error {
		if err := r.proc.checkRunning(r.binary); err != nil {
			return backoff.Permanent(err)
		}
		c, err := dialRESP(ctx, r.addr)
		if err != nil {
			return err
		}
		return c.Close()
	})
}

func (r *redisServer) loadScripts(ctx context.Context) (err error) {
	add, del := r.mode.scripts()
	hashes := map[string]*string{
		add:      &r.script.add,
		del:      &r.script.del,
		luaReact: &r.script.react,
		luaView:  &r.script.view,
	}
	for text, sha := range hashes {
		if *sha, err = r.client.Do(ctx, r.client.B().ScriptLoad().Script(text).Build()).ToString(); err != nil {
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
	if r.mode.mix == "counters" || r.mode.mix == "matrix" {
		return []string{r.version, durability}
	}

	layout := "a sorted set per user and per note, and a string of counts per note"
	if r.mode.bitmap {
		layout = "a bitmap and a count per note"
	} else if r.mode.sets {
		layout += ", and a set per user"
	} else if r.mode.mix == "example" {
		layout += ", a hash of edges per user, a total per author, and a sorted set for the ranking"
	}
	if r.mode.periods {
		layout += ", the same two for views, and a hash of views per day"
	}
	layout += "; one script per like; rueidis with one connection"
	return []string{r.version, durability, layout}
}

func (r *redisServer) PIDs() []int { return []int{r.proc.pid()} }

func (r *redisServer) Crash() error {
	r.client.Close()
	r.proc.kill()
	return nil
}

func (r *redisServer) Stop() error {
	r.client.Close()
	return r.proc.stop(syscall.SIGTERM, 20*time.Second)
}

// connect replaces the client. It combines concurrent commands into pipelines on one connection, much like Liana's
// Go client. More connections make the pipelines shorter, which costs Redis's only thread more time.
func (r *redisServer) connect() error {
	client, err := rueidis.NewClient(rueidis.ClientOption{
		InitAddress:       []string{r.addr},
		ForceSingleClient: true,
		DisableCache:      true,
		PipelineMultiplex: -1,
	})
	if err != nil {
		return err
	}

	r.client = client
	return nil
}

func (r *redisServer) Session(ctx context.Context) (Session, error) {
	session := redisSession{r, new(idTexts)}
	switch r.mode.mix {
	case "counters":
		return openCounters(ctx, session, r.addr)
	case "example":
		if r.mode.periods {
			return redisPeriods{redisExample{session}}, nil
		}
		return redisExample{session}, nil
	}

	if !r.mode.bitmap {
		return session, nil
	}
	c, err := dialRESP(ctx, r.addr)
	if err != nil {
		return nil, err
	}
	return bitmapSession{session, c}, nil
}

// firstWords returns the first n words of s.
func firstWords(s string, n int) string {
	words := strings.Fields(s)
	return strings.Join(words[:min(n, len(words))], " ")
}
