// Package target starts Liana, Valkey, Redis, PostgreSQL and MySQL and gives them a common client interface.
// Each server listens on 127.0.0.1 and has its own data directory. The package can also use a Liana
// server that is already running, which it never starts or stops.
//
// Every system can look up a like, list likes in time order in both directions, and read a note's
// count. The exception is "redis-bitmap", which is the baseline for cached reads.
package target

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v6"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// Server is a running system under test.
type Server interface {
	Name() string
	// Settings describes the version and configuration for the report.
	Settings() []string
	// Session opens an independent client session.
	Session(ctx context.Context) (Session, error)
	// PIDs returns the IDs of the server's top-level processes, or nil if the benchmark did not start
	// the server.
	PIDs() []int
	// Crash kills the server with SIGKILL. Existing sessions become unusable.
	Crash() error
	// Restart starts the server on its existing data after Crash or Stop. It may return before the
	// server is ready; see WaitReady.
	Restart(ctx context.Context) error
	// Stop shuts down the server and waits for it to exit. It is idempotent.
	Stop() error
}

// Session is a client of a Server. It is not safe for concurrent use.
type Session interface {
	// AddEdge stores a like and reports whether it is new.
	AddEdge(ctx context.Context, e workload.Edge) (bool, error)
	// AddEdges stores likes in a batch and returns how many are new. It has the same durability
	// guarantee as AddEdge.
	AddEdges(ctx context.Context, edges []workload.Edge) (int, error)
	// DeleteEdge removes a like and reports whether it existed.
	DeleteEdge(ctx context.Context, e workload.Edge) (bool, error)
	// HasEdges sets exists[i] to whether src likes dsts[i].
	HasEdges(ctx context.Context, src uint64, dsts []uint64, exists []bool) error
	// CountEdges sets counts[i] to the number of likes that note ids[i] has received. If the argument
	// in is false, it counts the likes that user ids[i] has given instead.
	CountEdges(ctx context.Context, in bool, ids []uint64, counts []uint64) error
	// ListNewest appends up to limit edges to page, newest first, starting at offset skip.
	ListNewest(ctx context.Context, l List, skip, limit int, page []Neighbor) ([]Neighbor, error)
	// Feed sets page[i] to what viewer sees of notes[i]. The notes must be distinct.
	Feed(ctx context.Context, viewer uint64, notes []uint64, page []workload.Note) error
	// OwnLikes appends the user's newest likes to page. They include the effect of earlier calls to
	// SetLike, and so does Feed.
	OwnLikes(ctx context.Context, user uint64, limit int, page []Neighbor) ([]Neighbor, error)
	// SetLike adds or deletes a like. It reports whether that changed anything, and returns the
	// note's new count.
	SetLike(ctx context.Context, e workload.Edge, liked bool) (changed bool, count int64, err error)
	Close() error
}

// Preparer is implemented by servers that need unmeasured work before each round.
type Preparer interface {
	Prepare(ctx context.Context) error
}

// Pooler is implemented by servers whose sessions share a number of connections that affects their
// speed.
type Pooler interface {
	// PoolSizes returns the numbers of connections that are worth trying.
	PoolSizes() []int
	// SetPoolSize replaces the connections. No session may be in a call.
	SetPoolSize(n int) error
}

// List identifies the likers of a note if In is true, and the likes of a user otherwise.
type List struct {
	Vertex uint64
	In     bool
}

// Neighbor is an entry of a list. Time is in Unix microseconds.
type Neighbor struct {
	ID   uint64
	Time int64
}

// Options configures Start.
type Options struct {
	// Mix is the name of the workload. With "example", each Session is an ExampleSession. With "counters", it is a
	// *CounterSession.
	Mix string
	// WriteOnly omits the sets that make lookups in Redis faster. Its sorted sets detect duplicates.
	WriteOnly bool
	// Baseline is the directory with the programs of the targets that have the option "+baseline".
	Baseline string
	Liana    LianaOptions
}

// Names returns the system names that Start accepts. It omits "postgres-uuid", which supports only timelines.
func Names() []string {
	return []string{
		"liana", "liana-replicated", "liana-12-shards", "liana-cached", "liana-unary", "liana-uuid",
		"postgres", "postgres-replicated", "mysql", "mysql-direct", "valkey-fsync", "redis-fsync", "redis",
		"redis-bitmap",
	}
}

// Supports reports whether the named system implements the calls that are specific to a workload.
func Supports(name, mix string) bool {
	kind, _, _ := strings.Cut(name, "+")
	if HasOption(name, "linearizable") && mix != "app" && mix != "example" {
		return false // Only these workloads read in the sessions of users.
	}

	if (HasOption(name, "periods") || HasOption(name, "java")) && mix != "example" {
		return false
	}

	switch mix {
	case "counters":
		return slices.Contains([]string{"liana", "valkey-fsync", "redis-fsync", "redis"}, kind) &&
			!HasOption(name, "tls")
	case "example":
		return !slices.Contains([]string{"mysql", "mysql-direct", "redis-bitmap"}, kind)
	}
	return true
}

