package debeziumtest

import (
	"crypto/sha256"
	"database/sql"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// Password is the password of the account in MySQL.URL. It belongs in LIANA_SOURCE_PASSWORD.
const Password = "p'a:ss/w@rd"

// MySQL is a MySQL server with a binary log and the empty database "shop". Its time zone is UTC, and its
// server_id is its port.
type MySQL struct {
	Source Source
	// DB is connected to the database with all permissions.
	DB *sql.DB
}

// StartMySQL starts a server and stops it when the test ends. It skips the test under "go test -short",
// or if MySQL is not installed. .ci/deps names the program oracle-mysqld, because mysqld is MariaDB.
func StartMySQL(t testing.TB) *MySQL {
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

	s := &MySQL{Source: Source{
		Scheme:   "mysql",
		Addr:     freeport.Addr(),
		Database: "shop",
		User:     "debezium",
		Password: Password,
	}}
	s.DB = s.open(t)

	setup := testenv.WriteFile(t, "init.sql", fmt.Sprintf(`CREATE DATABASE shop;
CREATE USER app IDENTIFIED BY %[1]q, debezium IDENTIFIED BY %[1]q;
GRANT SELECT ON shop.* TO app;
GRANT REPLICATION CLIENT ON *.* TO app;
GRANT SELECT, RELOAD, SHOW DATABASES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO debezium;
`, Password))

	host, port, _ := net.SplitHostPort(s.Source.Addr)
	start(t, "MySQL", dir, append(command, "--datadir="+dir+"/data", "--socket="+dir+"/socket", "--tmpdir="+dir,
		"--bind-address="+host, "--port="+port, "--mysqlx=off", "--init-file="+setup, "--default-time-zone=+00:00",
		"--server-id="+port, "--sync-binlog=0", "--innodb-flush-log-at-trx-commit=0"),
		func() bool { return s.DB.Ping() == nil })
	return s
}

func (s *MySQL) open(t testing.TB) *sql.DB {
	t.Helper()
	config := mysql.NewConfig()
	config.User = "root"
	config.Net = "tcp"
	config.Addr = s.Source.Addr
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
func (s *MySQL) URL() string { return "mysql://app@" + s.Source.Addr + "/shop" }

// Exec runs statements one after the other.
func (s *MySQL) Exec(t testing.TB, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := s.DB.Exec(statement); err != nil {
			t.Fatalf("%.200s: %v", statement, err)
		}
	}
}
