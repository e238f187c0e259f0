// Package kafkatest runs Apache Kafka for tests: one process per broker in KRaft mode, on loopback ports.
//
// It needs Java 25 or newer and Maven. The first test downloads the artifacts that pom.xml names into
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
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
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

// Broker is one broker of a Kafka cluster.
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
	return StartCluster(t, 1)[0]
}

// StartCluster is like Start, but starts a cluster of n brokers.
func StartCluster(t testing.TB, n int) []*Broker {
	t.Helper()
	requirePrograms(t)

	controllers := make([]string, n)
	for i := range controllers {
		controllers[i] = freeport.Addr()
	}

	brokers := make([]*Broker, n)
	errs := make([]error, n)
	var starting sync.WaitGroup
	for i := range brokers { // No broker is ready before most controllers run.
		starting.Go(func() { brokers[i], errs[i] = start(i+1, controllers) })
	}
	starting.Wait()

	for _, b := range brokers {
		if b != nil {
			t.Cleanup(func() { b.remove(t) })
		}
	}
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	return brokers
}

// Launch starts a broker without topics for a program that is not a test. The caller must call Close.
func Launch() (*Broker, error) { return start(1, []string{freeport.Addr()}) }

// PID returns the process ID of a running broker.
func (b *Broker) PID() int { return b.process.Pid }

// Dir returns the directory that holds the broker's files.
func (b *Broker) Dir() string { return b.dir }

// Close kills the broker and removes its files.
func (b *Broker) Close() error {
	b.Kill()
	return os.RemoveAll(b.dir)
}

func (b *Broker) remove(t testing.TB) {
	if t.Failed() {
		t.Log(b.LogTail())
	}
	if err := b.Close(); err != nil {
		t.Error(err)
	}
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
		s.broker, s.err = Launch()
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

// start starts the broker with the given ID. controllers has the address for each ID, starting at 1.
func start(id int, controllers []string) (*Broker, error) {
	home, err := install()
	if err != nil {
		return nil, fmt.Errorf("install Kafka: %w", err)
	}

	dir, err := os.MkdirTemp("", "kafkatest")
	if err != nil {
		return nil, err
	}
	b := &Broker{
		Addr:       freeport.Addr(),
		SecureAddr: freeport.Addr(),
		CAFile:     filepath.Join(dir, "ca.pem"),
		CertFile:   filepath.Join(dir, "client.pem"),
		KeyFile:    filepath.Join(dir, "client.key"),
		dir:        dir,
		home:       home,
	}

	err = errors.Join(
		os.CopyFS(filepath.Join(dir, "data"), os.DirFS(filepath.Join(home, "data"))),
		setNodeID(dir, id), writeConfig(dir, b.Addr, b.SecureAddr, id, controllers), writeCertificates(dir))
	if err == nil {
		err = b.run()
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return b, nil
}

// setNodeID adapts a copy of the formatted data directory, which belongs to the broker with the ID 1.
func setNodeID(dir string, id int) error {
	path := filepath.Join(dir, "data", "meta.properties")
	old, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("node.id=%d\n", id)
	for line := range strings.Lines(string(old)) {
		// Kafka generates a missing directory ID.
		if !strings.HasPrefix(line, "node.id=") && !strings.HasPrefix(line, "directory.id=") {
			text += line
		}
	}
	return os.WriteFile(path, []byte(text), 0o600)
}

func writeConfig(dir, plaintext, secure string, id int, controllers []string) error {
	var voters []string
	for i, addr := range controllers {
		voters = append(voters, fmt.Sprintf("%d@%s", i+1, addr))
	}
	values := map[string]string{
		"plaintext":  plaintext,
		"secure":     secure,
		"user":       User,
		"password":   Password,
		"id":         fmt.Sprint(id),
		"controller": controllers[id-1],
		"voters":     strings.Join(voters, ","),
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
	cmd.Dir = b.dir
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if b.lifeline, err = cmd.StdinPipe(); err != nil {
		return err
	}

	if err := cmd.Start(); err != nil {
		return err
	}
	b.process = cmd.Process

	if err := b.waitUntilReady(); err != nil {
		b.Kill()
		return fmt.Errorf("start Kafka: %w\n%s", err, b.LogTail())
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

// LogTail returns the end of the broker's log.
func (b *Broker) LogTail() string {
	return "Kafka's log ends with:\n" + testenv.LogTail(filepath.Join(b.dir, "log"))
}
