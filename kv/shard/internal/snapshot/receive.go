package snapshot

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// readAheadBlocks is the number of received blocks that may wait to be written to SSTables.
const readAheadBlocks = 4

const responseTimeout = 5 * time.Second

// installTimeout is how long a received snapshot waits to be installed.
const installTimeout = 5 * time.Minute

// Incoming is a snapshot that is being received or is waiting to be installed.
type Incoming struct {
	header
	parts       kv.SpanSet // the spans to replace, as of the start of the transfer
	Rows        kv.Replacement
	validateKey func(key []byte) error
	conn        net.Conn
	// These fields are guarded by Receiver.mu.
	ready, taken bool
}

// Receiver receives the snapshots for one replica. It holds one snapshot at a time: a new transfer
// aborts the current one, unless the current one is from a later term. The zero value is ready to
// use.
type Receiver struct {
	// Staging is shared by the replicas of a node. It must not change after the first call to Receive.
	Staging *Staging

	lacksSpace atomic.Pointer[spaceError]

	mu     sync.Mutex
	newest *Incoming
}

// start registers a new incoming snapshot and aborts the transfer of the previous one.
func (r *Receiver) start(in *Incoming) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if old := r.newest; old != nil {
		if old.term > in.term {
			return fmt.Errorf("the leader of term %d is already sending a snapshot", old.term)
		}
		_ = old.conn.Close()
	}

	r.newest = in
	return nil
}

func (r *Receiver) markReady(in *Incoming) {
	r.mu.Lock()
	defer r.mu.Unlock()
	in.ready = true
}

// Take returns the complete snapshot with the given ID, or nil. The caller must close its Rows.
func (r *Receiver) Take(id uint64) *Incoming {
	r.mu.Lock()
	defer r.mu.Unlock()
	in := r.newest
	if in == nil || !in.ready || in.ID != id {
		return nil
	}

	r.newest = nil
	in.taken = true
	return in
}

// discard deletes a received snapshot unless Take has already returned it.
func (r *Receiver) discard(in *Incoming) error {
	r.mu.Lock()
	if r.newest == in {
		r.newest = nil
	}
	taken := in.taken
	r.mu.Unlock()

	if taken || in.Rows == nil {
		return nil
	}
	return in.Rows.Close()
}

// Target is the replica that receives a snapshot.
type Target interface {
	AppliedIndex() uint64
	// CheckHistory returns an error if the history of a snapshot conflicts with the replica's.
	CheckHistory(History) error
	// IsVoterIn reports whether the replica votes according to an encoded Raft configuration.
	IsVoterIn(configuration []byte) bool
	// StartReplacement prepares to replace the replica's state with a snapshot whose data covers the
	// given key range. It also returns all key ranges that will be replaced.
	StartReplacement(data kv.Span) (kv.Replacement, kv.SpanSet, error)
	// ValidateKey returns an error for a row that the replica cannot read.
	ValidateKey(key []byte) error
}

// Receive reads a snapshot from conn. The snapshot can then be claimed with r.Take until the sender
// closes conn. The term callback returns the receiving replica's current Raft term.
func (r *Receiver) Receive(conn net.Conn, target Target, term func() uint64) error {
	err := r.receive(conn, target, term)
	if err == nil {
		return nil
	}

	code := codeRejected
	switch {
	case errors.Is(err, ErrBusy):
		code = codeBusy
	case errors.Is(err, ErrNoSpace):
		code = codeNoSpace
		r.lacksSpace.Store(&spaceError{err, time.Now()})
	}

	_ = respond(conn, code, err.Error()) // The sender may have disconnected.
	return err
}

type spaceError struct {
	err error
	at  time.Time
}

// spaceErrorLifetime is longer than the pause between two offers of a snapshot. Without another offer, the replica
// no longer needs one, for example because a new leader has a longer log.
const spaceErrorLifetime = time.Minute

// SpaceError returns an ErrNoSpace while the replica needs a snapshot that its disk cannot hold.
func (r *Receiver) SpaceError() error {
	if e := r.lacksSpace.Load(); e != nil && time.Since(e.at) < spaceErrorLifetime {
		return e.err
	}
	return nil
}

