package target

import (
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

	"github.com/cenkalti/backoff/v5"
	"github.com/jackc/pgx/v5"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/server/freeport"
)

type postgresServer struct {
	dir      string // parent of the PostgreSQL data directory
	lists    bool
	cacheMiB int
	bin      string // directory of the PostgreSQL binaries
	version  string
	account  *syscall.Credential
	port     int
	proc     *process
}

// parameters returns server settings that allow a connection for every benchmark client, size the
// cache and sync every commit.
func (p *postgresServer) parameters() []string {
	return []string{
		"fsync=on", "synchronous_commit=on", fmt.Sprintf("shared_buffers=%dMB", p.cacheMiB), "max_connections=300",
		"max_wal_size=4GB", "listen_addresses=127.0.0.1", "unix_socket_directories=",
	}
}

// postgresTables defines the tables of likes and like counts. Each write updates both in one
// statement. The low fill factor leaves free space so that PostgreSQL can update a count without
// moving its row to another page.
const postgresTables = `
CREATE TABLE likes (user_id bigint NOT NULL, note_id bigint NOT NULL, created_at timestamptz NOT NULL,
	PRIMARY KEY (user_id, note_id));
CREATE TABLE note_counts (note_id bigint PRIMARY KEY, n bigint NOT NULL) WITH (fillfactor = 50);`

// postgresLists defines the indexes for listing a user's likes and a note's likers in time order.
const postgresLists = `
CREATE INDEX likes_by_user ON likes (user_id, created_at DESC, note_id);
CREATE INDEX likes_by_note ON likes (note_id, created_at DESC, user_id);`

func startPostgres(ctx context.Context, dir string, lists bool, cacheMiB int) (Server, error) {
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
	p := &postgresServer{
		dir: dir, lists: lists, cacheMiB: cacheMiB, bin: bin, account: account,
		version: strings.TrimSpace(string(version)),
	}
	if err := p.initDataDir(ctx); err != nil {
		return nil, err
	}
	if err := p.Restart(ctx); err != nil {
		return nil, err
	}
	if err := p.createTables(ctx); err != nil {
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

// initDataDir runs initdb as the OS user that runs the PostgreSQL server.
func (p *postgresServer) initDataDir(ctx context.Context) error {
	if err := os.Mkdir(p.dataDir(), 0o700); err != nil {
		return err
	}
	if p.account != nil {
		if err := os.Chown(p.dataDir(), int(p.account.Uid), int(p.account.Gid)); err != nil {
			return err
		}
	}
	initdb, err := startProcess(filepath.Join(p.bin, "initdb"),
		[]string{
			"-D", p.dataDir(), "-U", "bench", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync",
		}, p.account, nil)
	if err != nil {
		return err
	}
	select {
	case <-initdb.exited:
	case <-ctx.Done():
		initdb.kill()
		return ctx.Err()
	}
	if !initdb.cmd.ProcessState.Success() {
		return fmt.Errorf("initdb failed: %s", initdb.out)
	}
	return nil
}

func (p *postgresServer) Restart(ctx context.Context) error {
	p.port = freeport.Port()
	args := []string{"-D", p.dataDir(), "-p", strconv.Itoa(p.port)}
	for _, s := range p.parameters() {
		args = append(args, "-c", s)
	}
	var err error
	p.proc, err = startProcess(filepath.Join(p.bin, "postgres"), args, p.account, nil)
	return err
}

func (p *postgresServer) createTables(ctx context.Context) error {
	tables := postgresTables
	if p.lists {
		tables += postgresLists
	}
	return Poll(ctx, 20*time.Millisecond, 30*time.Second, func(ctx context.Context) error {
		if p.proc.hasExited() {
			return backoff.Permanent(fmt.Errorf("postgres exited: %s", p.proc.out))
		}
		conn, err := p.connect(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(ctx) }()
		_, err = conn.Exec(ctx, tables)
		return backoff.Permanent(err)
	})
}

func (p *postgresServer) connect(ctx context.Context) (*pgx.Conn, error) {
	return pgx.Connect(ctx, fmt.Sprintf("postgres://bench@127.0.0.1:%d/postgres?sslmode=disable", p.port))
}

func (p *postgresServer) Name() string { return "postgres" }

func (p *postgresServer) Settings() []string {
	layout := "per like: one prepared INSERT ... ON CONFLICT DO NOTHING that also updates the count"
	if p.lists {
		layout += "; time-ordered indexes in both directions"
	}
	return []string{p.version, strings.Join(p.parameters()[:5], ", "), layout}
}

func (p *postgresServer) PIDs() []int { return []int{p.proc.pid()} }

// Crash kills the postmaster and its children.
func (p *postgresServer) Crash() error {
	children := measure.ProcessTree(p.PIDs())[1:]
	p.proc.kill()
	for _, pid := range children {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	return nil
}

// Stop performs a fast shutdown, which disconnects all sessions.
func (p *postgresServer) Stop() error { return p.proc.stop(syscall.SIGINT, 60*time.Second) }

func (p *postgresServer) Session(ctx context.Context) (Session, error) {
	conn, err := p.connect(ctx)
	if err != nil {
		return nil, err
	}
	return newPostgresSession(ctx, conn, p.lists)
}
