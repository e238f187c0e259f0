// Package debeziumtest runs the Debezium engine for tests, and a MySQL server whose changes it can capture.
//
//	db := debeziumtest.StartMySQL(t)
//	db.Exec(t, "CREATE TABLE likes (…)", "INSERT INTO likes …")
//	broker := kafkatest.Shared(t)
//	topic := debeziumtest.Capture(t, broker.Addr, db.Source, "likes")
//	// liana import debezium db.URL() --brokers broker.Addr --topic topic --table likes …
//
// It needs a JDK (17 or newer) and Maven. The first test downloads the artifacts that pom.xml names
// into the directory liana in the user's cache directory. No process outlives the test process.
package debeziumtest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	_ "embed"
	"fmt"
	"hash/crc32"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/lianadb/liana/server/testenv"
)

// Partitions is the number of partitions of each topic.
const Partitions = 4

const startTimeout = 3 * time.Minute

var (
	//go:embed pom.xml
	pom string
	//go:embed Engine.java
	engineSource string
)

// Source is a database, with an account that may replicate it. PostgreSQL needs wal_level=logical.
type Source struct {
	Scheme                         string // "mysql" or "postgres"
	Addr, Database, User, Password string
}

// Capture starts a connector for a table, which must not be empty, and returns its new topic. It
// returns once the snapshot has begun to arrive, so every later write causes a change event. Each
// property has the form NAME=VALUE and overrides a setting. The connector stops when the test ends.
func Capture(t testing.TB, broker string, source Source, table string, properties ...string) (topic string) {
	t.Helper()
	schema := source.Database
	if source.Scheme == "postgres" {
		schema = "public"
	}
	return CaptureShards(t, broker, []Source{source}, schema+"."+table, properties...)
}

// CaptureShards is like Capture, but starts a connector for each source, and routes all events to one topic.
// tables is a regular expression for "SCHEMA.TABLE".
func CaptureShards(t testing.TB, broker string, sources []Source, tables string, properties ...string) (topic string) {
	t.Helper()
	for _, program := range []string{"java", "javac", "mvn"} {
		testenv.Program(t, program)
	}
	home, err := install()
	if err != nil {
		t.Fatalf("install Debezium: %v", err)
	}

	topic = "changes-" + rand.Text()
	client, err := kgo.NewClient(kgo.SeedBrokers(broker), kgo.DisableClientMetrics())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	admin := kadm.NewClient(client)
	if _, err := admin.CreateTopic(t.Context(), Partitions, 1, nil, topic); err != nil {
		t.Fatal(err)
	}
	client.AddConsumeTopics(topic)

	for _, source := range sources {
		name := "db" + strings.ToLower(rand.Text()[:10])
		settings := writeSettings(t, name, source, tables, topic, properties)
		start(t, "Debezium", tempDir(t), testenv.JavaCommand(home, "Engine", broker, settings), func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return slices.ContainsFunc(client.PollFetches(ctx).Records(), func(r *kgo.Record) bool {
				return bytes.Contains(r.Value, []byte(name)) // Each event names its connector.
			})
		})
	}

	return topic
}

// writeSettings returns the path of a new file with the properties of a connector.
func writeSettings(t testing.TB, name string, source Source, tables, topic string, properties []string) string {
	connector := "mysql.MySqlConnector"
	if source.Scheme == "postgres" {
		connector = "postgresql.PostgresConnector"
	}

	host, port, _ := net.SplitHostPort(source.Addr)
	return testenv.WriteFile(t, "connector.properties", strings.Join(append([]string{
		"name=" + name, "topic.prefix=" + name, "connector.class=io.debezium.connector." + connector,
		"database.hostname=" + host, "database.port=" + port, "database.user=" + source.User,
		"database.password=" + source.Password, "table.include.list=" + tables,
		"transforms=route", "transforms.route.type=org.apache.kafka.connect.transforms.RegexRouter",
		"transforms.route.regex=" + name + "[.]" + tables, "transforms.route.replacement=" + topic,
		"offset.storage=org.apache.kafka.connect.storage.MemoryOffsetBackingStore",
		// MySQL uses these settings. TLS is slow without Java's optimizing compiler, which the tests disable.
		"database.ssl.mode=disabled", "driver.allowPublicKeyRetrieval=true",
		fmt.Sprint("database.server.id=", 2+crc32.ChecksumIEEE([]byte(name))/2), "include.schema.changes=false",
		"schema.history.internal=io.debezium.relational.history.MemorySchemaHistory",
		// PostgreSQL uses these settings.
		"database.dbname=" + source.Database, "plugin.name=pgoutput", "slot.name=" + name,
		"publication.name=" + name, "publication.autocreate.mode=filtered",
	}, properties...), "\n"))
}

// install returns a cached directory with the compiled Engine.java, and with its libraries in lib.
func install() (string, error) {
	name := fmt.Sprintf("debezium-%.8x", sha256.Sum256([]byte(pom+engineSource)))
	return testenv.Cached(name, func(dir string) error {
		err := cmp.Or(os.WriteFile(filepath.Join(dir, "Engine.java"), []byte(engineSource), 0o600),
			testenv.DownloadJars(dir, pom))
		if err != nil {
			return err
		}
		return testenv.Run(dir, "javac", "-proc:none", "-cp", "lib/*", "Engine.java")
	})
}

// tempDir returns a directory whose path, unlike that of t.TempDir, is short enough for a socket.
func tempDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "debeziumtest")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// start runs a server in dir until the test ends, and waits until it is ready.
func start(t testing.TB, name, dir string, args []string, ready func() bool) {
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
			t.Logf("%s's log ends with:\n%s", name, testenv.LogTail(log.Name()))
		}
	})

	for timeout := time.After(startTimeout); !ready(); {
		select {
		case <-exited:
			t.Fatalf("%s exited", name)
		case <-timeout:
			t.Fatalf("%s is not ready after %s", name, startTimeout)
		case <-time.After(100 * time.Millisecond):
		}
	}
}