func (r *Receiver) receive(conn net.Conn, target Target, term func() uint64) error {
	h, err := readHeader(conn)
	if err != nil {
		return err
	}

	// A snapshot replaces everything, so it must not reach a replica with committed entries that the leader lacks.
	if err := target.CheckHistory(h.Applied.History()); err != nil {
		return err
	}

	applied := target.AppliedIndex()
	switch now := term(); {
	case h.term < now:
		return fmt.Errorf("snapshot is from term %d, but the current term is %d", h.term, now)
	case h.Applied.Index < applied:
		return fmt.Errorf("snapshot index %d is below applied index %d", h.Applied.Index, applied)
	case h.Applied.Index == applied:
		return respondAndWait(conn, codeUpToDate)
	}

	in := &Incoming{header: h, conn: conn, validateKey: target.ValidateKey}
	if err := r.start(in); err != nil { // This comes first, because an earlier transfer may hold the last place.
		return err
	}

	in.Rows, err = r.Staging.stage(h.bytes, target.IsVoterIn(h.Applied.Configuration),
		func() (rows kv.Replacement, err error) {
			rows, in.parts, err = target.StartReplacement(h.data)
			return rows, err
		})
	if err == nil {
		r.lacksSpace.Store(nil)
		err = in.receiveRows()
	}

	// The snapshot is marked as ready before the response, which lets the sender ask Raft to install it.
	if err == nil {
		r.markReady(in)
		err = respondAndWait(conn, codeReceived)
	}

	return errors.Join(err, r.discard(in))
}

func readHeader(conn net.Conn) (h header, err error) {
	if err := conn.SetReadDeadline(time.Now().Add(StallTimeout)); err != nil {
		return h, err
	}
	b, err := readBlock(conn, nil, MaxHandleBytes)
	if err != nil {
		return h, err
	}
	return decodeHeader(b)
}

// respondAndWait sends a response and waits for the sender to close the connection.
func respondAndWait(conn net.Conn, c responseCode) error {
	if err := respond(conn, c, ""); err != nil {
		return err
	}
	_ = conn.SetReadDeadline(time.Now().Add(installTimeout)) // If this fails, so does the read.
	if n, _ := conn.Read(make([]byte, 1)); n > 0 {
		return errors.New("unexpected data after the end of the snapshot")
	}
	return nil
}

func respond(conn net.Conn, c responseCode, reason string) error {
	if err := conn.SetWriteDeadline(time.Now().Add(responseTimeout)); err != nil {
		return err
	}
	_, err := conn.Write(c.encode(reason))
	return err
}

// receiveRows writes the snapshot's rows to SSTables while another goroutine reads ahead from the
// connection.
func (in *Incoming) receiveRows() error {
	if err := respond(in.conn, codeSendRows, ""); err != nil {
		return err
	}

	// A fixed set of buffers circulates, so a slow disk slows the sender down instead of filling the memory.
	full := make(chan []byte, readAheadBlocks)
	empty := make(chan []byte, readAheadBlocks)
	for range readAheadBlocks {
		empty <- nil
	}

	var readErr error // set before the reader goroutine closes its output channel
	go func() {
		defer close(full)
		readErr = readBlocks(in.conn, full, empty)
	}()

	// The loop continues after an error, because the reader cannot exit while it waits for a buffer.
	var err error
	for block := range full {
		if err == nil {
			if err = in.addBlock(block); err != nil {
				_ = in.conn.SetReadDeadline(time.Unix(1, 0)) // Interrupt the reader.
			}
		}
		empty <- block
	}

	if err != nil {
		return err
	}
	return readErr
}

// readBlocks reads until the empty block that ends the stream.
func readBlocks(conn net.Conn, full chan<- []byte, empty <-chan []byte) error {
	for {
		block := <-empty
		if err := conn.SetReadDeadline(time.Now().Add(StallTimeout)); err != nil {
			return err
		}

		block, err := readBlock(conn, block, maxBlockBytes)
		if err != nil {
			return err
		}
		if len(block) == 0 {
			return nil
		}

		full <- block
	}
}

func (in *Incoming) addBlock(block []byte) error {
	for d := (wire.Decoder{Rest: block}); len(d.Rest) > 0; {
		key, value := d.Bytes(), d.Bytes()
		if d.Err != nil || len(key) > kv.MaxKeySize {
			return kv.Corruptionf("snapshot row has an invalid length")
		}
		if err := in.validateKey(key); err != nil {
			return fmt.Errorf("%w: %w", ErrUnknownRow, err)
		}
		if err := in.Rows.Set(key, value); err != nil {
			return err
		}
	}
	return nil
}

// DataSpan returns the key range of the state machine's data in the snapshot.
func (in *Incoming) DataSpan() kv.Span { return in.data }

// Matches reports whether the snapshot has handle h and replaces exactly the given key ranges.
func (in *Incoming) Matches(h Handle, parts kv.SpanSet) bool {
	return bytes.Equal(in.Encode(), h.Encode()) &&
		slices.EqualFunc(in.parts.Spans(), parts.Spans(), func(x, y kv.Span) bool {
			return bytes.Equal(x.Lower, y.Lower) && bytes.Equal(x.Upper, y.Upper) &&
				(x.Upper == nil) == (y.Upper == nil)
		})
}
