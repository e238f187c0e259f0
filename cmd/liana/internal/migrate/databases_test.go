package migrate_test

import (
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// databaseServer is a MariaDB or PostgreSQL process with a temporary data directory.
type databaseServer struct {
	t       testing.TB
	scheme  string
	addr    string
	command func() *exec.Cmd
	running *exec.Cmd
}

// serviceAccount returns attributes that run a process as "nobody", because database servers refuse to
// run as root. It makes that user the owner of dir. It returns nil if the test is not running as root.
func serviceAccount(t testing.TB, dir string) *syscall.SysProcAttr {
	t.Helper()
	if os.Getuid() != 0 {
		return nil
	}
	account, err := user.Lookup("nobody")
	if err != nil {
		t.Skipf("no account to run a database server under: %v", err)
	}
	uid, _ := strconv.Atoi(account.Uid)
	gid, _ := strconv.Atoi(account.Gid)
	if err := os.Chown(dir, uid, gid); err != nil {
		t.Fatal(err)
	}
	return &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
}

// databaseDir returns a temporary directory that, unlike t.TempDir, other users can access.
func databaseDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "liana-db-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func runTool(t testing.TB, command *exec.Cmd) {
	t.Helper()
	if out, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command.Path, err, out)
	}
}

// startMariaDB starts a MariaDB server in the time zone +05:30.
func startMariaDB(t testing.TB) *databaseServer {
	t.Helper()
	binary := testenv.Program(t, "mariadbd")
	dir := databaseDir(t)
	attrs := serviceAccount(t, dir)
	data := filepath.Join(dir, "data")
	install := exec.Command("mariadb-install-db", "--no-defaults", "--auth-root-authentication-method=normal",
		// At startup, MariaDB deletes all temporary tables in tmpdir.
		"--skip-test-db", "--datadir="+data, "--tmpdir="+dir)
	install.SysProcAttr, install.Dir = attrs, dir
	runTool(t, install)
	s := &databaseServer{t: t, scheme: "mysql", addr: freeport.Addr()}
	_, port, _ := strings.Cut(s.addr, ":")
	s.command = func() *exec.Cmd {
		c := exec.Command(binary, "--no-defaults", "--datadir="+data, "--socket="+filepath.Join(dir, "socket"),
			"--port="+port,
			"--bind-address=127.0.0.1", "--default-time-zone=+05:30", "--innodb-flush-log-at-trx-commit=1",
			"--sql-mode=",
			"--innodb-buffer-pool-size=64M", "--performance-schema=off", "--skip-log-bin", "--tmpdir="+dir)
		c.SysProcAttr, c.Dir = attrs, dir
		return c
	}
	s.start()
	t.Cleanup(s.stop)
	s.exec("root", "", "CREATE DATABASE shop CHARACTER SET utf8mb4",
		"CREATE USER app@'%' IDENTIFIED BY '"+strings.ReplaceAll(clitest.SourcePassword, "'", "''")+"'",
		"GRANT SELECT ON shop.* TO app@'%'", "GRANT SLAVE MONITOR ON *.* TO app@'%'")
	return s
}

// startPostgres starts a PostgreSQL server in the time zone +05:30.
func startPostgres(t testing.TB) *databaseServer {
	t.Helper()
	testenv.SkipInGate(t, "the test needs PostgreSQL")
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if path, err := exec.LookPath("initdb"); err == nil {
		found = append(found, path)
	}
	if len(found) == 0 {
		t.Skip("PostgreSQL is not installed (package postgresql)")
	}
	return startPostgresIn(t, filepath.Dir(found[len(found)-1]))
}

// startPostgresIn is like startPostgres for the programs in a directory.
func startPostgresIn(t testing.TB, bin string) *databaseServer {
	t.Helper()
	dir := databaseDir(t)
	attrs := serviceAccount(t, dir)
	data := filepath.Join(dir, "data")
	password := filepath.Join(dir, "password")
	if err := os.WriteFile(password, []byte(clitest.SourcePassword), 0o644); err != nil {
		t.Fatal(err)
	}
	install := exec.Command(filepath.Join(bin, "initdb"), "-D", data, "-U", "root", "-A", "scram-sha-256",
		"--pwfile="+password,
		"-E", "UTF8", "--locale=C", "--no-sync")
	install.SysProcAttr, install.Dir = attrs, dir
	runTool(t, install)
	s := &databaseServer{t: t, scheme: "postgres", addr: freeport.Addr()}
	_, port, _ := strings.Cut(s.addr, ":")
	s.command = func() *exec.Cmd {
		c := exec.Command(filepath.Join(bin, "postgres"), "-D", data, "-p", port, "-c", "listen_addresses=127.0.0.1",
			"-c", "unix_socket_directories=", "-c", "fsync=off", "-c", "timezone=Asia/Kolkata",
			"-c", "wal_level=logical")
		c.SysProcAttr, c.Dir = attrs, dir
		return c
	}
	s.start()
	t.Cleanup(s.stop)
	s.exec("root", "postgres", "CREATE DATABASE shop")
	return s
}

func (s *databaseServer) start() {
	s.t.Helper()
	s.running = s.command()
	if err := s.running.Start(); err != nil {
		s.t.Fatal(err)
	}
	clitest.Poll.UntilSuccess(s.t, s.scheme+" has started", func() error {
		db, err := s.open("root", s.scheme) // Each server has a database with this name.
		if err == nil {
			_ = db.Close()
		}
		return err
	})
}

// stop terminates the server without a clean shutdown.
func (s *databaseServer) stop() {
	_ = s.running.Process.Signal(syscall.SIGQUIT)
	if s.scheme == "mysql" {
		_ = s.running.Process.Kill()
	}
	_ = s.running.Wait()
}

func (s *databaseServer) url(account, database string) string {
	return fmt.Sprintf("%s://%s@%s/%s", s.scheme, account, s.addr, database)
}

// open connects directly through the driver, without package sqltable.
func (s *databaseServer) open(account, database string) (*sql.DB, error) {
	if s.scheme == "postgres" {
		config, err := pgx.ParseConfig(s.url(account, database) + "?sslmode=disable")
		if err != nil {
			return nil, err
		}
		config.Password = clitest.SourcePassword
		return pingOrClose(stdlib.OpenDB(*config))
	}
	config := mysql.NewConfig()
	config.User, config.Net, config.Addr, config.DBName = account, "tcp", s.addr, database
	config.Logger, config.MultiStatements = new(mysql.NopLogger), true
	connector, err := mysql.NewConnector(config)
	if err != nil {
		return nil, err
	}
	return pingOrClose(sql.OpenDB(connector))
}

func pingOrClose(db *sql.DB) (*sql.DB, error) {
	if err := db.Ping(); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// exec runs statements one after the other.
func (s *databaseServer) exec(account, database string, statements ...string) {
	s.t.Helper()
	if database == "" {
		database = "mysql"
	}
	db, err := s.open(account, database)
	if err != nil {
		s.t.Fatal(err)
	}
	defer db.Close()
	for _, statement := range statements {
		if _, err := db.Exec(statement); err != nil {
			s.t.Fatalf("%.200s: %v", statement, err)
		}
	}
}
