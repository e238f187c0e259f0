package override

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
	"github.com/lianadb/liana/kv/shard/internal/transport"
	"github.com/lianadb/liana/kv/wait"
)

const (
	// These are the snapshot IDs of the local state store and of the most recently received snapshot.
	stateSnapshotID    = "state"
	receivedSnapshotID = "received"
	// hashicorp/raft allows InstallSnapshot one network timeout for every snapshotTimeoutScale bytes of
	// snapshot. Raft sees only a small snapshot.Handle, because the data is sent separately. This value must
	// therefore be tiny for the timeout to exceed a minute, which a slow receiver may need.
	snapshotTimeoutScale = 4
)

// InstallSnapshot implements raft.Transport. It streams the snapshot's rows on a separate connection. It
// then sends the Raft request with only a snapshot.Handle that identifies those rows.
//
// Liveness: hashicorp/raft receives snapshot data on its main goroutine, so the replica would be
// unable to vote during the transfer. The library also needs the size in advance, which would
// require a temporary copy.
func (t *raftTransport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	out, ok := data.(outgoingReader)
	if !ok {
		return errNotReadable
	}

	// The log must keep the entries that follow the snapshot, or the receiver would need another one at once.
	end := t.retention.StartSnapshot(req.Term, string(id), out.Applied.Index)
	defer func() { end(out.Attempted) }()

	conn, err := t.dialForSnapshot(string(target))
	if err != nil {
		return err
	}
	defer conn.Close()

	handle, err := out.Send(conn, req.Term, t.cfg.Throttle(string(id)))
	if err != nil {
		return fmt.Errorf("send snapshot: %w", err)
	}

	// conn must stay open during this call, because closing it makes the receiver discard the rows.
	body := handle.Encode()
	req.Size = int64(len(body))
	return t.NetworkTransport.InstallSnapshot(id, target, req, resp, bytes.NewReader(body))
}

// dialForSnapshot connects to target. It retries, because an error would trigger Raft's long
// backoff.
func (t *raftTransport) dialForSnapshot(target string) (net.Conn, error) {
	for deadline := time.Now().Add(snapshot.StallTimeout); ; {
		ctx, cancel := context.WithTimeout(t.ctx, transport.Timeout)
		conn, err := t.conns.Dial(ctx, target, transport.ForSnapshot)
		cancel()
		if err == nil || time.Now().After(deadline) || wait.Sleep(t.ctx, maxRetryDelay) != nil {
			return conn, err
		}
	}
}

// ReceiveSnapshot implements transport.Replica.
func (r *Raft) ReceiveSnapshot(conn net.Conn) {
	switch err := r.cfg.State.ReceiveSnapshot(conn, r.CurrentTerm); {
	case errors.Is(err, snapshot.ErrNoSpace):
		r.cfg.Logger.Warn("cannot receive a snapshot; free disk space or enlarge the disk", "error", err)
	case err != nil && !errors.Is(err, snapshot.ErrBusy):
		r.cfg.Logger.Info("failed to receive a snapshot", "error", err)
	}
}

var errNotReadable = errors.New(
	"bug: the Raft library read or wrapped the snapshot instead of passing it to the transport unchanged")

// outgoingReader wraps a snapshot as the reader that hashicorp/raft passes from snapshotStore.Open
// to InstallSnapshot.
type outgoingReader struct{ *snapshot.Outgoing }

func (outgoingReader) Read([]byte) (int, error) { return 0, errNotReadable }

// snapshotStore is a raft.SnapshotStore that presents the state store as the only snapshot.
type snapshotStore struct {
	state    State
	canSend  func() bool
	received atomic.Pointer[handleSink] // The library installs one snapshot at a time.
}

// List describes the stored state as a single snapshot. It returns an empty list if no entry has
// been applied, because hashicorp/raft refuses to bootstrap a group that has a snapshot.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	written := s.state.Written()
	if written.Index == 0 {
		return nil, nil
	}
	meta, err := stateMeta(written)
	return []*raft.SnapshotMeta{meta}, err
}

func stateMeta(p snapshot.Applied) (*raft.SnapshotMeta, error) {
	members, err := raftlog.DecodeConfiguration(p.Configuration)
	return &raft.SnapshotMeta{
		Version:            raft.SnapshotVersionMax,
		ID:                 stateSnapshotID,
		Index:              p.Index,
		Term:               p.Term,
		Configuration:      members,
		ConfigurationIndex: p.ConfigurationIndex,
	}, err
}

// Create returns a sink for the encoded snapshot.Handle that the leader sends in place of the data.
func (s *snapshotStore) Create(
	version raft.SnapshotVersion, index, term uint64, members raft.Configuration, membersIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	sink := &handleSink{meta: raft.SnapshotMeta{
		Version:            version,
		ID:                 receivedSnapshotID,
		Index:              index,
		Term:               term,
		Configuration:      members,
		ConfigurationIndex: membersIndex,
	}}
	s.received.Store(sink)
	return sink, nil
}

// Open opens either the snapshot received from the leader or the local state, depending on id. The
// local state may have advanced since List was called.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if id == receivedSnapshotID {
		if sink := s.received.Swap(nil); sink != nil {
			return &sink.meta, io.NopCloser(&sink.handle), nil
		}
		return nil, nil, snapshot.ErrNotReceived
	}

	if !s.canSend() {
		return nil, nil, errMayHaveSplit
	}

	out, err := s.state.OpenSnapshot()
	if err != nil {
		return nil, nil, err
	}
	meta, err := stateMeta(out.Applied)
	if err != nil {
		return nil, nil, errors.Join(err, out.Close())
	}
	return meta, outgoingReader{out}, nil
}

// handleSink is a raft.SnapshotSink that keeps a snapshot handle in memory.
type handleSink struct {
	meta   raft.SnapshotMeta
	handle bytes.Buffer
}

func (s *handleSink) ID() string    { return s.meta.ID }
func (s *handleSink) Cancel() error { return nil }
func (s *handleSink) Close() error  { return nil }

func (s *handleSink) Write(b []byte) (int, error) {
	if s.meta.Size += int64(len(b)); s.meta.Size > snapshot.MaxHandleBytes {
		return 0, kv.Corruptionf("snapshot handle exceeds %d bytes", snapshot.MaxHandleBytes)
	}
	return s.handle.Write(b)
}