// HasOption reports whether a name such as "liana+baseline+cold" has the given option.
func HasOption(name, option string) bool {
	return slices.Contains(strings.Split(name, "+")[1:], option)
}

// StoreKind returns the name of the system that can prepare the subdirectory "data" for the named
// system, or "" if the system cannot start from such a copy.
func StoreKind(name string) string {
	kind, _, _ := strings.Cut(name, "+")
	switch kind {
	case "liana-unary":
		kind = "liana"
	case "mysql-direct":
		kind = "mysql"
	case "liana", "liana-uuid", "postgres", "mysql":
	default:
		return ""
	}

	for _, option := range []string{"baseline", "unhidden", "periods"} {
		if HasOption(name, option) {
			kind += "+" + option
		}
	}
	return kind
}

// Start starts the named system with its data in dir, which must exist. It ignores all options in the name except
// "+baseline", "+linearizable", "+periods" and "+tls", and "+prepared" for a system that only prepares a store.
func Start(ctx context.Context, name, dir string, o Options) (s Server, err error) {
	kind, _, _ := strings.Cut(name, "+")
	o.Liana.UUIDs = kind == "liana-uuid"
	o.Liana.Unary = kind == "liana-unary"
	o.Liana.Cached = kind == "liana-cached"
	o.Liana.Linearizable = HasOption(name, "linearizable")
	o.Liana.Periods = HasOption(name, "periods")
	o.Liana.Mix = o.Mix
	if HasOption(name, "baseline") {
		o.Liana.Binary = filepath.Join(o.Baseline, "lianad")
	}
	if HasOption(name, "tls") {
		if err := o.Liana.secure(ctx, dir); err != nil {
			return nil, fmt.Errorf("start %s: %w", name, err)
		}
	}

	switch kind {
	case "liana", "liana-unary", "liana-uuid":
		s, err = startLiana(ctx, &lianaServer{name: name, dir: dir, opts: o.Liana})
	case "liana-12-shards":
		o.Liana.Shards = 12
		fallthrough
	case "liana-replicated", "liana-cached":
		s, err = StartCluster(ctx, name, dir, 3, o.Liana)
	case "valkey-fsync", "redis-fsync", "redis", "redis-bitmap":
		s, err = startRedis(ctx, name, dir, redisMode{
			valkey:  kind == "valkey-fsync",
			fsync:   strings.HasSuffix(kind, "-fsync"),
			periods: o.Liana.Periods,
			bitmap:  kind == "redis-bitmap",
			sets:    !o.WriteOnly && o.Mix != "example",
			mix:     o.Mix,
		})
	case "postgres", "postgres-replicated", "postgres-uuid":
		s, err = startPostgres(ctx, &postgresServer{
			name:       name,
			dir:        dir,
			replicated: kind == "postgres-replicated",
			ids:        idFormat{uuids: kind == "postgres-uuid"},
			cacheMiB:   cmp.Or(o.Liana.MemoryMiB, 512),
			example:    o.Mix == "example",
			periods:    o.Liana.Periods,
			loadOnly:   HasOption(name, "prepared"),
		})
	case "mysql", "mysql-direct":
		s, err = startMySQL(ctx, &mysqlServer{
			name:     name,
			dir:      dir,
			direct:   kind != "mysql",
			cacheMiB: cmp.Or(o.Liana.MemoryMiB, 512),
		})
	default:
		return nil, fmt.Errorf("unknown system %q (allowed: %v)", name, Names())
	}
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	return s, nil
}

// WaitReady retries check on new sessions until it succeeds.
func WaitReady(ctx context.Context, s Server, timeout time.Duration, check func(context.Context, Session) error) error {
	err := Poll(ctx, 5*time.Millisecond, timeout, func(ctx context.Context) error { return tryOnce(ctx, s, check) })
	if err != nil {
		return fmt.Errorf("wait up to %v for %s to become ready: %w", timeout, s.Name(), err)
	}
	return nil
}

// Poll calls check until it returns nil or a backoff.Permanent error. On timeout or cancellation,
// the result includes the last error of check. The interval is constant, because growing delays
// would inflate the measured restart and failover times.
func Poll(ctx context.Context, interval, timeout time.Duration, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	_, err := backoff.Retry(ctx, func() (struct{}, error) { return struct{}{}, check(ctx) },
		backoff.WithBackOff(backoff.NewConstantBackOff(interval)), backoff.WithMaxElapsedTime(0))
	return err
}

func tryOnce(ctx context.Context, s Server, check func(context.Context, Session) error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	session, err := s.Session(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close() }()
	return check(ctx, session)
}

// checkReady performs a read that succeeds on any ready server.
func checkReady(ctx context.Context, s Session) error {
	return s.HasEdges(ctx, 1, []uint64{1}, make([]bool, 1))
}
