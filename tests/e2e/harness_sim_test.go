package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/simtest"
	"github.com/lianadb/liana/server/testenv"
)

// simulation is set while a test runs inside simulate.
var simulation *simtest.Cluster

// simulate runs a test on a fake clock. The harness then starts simulated nodes instead of processes.
// The test must connect to them with dialNode or newHTTPClient. It cannot pause a node or use other
// programs. See package simtest.
func simulate(t *testing.T, test func(*testing.T)) {
	t.Helper()
	defer func() { simulation = nil }()
	simtest.Run(t, func(t *testing.T, c *simtest.Cluster) {
		simulation = c
		test(t)
	})
}

// dialNode connects to a port of a process or of a simulated node.
func dialNode(ctx context.Context, addr string) (net.Conn, error) {
	if simulation != nil {
		return simulation.Network.Dial(ctx, addr)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// newHTTPClient returns a client that calls dialNode for each request.
func newHTTPClient() *http.Client {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return dialNode(ctx, addr) }
	return &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
}

// simulatedProcess is the part of a process that replaces the operating system's process.
type simulatedProcess struct {
	// running is cleared on exit, because it refers to all the memory of the node.
	running atomic.Pointer[simtest.Process]
}

// launchSimulated is launchWith for a simulated node. It supports only the start command.
func launchSimulated(t *testing.T, env, args []string) *process {
	t.Helper()
	getenv := func(name string) string {
		for _, variable := range env {
			if value, ok := strings.CutPrefix(variable, name+"="); ok {
				return value
			}
		}
		return os.Getenv(name)
	}
	// The default memory budget is a share of the machine, but all simulated nodes run in one process.
	code, yaml, stderr := runInProcess(slices.Concat([]string{"config", "--memory", "256MiB"}, args[1:])...)
	cfg := node.DefaultConfig()
	if err := cfg.DecodeYAML([]byte(yaml)); err != nil || code != exitOK || args[0] != "start" {
		t.Fatalf("cannot simulate lianad %v: %v %s", args, err, stderr)
	}
	configureHost(&cfg.Host, getenv)
	if diskFree := cfg.Host.DiskFree; diskFree != nil { // The node runs in a copy of its data directory.
		cfg.Host.DiskFree = func(string) (uint64, error) { return diskFree(cfg.DataDir) }
	}
	cfg.Host.WrapRemote = newUnreliableRemote
	lines := make(chan string, 3)
	cfg.Host.OnEmpty = func(info node.Info) { lines <- "liana empty " + startupFields(info, cfg.DataDir) }
	exited := make(chan struct{})
	p := &process{t: t, lines: lines, stderr: new(testenv.Buffer), exited: exited}
	p.startup = testenv.NewStartup(lines, exited)
	m := simulation.Machine(cmp.Or(getenv(proxyNameEnv), cfg.DataDir))
	m.Config, m.Log = cfg, p.stderr
	running := m.Start()
	p.simulated = new(simulatedProcess)
	p.simulated.running.Store(running)
	go printStartupLines(running, cfg.DataDir, lines)
	go func() {
		err := running.Wait()
		if err != nil {
			fmt.Fprintf(p.stderr, "time=%s lianad: %v\n", time.Now().Format(historyTimeFormat), err)
		}
		p.exitCode = func() int { return exitCodeOf(err) }
		p.simulated.running.Store(nil)
		close(exited)
	}()
	p.killAtCleanup(args)
	return p
}

func printStartupLines(p *simtest.Process, dataDir string, lines chan<- string) {
	n, err := p.Node()
	if err != nil {
		return
	}
	fields := startupFields(n.Info(), dataDir)
	if bootstrapping, _ := n.WaitJoined(context.Background()); bootstrapping {
		lines <- "liana waiting " + fields
	}
	if n.WaitReady(context.Background()) == nil {
		lines <- "liana ready " + fields
	}
}

func startupFields(info node.Info, dataDir string) string {
	return fmt.Sprintf("grpc=%s http=%s resp=%s peer=%s data-dir=%s shards=%d",
		info.GRPCAddr, info.HTTPAddr, info.RESPAddr, info.PeerAddr, dataDir, info.InitialShards)
}

func exitCodeOf(err error) int {
	switch {
	case err == nil:
		return exitOK
	case errors.Is(err, simtest.ErrKilled):
		return -1
	case errors.Is(err, node.ErrRequestsAborted):
		return exitForced
	case errors.As(err, new(node.ConfigError)):
		return exitUsage
	}
	return exitFailed
}

func (s *simulatedProcess) signal(signal syscall.Signal) error {
	running := s.running.Load()
	if running == nil {
		return os.ErrProcessDone
	}
	switch signal {
	case syscall.SIGKILL, syscall.SIGQUIT:
		running.Kill()
	case syscall.SIGTERM, syscall.SIGINT:
		running.Stop()
	default:
		return fmt.Errorf("cannot simulate the signal %q", signal)
	}
	return nil
}

// simulatedFaults implements faultController for simulated nodes.
type simulatedFaults struct {
	mu    sync.Mutex
	hosts map[string]hostFaults
}

func (*simulatedFaults) env(name string) []string { return []string{proxyNameEnv + "=" + name} }
func (*simulatedFaults) register(_, _ string)     {}
func (*simulatedFaults) heal()                    { simulation.Network.Heal() }
func (*simulatedFaults) reset(one, other string)  { simulation.Network.Reset(one, other) }

func (*simulatedFaults) set(from, to string, f linkFault) {
	link := simtest.Link{
		Blocked: f.blocked, Delay: f.delay, Rate: f.rate, DialBlocked: f.dialBlocked, PortBlocked: f.portBlocked,
	}
	if f.dropped {
		link.Loss = 1
	}
	simulation.Network.SetLink(from, to, link)
}

func (s *simulatedFaults) setHostFaults(name string, change func(*hostFaults)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.hosts[name]
	faults := old
	change(&faults)
	s.hosts[name] = faults

	m := simulation.Machine(name)
	m.SetClockOffset(faults.skew)
	if faults.stalled != old.stalled || faults.diskDelay != old.diskDelay { // Tests also call SetDiskFault directly.
		m.SetDiskFault(simtest.DiskFault{Paused: faults.stalled, SyncDelay: faults.diskDelay})
	}
}
