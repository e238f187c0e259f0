// Package mysqltest runs a MySQL server for tests. No process outlives the test process.
package mysqltest

import (
	"crypto/sha256"
	"database/sql"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// Password is the password of the account in Server.URL. It belongs in LIANA_SOURCE_PASSWORD.
const Password = "p'a:ss/w@rd"

const startTimeout = 3 * time.Minute

// Server is a MySQL server with the empty database "shop". Its time zone is UTC.
type Server struct {
	// Addr is "host:port".
	Addr string
	// DB is connected to the database with all permissions.
	DB *sql.DB
}

// Start starts a server and stops it when the test ends. It skips the test under "go test -short",
// or if MySQL is not installed. .ci/deps names the program oracle-mysqld, because mysqld is MariaDB.
func Start(t testing.TB) *Server {
	t.Helper()
	binary, err := filepath.EvalSymlinks(testenv.Program(t, "oracle-mysqld"))
	if err != nil {
		t.Fatal(err)
	}

	command := []string{
		binary, "--no-defaults", "--innodb-redo-log-capacity=32M", "--innodb-buffer-pool-size=128M",
		"--innodb-doublewrite=off", "--performance-schema=off", "--innodb-use-native-aio=off",
	}
	if os.Getuid() == 0 {
		command = append(command, "--user=root")
	}

	version, err := exec.Command(binary, "--version").Output()
	if err != nil {
		t.Fatal(err)
	}

	// Initializing a data directory takes much longer than copying it.
	home, err := testenv.Cached(fmt.Sprintf("mysql-%.8x", sha256.Sum256(version)), func(dir string) error {
		return testenv.Run(dir, append(slices.Clone(command), "--initialize-insecure", "--datadir="+dir+"/data")...)
	})
	dir := tempDir(t)
	if err == nil {
		err = os.CopyFS(dir, os.DirFS(home))
	}
	if err != nil {
		t.Fatalf("initialize MySQL: %v", err)
	}

	s := &Server{Addr: freeport.Addr()}
	s.DB = s.open(t)

	setup := testenv.WriteFile(t, "init.sql", fmt.Sprintf(`CREATE DATABASE shop;
CREATE USER app IDENTIFIED BY %q;
GRANT SELECT ON shop.* TO app;
GRANT REPLICATION CLIENT ON *.* TO app;
`, Password))

	host, port, _ := net.SplitHostPort(s.Addr)
	start(t, dir, append(command, "--datadir="+dir+"/data", "--socket="+dir+"/socket", "--tmpdir="+dir,
		"--bind-address="+host, "--port="+port, "--mysqlx=off", "--init-file="+setup, "--default-time-zone=+00:00",
		"--server-id="+port, "--skip-log-bin", "--innodb-flush-log-at-trx-commit=0"),
		func() bool { return s.DB.Ping() == nil })
	return s
}

func (s *Server) open(t testing.TB) *sql.DB {
	t.Helper()
	config := mysql.NewConfig()
	config.User = "root"
	config.Net = "tcp"
	config.Addr = s.Addr
	config.DBName = "shop"
	config.Logger = new(mysql.NopLogger)
	config.InterpolateParams = true
	connector, err := mysql.NewConnector(config)
	if err != nil {
		t.Fatal(err)
	}
	db := sql.OpenDB(connector)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// URL returns the address of the database for the liana command, with an account that can only read.
func (s *Server) URL() string { return "mysql://app@" + s.Addr + "/shop" }

// Exec runs statements one after the other.
func (s *Server) Exec(t testing.TB, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := s.DB.Exec(statement); err != nil {
			t.Fatalf("%.200s: %v", statement, err)
		}
	}
}

// tempDir returns a directory whose path, unlike that of t.TempDir, is short enough for a socket.
func tempDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "mysqltest")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// start runs a server in dir until the test ends, and waits until it is ready.
func start(t testing.TB, dir string, args []string, ready func() bool) {
	t.Helper()
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()

	cmd := exec.Command("sh", append([]string{"-c", testenv.Watchdog, dir}, args...)...)
	cmd.Dir = dir
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	lifeline, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}

	exited := make(chan struct{})
	go func() {
		_, _ = cmd.Process.Wait()
		close(exited)
	}()

	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // The group includes the watchdog.
		<-exited
		_ = lifeline.Close()
		if t.Failed() {
			t.Logf("MySQL's log ends with:\n%s", testenv.LogTail(log.Name()))
		}
	})

	for timeout := time.After(startTimeout); !ready(); {
		select {
		case <-exited:
			t.Fatal("MySQL exited")
		case <-timeout:
			t.Fatalf("MySQL is not ready after %s", startTimeout)
		case <-time.After(100 * time.Millisecond):
		}
	}
}
