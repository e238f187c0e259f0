package override

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard/internal/diskmon"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
	"github.com/lianadb/liana/kv/shard/internal/transport"
	"github.com/lianadb/liana/proto/clocktest"
)

// The replica under test is a. Its peers are scripted: b and c are voters, and d is a learner.
const idA, idB, idC, idD = "a-1", "b-1", "c-1", "d-1"

const testTimeout = time.Second

// compare runs a scenario on a fake clock, once with the unmodified library and once with the
// overrides, and checks both results.
func compare[T comparable](t *testing.T, what string, unmodified, overridden T, scenario func(*fixture) T) {
	for name, want := range map[string]T{"unmodified": unmodified, "overridden": overridden} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.unmodified = name == "unmodified"
				if got := scenario(f); got != want {
					f.t.Errorf("%s = %v, want %v", what, got, want)
				}
			})
		})
	}
}

// run runs test on a fake clock, using Raft with this package's overrides.
func run(t *testing.T, test func(*fixture)) {
	clocktest.Run(t, func(t *testing.T) { test(newFixture(t)) })
}

type fixture struct {
	interval time.Duration // see Config.Interval

	t          *testing.T
	unmodified bool
	a, b, c, d *peer
	grantVotes atomic.Bool

	disk      *diskmon.Monitor
	store     *failingStore
	log       *raftlog.Log
	stable    *hookedStable
	snapshots *raft.InmemSnapshotStore // used by the unmodified library

	// The remaining fields are set by fixture.start.
	lib              *raft.Raft
	r                *Raft // nil when testing Raft without overrides
	transport        raft.Transport
	heartbeatHandler func(raft.RPC)
}

func testMembers() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{
		{ID: idA, Address: idA}, {ID: idB, Address: idB}, {ID: idC, Address: idC},
		{ID: idD, Address: idD, Suffrage: raft.Nonvoter},
	}}
}

// newFixture prepares a replica whose log holds the configuration as entry 1 of term 1.
func newFixture(t *testing.T) *fixture {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // Let the remaining timeouts expire.
	f := &fixture{
		t: t, disk: diskmon.New(time.Hour), store: &failingStore{Store: kvtest.NewMem(nil)},
		stable: &hookedStable{StableStore: raft.NewInmemStore()}, snapshots: raft.NewInmemSnapshotStore(),
	}
	f.a, f.b, f.c, f.d = f.newPeer(idA), f.newPeer(idB), f.newPeer(idC), f.newPeer(idD)
	f.openLog()
	f.must(f.log.StoreLog(&raft.Log{
		Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(testMembers()),
	}))
	return f
}

