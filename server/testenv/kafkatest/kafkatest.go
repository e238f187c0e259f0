// Package kafkatest runs Apache Kafka for tests: one process in KRaft mode, on loopback ports.
//
// It needs Java 17 or newer and Maven. The first test downloads the artifacts that pom.xml names into
// the directory liana in the user's cache directory. A broker never outlives the test process.
package kafkatest

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/lianadb/liana/server/freeport"
	"github.com/lianadb/liana/server/testenv"
)

// These are the credentials for Broker.SecureAddr. They work with PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512.
const (
	User     = "liana"
	Password = "opensesame"
)

const (
	startTimeout = 3 * time.Minute
	idleTimeout  = 15 * time.Second
)

//go:embed server.properties
var serverProperties string

// Broker is a Kafka cluster of one broker.
type Broker struct {
	// Addr accepts connections without TLS or SASL. They have all permissions.
	Addr string
	// SecureAddr requires TLS with a client certificate, and SASL. User has no permissions until a
	// test creates ACLs.
	SecureAddr string
	// These PEM files hold the CA of SecureAddr, and a client certificate with its key.
	CAFile, CertFile, KeyFile string

	dir, home string
	process   *os.Process // nil while the broker is down
	lifeline  io.Closer   // the standard input of testenv.Watchdog
}

// Start starts a broker without topics and stops it when the test ends. It skips the test under
// "go test -short", or if Java or Maven is not installed.
func Start(t testing.TB) *Broker {
	t.Helper()
	requirePrograms(t)
	b, err := start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		b.Kill()
		if t.Failed() {
			t.Log(b.logTail())
		}
		if err := os.RemoveAll(b.dir); err != nil {
			t.Error(err)
		}
	})
	return b
}

// Shared is like Start, but tests that run together or in succession get the same broker, because a
// start takes seconds. Tests must use unique topic names. A test that kills or reconfigures the broker
// must not be parallel, and must restore the broker when it ends.
func Shared(t testing.TB) *Broker {
	t.Helper()
	requirePrograms(t)
	b, err := shared().acquire()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(shared().release)
	return b
}

var shared = sync.OnceValue(func() *sharedBroker { return &sharedBroker{} })

// sharedBroker keeps a broker running until no test has used it for idleTimeout. Even an idle broker
// uses CPU time, and the remaining tests of a package can take minutes.
type sharedBroker struct {
	mu        sync.Mutex
	broker    *Broker // nil if none is running
	err       error   // of a failed start, which is not repeated
	users     int
	idleSince time.Time
}

func (s *sharedBroker) acquire() (*Broker, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.broker == nil && s.err == nil {
		s.broker, s.err = start()
	}
	s.users++
	return s.broker, s.err
}

func (s *sharedBroker) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users--; s.users == 0 {
		s.idleSince = time.Now()
		time.AfterFunc(idleTimeout, s.stopIfIdle)
	}
}

func (s *sharedBroker) stopIfIdle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.broker != nil && s.users == 0 && time.Since(s.idleSince) >= idleTimeout {
		_ = s.broker.lifeline.Close() // The watchdog finishes the cleanup even if this process exits.
		s.broker = nil
	}
}

func requirePrograms(t testing.TB) {
	t.Helper()
	testenv.Program(t, "java")
	testenv.Program(t, "mvn")
}

func start() (*Broker, error) {
	home, err := install()
	if err != nil {
		return nil, fmt.Errorf("install Kafka: %w", err)
	}
	dir, err := os.MkdirTemp("", "kafkatest")
	if err != nil {
		return nil, err
	}
	b := &Broker{
		Addr: freeport.Addr(), SecureAddr: freeport.Addr(), CAFile: filepath.Join(dir, "ca.pem"),
		CertFile: filepath.Join(dir, "client.pem"), KeyFile: filepath.Join(dir, "client.key"),
		dir: dir, home: home,
	}
	err = errors.Join(
		os.CopyFS(filepath.Join(dir, "data"), os.DirFS(filepath.Join(home, "data"))),
		writeConfig(dir, b.Addr, b.SecureAddr, freeport.Addr()), writeCertificates(dir))
	if err == nil {
		err = b.run()
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return b, nil
}

func writeConfig(dir, plaintext, secure, controller string) error {
	values := map[string]string{
		"plaintext": plaintext, "secure": secure, "controller": controller, "user": User, "password": Password,
	}
	text := os.Expand(serverProperties, func(name string) string { return values[name] })
	return os.WriteFile(filepath.Join(dir, "server.properties"), []byte(text), 0o600)
}

// run starts the process and waits until it serves requests.
func (b *Broker) run() error {
	log, err := os.OpenFile(filepath.Join(b.dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	args := testenv.JavaCommand(b.home, "kafka.Kafka", "server.properties")
	cmd := exec.Command("sh", append([]string{"-c", testenv.Watchdog, b.dir}, args...)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = b.dir, log, log, &syscall.SysProcAttr{Setpgid: true}
	if b.lifeline, err = cmd.StdinPipe(); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	b.process = cmd.Process
	if err := b.waitUntilReady(); err != nil {
		b.Kill()
		return fmt.Errorf("start Kafka: %w\n%s", err, b.logTail())
	}
	return nil
}

func (b *Broker) waitUntilReady() error {
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Addr), kgo.DisableClientMetrics())
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	for ; ; time.Sleep(50 * time.Millisecond) {
		if err := client.Ping(ctx); err == nil || ctx.Err() != nil {
			return err
		}
		// A goroutine that waits for the shared broker would be reported as a leak.
		if pid, _ := syscall.Wait4(b.process.Pid, nil, syscall.WNOHANG, nil); pid > 0 {
			return errors.New("the process exited")
		}
	}
}

// Kill ends the broker with SIGKILL and keeps its data. It does nothing if the broker is down.
func (b *Broker) Kill() {
	if b.process == nil {
		return
	}
	_ = syscall.Kill(-b.process.Pid, syscall.SIGKILL) // The group includes the watchdog.
	_, _ = b.process.Wait()
	_ = b.lifeline.Close()
	b.process = nil
}

// Restart starts a killed broker with the same data and addresses, and waits until it serves requests.
// It does nothing if the broker is running.
func (b *Broker) Restart(t testing.TB) {
	t.Helper()
	if b.process != nil {
		return
	}
	if err := b.run(); err != nil {
		t.Fatal(err)
	}
}

func (b *Broker) logTail() string {
	return "Kafka's log ends with:\n" + testenv.LogTail(filepath.Join(b.dir, "log"))
}
