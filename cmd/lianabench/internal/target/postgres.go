package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v6"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/server/testenv/freeport"
)

type postgresServer struct {
	name       string
	dir        string // parent of the PostgreSQL data directories
	replicated bool
	loadOnly   bool     // the server is stopped after the load, and is never measured
	example    bool     // the server runs the "example" workload
	periods    bool     // see LianaOptions
	ids        idFormat // applies only to timelines
	cacheMiB   int
	bin        string // directory of the PostgreSQL binaries
	version    string
	account    *syscall.Credential
	port       int
	proc       *process
	standbys   []*process // started by the first Prepare, so that they copy the loaded data
	pool       *pgxpool.Pool
}

// parameters returns server settings that size the cache and sync every commit. Generic plans
// avoid planning each call. Vacuums and checkpoints would disturb the rounds of other systems, so
// Prepare runs VACUUM, and checkpoints are rare.
func (p *postgresServer) parameters() []string {
	return []string{
		"fsync=on", "synchronous_commit=on", fmt.Sprintf("shared_buffers=%dMB", p.cacheMiB),
		"plan_cache_mode=force_generic_plan", "jit=off", "autovacuum=off", "max_wal_size=8GB", "checkpoint_timeout=1h",
		"max_connections=300", "listen_addresses=127.0.0.1", "unix_socket_directories=",
	}
}

// postgresTables defines the tables of likes and like counts. Each write updates both in one
// statement. The low fill factor leaves free space so that PostgreSQL can update a count without
// moving its row to another page.
const postgresTables = `
CREATE TABLE likes (user_id bigint NOT NULL, note_id bigint NOT NULL, created_at timestamptz NOT NULL,
	PRIMARY KEY (user_id, note_id));
CREATE TABLE note_counts (note_id bigint PRIMARY KEY, n bigint NOT NULL DEFAULT 0,
	favorites bigint NOT NULL DEFAULT 0, views bigint NOT NULL DEFAULT 0) WITH (fillfactor = 50);`

// postgresLists defines the indexes for listing a user's likes and a note's likers in time order.
const postgresLists = `
CREATE INDEX likes_by_user ON likes (user_id, created_at DESC, note_id);
CREATE INDEX likes_by_note ON likes (note_id, created_at DESC, user_id);`

