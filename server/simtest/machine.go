package simtest

import (
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/server/node"
)

// ErrKilled is the result of a process that was killed or lost power.
var ErrKilled = errors.New("the process was killed")

// Machine has a wall clock and a place in the network. It runs one process at a time.
type Machine struct {
	Name string
	// Config configures the next process. It starts with the defaults, the machine's own addresses and a
	// data directory. That directory is up to date only while no process is running.
	Config node.Config
	// Log, if non-nil, receives the log of the next process.
	Log io.Writer
	// WrapDial, if non-nil, lets a test observe or redirect the connections that the next process opens.
	WrapDial func(DialFunc) DialFunc

	cluster     *Cluster
	clockOffset atomic.Int64
	diskState   atomic.Pointer[diskState]
	process     atomic.Pointer[Process]
}

// DialFunc opens a connection to a host:port address.
type DialFunc = func(ctx context.Context, addr string) (net.Conn, error)

func newMachine(c *Cluster, name string) *Machine {
	cfg := node.DefaultConfig()
	cfg.DataDir = filepath.Join(c.dir, "data-"+name)
	cfg.Memory = 256 << 20 // The default is a share of the machine, but all nodes run in one process.
	for _, addr := range []*string{&cfg.GRPCAddr, &cfg.HTTPAddr, &cfg.RESPAddr, &cfg.PeerAddr} {
		*addr = c.Network.freeAddr().String()
	}

	m := &Machine{Name: name, Config: cfg, cluster: c}
	m.SetDiskFault(DiskFault{})
	return m
}

// SetClockOffset sets how far the wall clock is ahead of the true time. The offset takes effect at
// once and outlasts restarts. It does not affect the monotonic clock.
func (m *Machine) SetClockOffset(offset time.Duration) { m.clockOffset.Store(int64(offset)) }

func (m *Machine) clock() clock.Source {
	system := clock.System()
	return func() (time.Time, time.Duration) {
		wall, monotonic := system()
		return wall.Add(time.Duration(m.clockOffset.Load())), monotonic
	}
}

// Process returns the latest process, or nil before the first call of Start.
func (m *Machine) Process() *Process { return m.process.Load() }

// Process is one run of a node. Its methods are safe for concurrent use.
//
// Goroutines cannot be killed. A crash therefore disconnects the node from the network, the log and
// the data directory. The node then shuts down in the background, which has no visible effect.
type Process struct {
	machine  *Machine
	endpoint *endpoint
	disk     *disk
	stop     context.CancelFunc

	started chan struct{} // closed after node is set
	node    *node.Node

	exitOnce sync.Once
	exited   chan struct{} // closed after err is set
	err      error
}

// Start starts a process without waiting for it. The previous process must have exited.
func (m *Machine) Start() *Process {
	c := m.cluster
	cfg := m.Config
	d, err := loadDisk(cfg.DataDir, c.dir)
	if err != nil {
		c.t.Fatalf("load the disk of node %s: %v", m.Name, err)
	}

	ctx, stop := context.WithCancel(context.Background())
	p := &Process{
		machine:  m,
		endpoint: c.Network.attach(m.Name),
		disk:     d,
		stop:     stop,
		started:  make(chan struct{}),
		exited:   make(chan struct{}),
	}

	cfg.DataDir, cfg.Host.FS = d.workDir, d.fs()
	cfg.Host.WrapEngine = func(e node.Engine) node.Engine { return faultyEngine{e, m, p.exited} }
	cfg.Host.Listen = p.endpoint.listen
	cfg.Host.Dial = p.endpoint.dial
	if m.WrapDial != nil {
		cfg.Host.Dial = m.WrapDial(p.endpoint.dial)
	}
	cfg.Host.DialKafka = p.endpoint.dial
	cfg.Host.Clock = m.clock()
	if cfg.Host.DiskFree == nil {
		cfg.Host.DiskFree = func(string) (uint64, error) { return 1 << 40, nil }
	}
	if m.Log != nil {
		cfg.Host.Logger = node.NewLogger(cfg, processLog{m.Log, p.exited})
	}

	m.process.Store(p)
	c.running.Go(func() {
		p.exit(p.run(ctx, cfg), false, 100)
		if err := d.release(); err != nil {
			c.t.Errorf("release the disk of node %s: %v", m.Name, err)
		}
	})
	return p
}

func (p *Process) run(ctx context.Context, cfg node.Config) error {
	unlessStopped := func(err error) error {
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			return nil
		}
		return err
	}
	n, err := node.Start(ctx, cfg)
	if err != nil {
		return unlessStopped(err)
	}
	p.node = n
	close(p.started)
	failure := unlessStopped(n.Wait(ctx))
	return errors.Join(failure, n.Close())
}

func (p *Process) exit(result error, powerOff bool, keepPercent int) {
	p.exitOnce.Do(func() {
		// Disconnect first, so that the node cannot acknowledge a write that the saved disk lacks.
		p.endpoint.close(powerOff)
		if err := p.disk.save(keepPercent); err != nil {
			p.machine.cluster.t.Errorf("save the disk of node %s: %v", p.machine.Name, err)
		}
		p.err = result
		close(p.exited)
		p.stop()
	})
}

// Node waits until the node has started. It returns an error if the process exits first.
func (p *Process) Node() (*node.Node, error) {
	select {
	case <-p.started:
		return p.node, nil
	case <-p.exited:
		return nil, errors.Join(node.ErrClosed, p.err)
	}
}

// WaitReady waits until the node serves requests. It kills a process that is not ready within two minutes.
func (p *Process) WaitReady() error {
	defer time.AfterFunc(2*time.Minute, p.Kill).Stop()
	n, err := p.Node()
	if err != nil {
		return err
	}
	return n.WaitReady(context.Background())
}

// Wait waits until the process has exited. It returns nil after a graceful shutdown.
func (p *Process) Wait() error {
	<-p.exited
	return p.err
}

// Stop begins a graceful shutdown, as SIGTERM does.
func (p *Process) Stop() { p.stop() }

// Kill ends the process at once, as SIGKILL does. Its connections are closed, and unsynced data survives.
func (p *Process) Kill() { p.exit(ErrKilled, false, 100) }

// CutPower ends the process at once. Each block and directory entry that Pebble has not synced survives
// with a probability of keepPercent. The machine sends nothing until it starts another process.
func (p *Process) CutPower(keepPercent int) { p.exit(ErrKilled, true, keepPercent) }

// BeforeDiskWrite makes Pebble call hook before every write, sync or change of a directory. The hook
// may call Kill or CutPower to crash in the middle of a write. It must not sleep.
func (p *Process) BeforeDiskWrite(hook func(path string)) { p.disk.hook.Store(&hook) }

// processLog discards what a node logs after its process has exited.
type processLog struct {
	w      io.Writer
	exited <-chan struct{}
}

func (l processLog) Write(b []byte) (int, error) {
	select {
	case <-l.exited:
		return len(b), nil
	default:
		return l.w.Write(b)
	}
}