func (f *fixture) openLog() {
	var err error
	f.log, err = raftlog.Open(raftlog.NewCommitter(f.store), 1, 1, nil, nil)
	f.must(err)
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// setSnapshot gives the replica a snapshot and discards a log that does not match it.
func (f *fixture) setSnapshot(index, term uint64) {
	f.a.state.written.Store(&snapshot.Applied{
		Index: index, Term: term, Configuration: raft.EncodeConfiguration(testMembers()), ConfigurationIndex: 1,
	})
	_, err := f.snapshots.Create(raft.SnapshotVersionMax, index, term, testMembers(), 1, f.a)
	f.must(err)
	_, _, err = f.log.DiscardStale(index, term)
	f.must(err)
}

// handlerRecorder exposes the library's heartbeat handler without changing any behavior.
type handlerRecorder struct {
	*raft.NetworkTransport
	handler *func(raft.RPC)
}

func (r handlerRecorder) SetHeartbeatHandler(handler func(raft.RPC)) {
	*r.handler = handler
	r.NetworkTransport.SetHeartbeatHandler(handler)
}

// start starts the replica as a follower.
func (f *fixture) start() {
	var err error
	if f.unmodified {
		conf := libraryConfig(idA, testTimeout)
		conf.Logger, f.transport = hclog.NewNullLogger(), handlerRecorder{f.a.NetworkTransport, &f.heartbeatHandler}
		f.lib, err = raft.NewRaft(conf, f.a.state, f.log, f.stable, f.snapshots, f.transport)
		f.must(err)
		f.t.Cleanup(func() { _ = f.lib.Shutdown().Error() })
		return
	}
	f.r, err = Start(Config{
		Shard: 1, Replica: idA, Timeout: testTimeout, Logger: slog.New(slog.DiscardHandler),
		State: f.a.state, Log: f.log, Stable: f.stable, Timers: f.disk.NewTimers(1), Host: f.a.host,
		OpenTerm: func() uint64 { return 0 }, OnStored: func(int) {}, MaxInFlight: func() int { return 1 },
		Interval: func() time.Duration { return f.interval },
		Throttle: func(string) snapshot.Throttle { return snapshot.Throttle{} },
	})
	f.must(err)
	f.t.Cleanup(f.r.Close)
	f.a.overridden.Store(f.r)
	f.lib, f.transport, f.heartbeatHandler = f.r.Raft, f.r.transport, f.r.transport.heartbeatHandler
}

// startAsLeader starts the replica and waits until it leads an idle group.
func (f *fixture) startAsLeader() {
	f.start()
	f.elect()
}

func (f *fixture) elect() {
	f.grantVotes.Store(true)
	<-f.lib.LeaderCh()
	time.Sleep(testTimeout)
}

func (f *fixture) write() error { return f.lib.Apply([]byte("x"), 0).Error() }

// returnsWithin reports whether call returns within d. Otherwise, call keeps running.
func returnsWithin(d time.Duration, call func()) bool {
	done := make(chan struct{})
	go func() { defer close(done); call() }()
	select {
	case <-done:
		return true
	case <-time.After(d):
		return false
	}
}

// peer is a node with one scripted replica, which by default accepts every append.
type peer struct {
	*raft.NetworkTransport
	id         string
	host       *transport.Host
	conns      *transport.Conns
	state      *fakeState
	overridden atomic.Pointer[Raft] // if set, handles the node's traffic instead of the script

	dials      atomic.Int32
	heartbeats atomic.Int64 // coalesced heartbeats received
	down       atomic.Bool  // dials and writes to the peer fail
	blackhole  atomic.Bool  // dials hang until they time out
	hook       atomic.Pointer[func(req any) (resp any)]
}

func (f *fixture) newPeer(id string) *peer {
	p := &peer{id: id, state: &fakeState{store: kvtest.NewMem(nil)}}
	p.state.written.Store(&snapshot.Applied{})
	p.host = transport.NewHost(transport.Config{
		NodeID: kv.NodeOf(id), HeartbeatTimeout: testTimeout, Logger: slog.New(slog.DiscardHandler), Dial: f.dial,
		OnNodeDown: func(string) {}, OnNodeSilent: func(string) {},
		Lookup: func(uint32, string) (transport.Replica, error) {
			if r := p.overridden.Load(); r != nil {
				return r, nil
			}
			return p, nil
		},
	})
	p.conns = p.host.NewConns(1, id)
	p.NetworkTransport = raft.NewNetworkTransport(streamLayer{p.conns}, 3, transport.Timeout, io.Discard)
	f.t.Cleanup(func() { p.Close(); p.host.Close() })
	if id != idA {
		go p.serve(&f.grantVotes)
		go serveAppends(p.conns, func(req any) raft.RPCResponse {
			return raft.RPCResponse{Response: p.respond(raft.RPC{Command: req}, false)}
		})
	}
	return p
}

func (f *fixture) dial(ctx context.Context, node string) (net.Conn, error) {
	p := map[string]*peer{"a": f.a, "b": f.b, "c": f.c, "d": f.d}[node]
	if p.blackhole.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	p.dials.Add(1)
	client, server := net.Pipe()
	go p.host.Accept(server)
	return breakableConn{client, &p.down}, nil
}

type breakableConn struct {
	net.Conn
	down *atomic.Bool
}

func (c breakableConn) Write(b []byte) (int, error) {
	if c.down.Load() {
		c.Close()
	}
	return c.Conn.Write(b)
}

func (p *peer) serve(grantVotes *atomic.Bool) {
	for {
		select {
		case rpc := <-p.Consumer():
			go func() { rpc.Respond(p.respond(rpc, grantVotes.Load()), nil) }()
		case <-p.conns.Context().Done():
			return
		}
	}
}

func (p *peer) respond(rpc raft.RPC, grant bool) any {
	if hook := p.hook.Load(); hook != nil {
		if resp := (*hook)(rpc.Command); resp != nil {
			return resp
		}
	}
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		return &raft.AppendEntriesResponse{Term: req.Term, Success: true}
	case *raft.RequestPreVoteRequest:
		return &raft.RequestPreVoteResponse{Term: req.Term, Granted: grant}
	case *raft.RequestVoteRequest:
		return &raft.RequestVoteResponse{Term: req.Term, Granted: grant}
	case *raft.InstallSnapshotRequest:
		_, err := io.Copy(io.Discard, rpc.Reader)
		return &raft.InstallSnapshotResponse{Term: req.Term, Success: err == nil}
	}
	return &raft.TimeoutNowResponse{}
}