func startPostgres(ctx context.Context, p *postgresServer) (Server, error) {
	bin, err := postgresBin()
	if err != nil {
		return nil, err
	}
	version, err := exec.CommandContext(ctx, filepath.Join(bin, "postgres"), "--version").Output()
	if err != nil {
		return nil, fmt.Errorf("get the postgres version: %w", err)
	}

	account, err := unprivilegedAccount("postgres", "nobody")
	if err != nil {
		return nil, err
	}

	p.bin = bin
	p.account = account
	p.version = strings.TrimSpace(string(version))

	setup := "SELECT 1"
	if _, err := os.Stat(p.dataDir()); errors.Is(err, os.ErrNotExist) {
		setup = postgresTables + postgresLists
		err = p.initDataDir(ctx, p.dataDir(), "initdb", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync")
		if err != nil {
			return nil, err
		}
	}

	if err := p.Restart(ctx); err != nil {
		return nil, err
	}
	if err := p.execWhenReady(ctx, setup); err != nil {
		_ = p.Stop()
		return nil, err
	}
	return p, nil
}

// postgresBin finds the directory of initdb and postgres, which is often not in PATH.
func postgresBin() (string, error) {
	if config, err := exec.LookPath("pg_config"); err == nil {
		if out, err := exec.Command(config, "--bindir").Output(); err == nil {
			dir := strings.TrimSpace(string(out))
			if _, err := os.Stat(filepath.Join(dir, "initdb")); err == nil {
				return dir, nil
			}
		}
	}
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(found) > 0 {
		return filepath.Dir(found[len(found)-1]), nil
	}
	if initdb, err := exec.LookPath("initdb"); err == nil {
		return filepath.Dir(initdb), nil
	}
	return "", errors.New("PostgreSQL is not installed: initdb not found")
}

func (p *postgresServer) dataDir() string { return filepath.Join(p.dir, "data") }

// makeDataDir creates an empty directory for the OS user that runs the server.
func (p *postgresServer) makeDataDir(dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if p.account == nil {
		return nil
	}
	return os.Chown(dir, int(p.account.Uid), int(p.account.Gid))
}

// initDataDir creates a data directory, and fills it by running initdb or pg_basebackup as the OS
// user that runs the server.
func (p *postgresServer) initDataDir(ctx context.Context, dir, program string, args ...string) error {
	if err := p.makeDataDir(dir); err != nil {
		return err
	}

	proc, err := startProcess(filepath.Join(p.bin, program), append(args, "-D", dir, "-U", "bench"), p.account)
	if err != nil {
		return err
	}

	select {
	case <-proc.exited:
	case <-ctx.Done():
		proc.kill()
		return ctx.Err()
	}
	if !proc.cmd.ProcessState.Success() {
		return fmt.Errorf("%s failed: %s", program, proc.out)
	}
	return nil
}

func (p *postgresServer) Restart(ctx context.Context) (err error) {
	p.port = cmp.Or(p.port, freeport.Port()) // The standbys expect the same port after a restart.
	if p.proc, err = p.start(p.dataDir(), p.port); err != nil {
		return err
	}
	return p.SetPoolSize(8)
}

func (p *postgresServer) start(dir string, port int) (*process, error) {
	args := []string{"-D", dir, "-p", strconv.Itoa(port)}
	for _, s := range p.parameters() {
		args = append(args, "-c", s)
	}
	if p.loadOnly { // The load then bypasses the WAL.
		args = append(args, "-c", "wal_level=minimal", "-c", "max_wal_senders=0")
	}
	return startProcess(filepath.Join(p.bin, "postgres"), args, p.account)
}

// Prepare runs VACUUM ANALYZE. If the server is replicated, it then waits until two synchronous
// standbys have replayed the log.
func (p *postgresServer) Prepare(ctx context.Context) error {
	tables := "likes, note_counts"
	if p.example {
		tables += ", reactions, author_totals, hot_notes, favorites"
	}
	if p.periods {
		tables += ", daily_views, most_viewed"
	}
	if _, err := p.pool.Exec(ctx, "VACUUM ANALYZE "+tables); err != nil {
		return err
	}
	if !p.replicated {
		return nil
	}

	if len(p.standbys) == 0 {
		if err := p.startStandbys(ctx); err != nil {
			return err
		}
	}

	return Poll(ctx, 50*time.Millisecond, 5*time.Minute, func(ctx context.Context) error {
		n := 0
		err := p.pool.QueryRow(ctx, `SELECT count(*) FROM pg_stat_replication
			WHERE sync_state = 'quorum' AND replay_lsn >= pg_current_wal_flush_lsn()`).Scan(&n)
		if err == nil && n != 2 {
			return fmt.Errorf("%d of 2 standbys are synchronous and up to date: %s", n, p.standbys[0].out)
		}
		return err
	})
}

const postgresQuorum = "synchronous_standby_names = 'ANY 1 (*)'"

func (p *postgresServer) startStandbys(ctx context.Context) error {
	for _, name := range []string{"standby1", "standby2"} {
		dir := filepath.Join(p.dir, name)
		err := p.initDataDir(ctx, dir, "pg_basebackup", "-h", "127.0.0.1", "-p", strconv.Itoa(p.port),
			"--write-recovery-conf", "--checkpoint=fast", "--no-manifest", "--create-slot", "--slot", name)
		if err != nil {
			return err
		}

		standby, err := p.start(dir, freeport.Port())
		if err != nil {
			return err
		}
		p.standbys = append(p.standbys, standby)
	}

	_, err := p.pool.Exec(ctx, "ALTER SYSTEM SET "+postgresQuorum)
	if err == nil {
		_, err = p.pool.Exec(ctx, "SELECT pg_reload_conf()")
	}
	return err
}

// PoolSizes implements Pooler.
func (p *postgresServer) PoolSizes() []int { return []int{2, 4, 8, 16, 32, 64} }

// SetPoolSize implements Pooler.
func (p *postgresServer) SetPoolSize(n int) error {
	pool, err := pgxpool.New(context.Background(), fmt.Sprintf("%s&pool_max_conns=%d", p.url(), n))
	if err != nil {
		return err
	}
	if p.pool != nil {
		p.pool.Close()
	}
	p.pool = pool
	return nil
}

func (p *postgresServer) url() string {
	return fmt.Sprintf("postgres://bench@127.0.0.1:%d/postgres?sslmode=disable", p.port)
}

func (p *postgresServer) execWhenReady(ctx context.Context, statements string) error {
	return Poll(ctx, 20*time.Millisecond, 30*time.Second, func(ctx context.Context) error {
		if err := p.proc.checkRunning("postgres"); err != nil {
			return backoff.Permanent(err)
		}
		conn, err := p.connect(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(ctx) }()
		_, err = conn.Exec(ctx, statements)
		return backoff.Permanent(err)
	})
}

func (p *postgresServer) connect(ctx context.Context) (*pgx.Conn, error) {
	return pgx.Connect(ctx, p.url())
}

func (p *postgresServer) Name() string { return p.name }

func (p *postgresServer) Settings() []string {
	client := fmt.Sprintf("pgx with prepared statements and a pool of %d", p.pool.Stat().MaxConns())
	settings := []string{
		p.version, strings.Join(p.parameters()[:8], ", "), "a primary key and two time-ordered indexes", client,
	}
	if p.replicated {
		settings = append(settings, "two standbys, "+postgresQuorum)
	}
	return settings
}

func (p *postgresServer) PIDs() []int {
	pids := []int{p.proc.pid()}
	for _, s := range p.standbys {
		pids = append(pids, s.pid())
	}
	return pids
}

// Crash kills the primary's postmaster and its children.
func (p *postgresServer) Crash() error {
	children := measure.ProcessTree(p.PIDs()[:1])[1:]
	p.proc.kill()
	for _, pid := range children {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	return nil
}

// Stop performs an immediate shutdown, which skips the final checkpoint.
func (p *postgresServer) Stop() (err error) {
	p.pool.Close()
	for _, proc := range append(p.standbys, p.proc) {
		err = errors.Join(err, proc.stop(syscall.SIGQUIT, time.Minute))
	}
	return err
}

func (p *postgresServer) Session(context.Context) (Session, error) {
	session := &postgresSession{server: p, index: map[uint64][]int{}}
	if p.periods {
		return postgresPeriods{postgresExample{session}}, nil
	}
	if p.example {
		return postgresExample{session}, nil
	}
	return session, nil
}