// onRequest installs a hook for Raft RPCs. A non-nil result replaces the default response.
func (p *peer) onRequest(hook func(req any) (resp any)) { p.hook.Store(&hook) }

func (p *peer) onAppend(hook func(*raft.AppendEntriesRequest)) {
	p.onRequest(func(req any) any {
		if req, ok := req.(*raft.AppendEntriesRequest); ok {
			hook(req)
		}
		return nil
	})
}

func (p *peer) Conns() *transport.Conns  { return p.conns }
func (p *peer) Status() transport.Status { return transport.Status{} }
func (p *peer) ReceiveSnapshot(conn net.Conn) {
	_ = p.state.ReceiveSnapshot(conn, func() uint64 { return 0 })
}

func (p *peer) HandleHeartbeat(hb transport.Heartbeat, _ time.Time, result chan<- transport.HeartbeatResult) {
	p.heartbeats.Add(1)
	result <- transport.HeartbeatResult{Term: hb.Term, Success: true}
}

// appendArgs describes an AppendEntries request with the given number of entries.
type appendArgs struct{ term, prevIndex, prevTerm, entries, commit uint64 }

func (a appendArgs) request(from string) *raft.AppendEntriesRequest {
	req := &raft.AppendEntriesRequest{
		RPCHeader: rpcHeader(from), Term: a.term, PrevLogEntry: a.prevIndex, PrevLogTerm: a.prevTerm,
		LeaderCommitIndex: a.commit,
	}
	for i := range a.entries {
		req.Entries = append(req.Entries, &raft.Log{Index: a.prevIndex + 1 + i, Term: a.term})
	}
	return req
}

// The following methods send a request to the replica under test and report whether it succeeded.

func (p *peer) append(args appendArgs) bool {
	var resp raft.AppendEntriesResponse
	return p.AppendEntries(idA, idA, args.request(p.id), &resp) == nil && resp.Success
}

func (p *peer) preVote(term, lastIndex uint64) bool {
	var resp raft.RequestPreVoteResponse
	req := &raft.RequestPreVoteRequest{RPCHeader: rpcHeader(p.id), Term: term, LastLogIndex: lastIndex, LastLogTerm: 1}
	return p.RequestPreVote(idA, idA, req, &resp) == nil && resp.Granted
}

func (p *peer) vote(term, lastIndex uint64) bool {
	var resp raft.RequestVoteResponse
	req := &raft.RequestVoteRequest{
		RPCHeader: rpcHeader(p.id), Term: term, LastLogIndex: lastIndex, LastLogTerm: 1, LeadershipTransfer: true,
	}
	return p.RequestVote(idA, idA, req, &resp) == nil && resp.Granted
}

// install sends a snapshot whose one-byte body arrives after delay.
func (p *peer) install(index, term uint64, delay time.Duration) bool {
	var resp raft.InstallSnapshotResponse
	req := &raft.InstallSnapshotRequest{
		RPCHeader: rpcHeader(p.id), SnapshotVersion: raft.SnapshotVersionMax, Term: term, LastLogIndex: index,
		LastLogTerm:   term,
		Configuration: raft.EncodeConfiguration(testMembers()), ConfigurationIndex: 1, Size: 1,
	}
	return p.InstallSnapshot(idA, idA, req, &resp, delayedByte(delay)) == nil && resp.Success
}

type delayedByte time.Duration

func (d delayedByte) Read([]byte) (int, error) {
	time.Sleep(time.Duration(d))
	return 1, io.EOF
}

// fakeState is a State with no data.
type fakeState struct {
	raft.MockFSM
	store    kv.Store
	written  atomic.Pointer[snapshot.Applied]
	split    atomic.Bool
	fault    atomic.Pointer[error]
	receiver snapshot.Receiver
}

func testSpans() kv.SpanSet { return kv.SpanSet{Data: kv.PrefixSpan([]byte{1})} }

func (s *fakeState) ApplyBatch(logs []*raft.Log) []any { return make([]any, len(logs)) }
func (s *fakeState) Restore(io.ReadCloser) error       { return nil }
func (s *fakeState) AppliedIndex() uint64              { return s.Written().Index }
func (s *fakeState) Written() snapshot.Applied         { return *s.written.Load() }
func (s *fakeState) ForbidsReplay() bool               { return s.split.Load() }
func (s *fakeState) MaySplit(*raftlog.Log) bool        { return false }
func (s *fakeState) ObserveLeader(uint64, time.Time)   {}
func (s *fakeState) IsVoterIn([]byte) bool             { return true }
func (s *fakeState) ValidateKey([]byte) error          { return nil }
func (s *fakeState) Fail(err error)                    { s.fault.CompareAndSwap(nil, &err) }
func (s *fakeState) Prefetch([]*raft.Log)              {}

func (s *fakeState) Committed() snapshot.History         { return s.Written().History() }
func (s *fakeState) CheckHistory(snapshot.History) error { return nil }

func (s *fakeState) Fault() error {
	if err := s.fault.Load(); err != nil {
		return *err
	}
	return nil
}

func (s *fakeState) OpenSnapshot() (*snapshot.Outgoing, error) {
	view, err := s.store.NewSnapshot()
	return &snapshot.Outgoing{
		View: view, Parts: testSpans(), Applied: s.Written(),
		Replaced: func() bool { return false },
	}, err
}

func (s *fakeState) ReceiveSnapshot(conn net.Conn, term func() uint64) error {
	return s.receiver.Receive(conn, s, term)
}

func (s *fakeState) StartReplacement(kv.Span) (kv.Replacement, kv.SpanSet, error) {
	rows, err := s.store.Replace(testSpans())
	return rows, testSpans(), err
}

var errDisk = errors.New("disk failure")

// failingStore fails reads and inserts, but not deletions, while failing is set.
type failingStore struct {
	kv.Store
	failing atomic.Bool
	delay   atomic.Int64 // added to each batch, in nanoseconds
}

func (s *failingStore) Get(dst, key []byte) ([]byte, error) {
	if s.failing.Load() {
		return nil, errDisk
	}
	return s.Store.Get(dst, key)
}

func (s *failingStore) NewBatch() kv.Batch {
	time.Sleep(time.Duration(s.delay.Load()))
	if s.failing.Load() {
		return failingBatch{s.Store.NewBatch()}
	}
	return s.Store.NewBatch()
}

type failingBatch struct{ kv.Batch }

func (failingBatch) Set(_, _ []byte) error { return errDisk }

// hookedStable calls beforeSet, if non-nil, before it stores a term.
type hookedStable struct {
	raft.StableStore
	beforeSet func(term uint64) error
}

func (s *hookedStable) Get(key []byte) ([]byte, error) {
	if value, err := s.StableStore.Get(key); err == nil {
		return value, nil
	}
	return nil, raftboltdb.ErrKeyNotFound
}

func (s *hookedStable) SetUint64(key []byte, term uint64) error {
	if s.beforeSet != nil {
		if err := s.beforeSet(term); err != nil {
			return err
		}
	}
	return s.StableStore.SetUint64(key, term)
}
