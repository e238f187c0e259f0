package shard

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/statemachine"
)

// readAheadBlocks is the number of blocks buffered between the network and the table writer.
const readAheadBlocks = 4

// installTimeout is how long a received snapshot waits to be installed.
const installTimeout = 5 * time.Minute

// Incoming is a snapshot that is being received or is waiting to be installed.
type arrival struct {
	transferHead
	parts       kv.SpanSet // the spans to replace, as of the start of the transfer
	rows        kv.Replacement
	validateKey func(key []byte) error
	conn        net.Conn
	// These fields are guarded by Receiver.mu.
	ready, taken bool
}

// Receiver receives the snapshots for one replica. It keeps only the latest attempt of the latest
// leader. The zero value is ready to use.
type arrivals struct {
	mu     sync.Mutex
	newest *arrival
}

// start registers a snapshot and aborts the one that it supersedes.
func (r *arrivals) start(in *arrival) error {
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

func (r *arrivals) markReady(in *arrival) {
	r.mu.Lock()
	defer r.mu.Unlock()
	in.ready = true
}

// Take returns the complete snapshot with the given ID, or nil. The caller must close its Rows.
func (r *arrivals) take(id uint64) *arrival {
	r.mu.Lock()
	defer r.mu.Unlock()
	in := r.newest
	if in == nil || !in.ready || in.number != id {
		return nil
	}
	r.newest, in.taken = nil, true
	return in
}

// discard deletes a snapshot unless it was taken.
func (r *arrivals) discard(in *arrival) error {
	r.mu.Lock()
	if r.newest == in {
		r.newest = nil
	}
	taken := in.taken
	r.mu.Unlock()
	if taken {
		return nil
	}
	return in.rows.Close()
}

// receive takes the state that a leader sends, and keeps it until it is taken or the
// connection ends. term returns the newest term this replica knows of.
func (s *fsm) receive(conn net.Conn, term func() uint64) error {
	err := s.receiving(conn, term)
	if errors.Is(err, errUnknownRow) { // what comes next would be refused as well
		s.fault.set(fmt.Errorf("shard %d: receive the state: %w", s.shard, err))
	}
	if err != nil {
		_ = conn.SetWriteDeadline(time.Now().Add(helloTime))
		_, _ = conn.Write(codeRejected.encode(err.Error())) // it may be gone
		return fmt.Errorf("shard %d: receive the state: %w", s.shard, err)
	}
	return nil
}

func (s *fsm) receiving(conn net.Conn, term func() uint64) error {
	h, err := readHeader(conn)
	if err != nil {
		return err
	}
	applied := s.appliedIndex.Load()
	switch now := term(); {
	case h.term < now:
		return fmt.Errorf("snapshot is from term %d, but the current term is %d", h.term, now)
	case h.position.index < applied:
		return fmt.Errorf("snapshot index %d is below applied index %d", h.position.index, applied)
	case h.position.index == applied:
		return respondAndWait(conn, codeUpToDate)
	}
	a := &arrival{transferHead: h, conn: conn}
	if m, ok := s.machine.(statemachine.KeyValidator); ok {
		a.validateKey = m.ValidateKey
	}
	if a.parts, err = s.givesWay(h.data); err != nil {
		return err
	}
	if a.rows, err = s.store.Replace(a.parts); err != nil {
		return err
	}
	err = s.receiver.start(a)
	if err == nil {
		err = a.receiveRows()
	}
	if err == nil {
		s.receiver.markReady(a)
		err = respondAndWait(conn, codeReceived)
	}
	return errors.Join(err, s.receiver.discard(a))
}

func readHeader(conn net.Conn) (h transferHead, err error) {
	if err := conn.SetReadDeadline(time.Now().Add(stallTime)); err != nil {
		return h, err
	}
	b, err := readBlock(conn, nil, maxTicket)
	if err != nil {
		return h, err
	}
	return decodeHeader(b)
}

// respondAndWait sends a response and waits for the sender to close the connection.
func respondAndWait(conn net.Conn, c responseCode) error {
	if err := respond(conn, c); err != nil {
		return err
	}
	_ = conn.SetReadDeadline(time.Now().Add(installTimeout)) // If this fails, so does the read.
	if n, _ := conn.Read(make([]byte, 1)); n > 0 {
		return errors.New("unexpected data after the end of the snapshot")
	}
	return nil
}

func respond(conn net.Conn, c responseCode) error {
	if err := conn.SetWriteDeadline(time.Now().Add(helloTime)); err != nil {
		return err
	}
	_, err := conn.Write(c.encode(""))
	return err
}

// receiveRows writes the rows to tables while another goroutine reads ahead.
func (in *arrival) receiveRows() error {
	if err := respond(in.conn, codeSendRows); err != nil {
		return err
	}
	full, empty := make(chan []byte, readAheadBlocks), make(chan []byte, readAheadBlocks)
	for range readAheadBlocks {
		empty <- nil
	}
	var readErr error // valid once full is closed
	go func() {
		defer close(full)
		readErr = readBlocks(in.conn, full, empty)
	}()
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
		if err := conn.SetReadDeadline(time.Now().Add(stallTime)); err != nil {
			return err
		}
		block, err := readBlock(conn, block, maxBlockBytes)
		if err != nil || len(block) == 0 {
			return err
		}
		full <- block
	}
}

func (in *arrival) addBlock(block []byte) error {
	for rest := block; len(rest) > 0; {
		var key, value []byte
		var err error
		if key, value, rest, err = cutRow(rest); err == nil && in.validateKey != nil {
			if reason := in.validateKey(key); reason != nil {
				err = fmt.Errorf("%w: %w", errUnknownRow, reason)
			}
		}
		if err == nil {
			err = in.rows.Set(key, value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func sameParts(a, b kv.SpanSet) bool {
	return slices.EqualFunc(a.Spans(), b.Spans(), func(x, y kv.Span) bool {
		return bytes.Equal(x.Lower, y.Lower) && bytes.Equal(x.Upper, y.Upper) && (x.Upper == nil) == (y.Upper == nil)
	})
}

// receive takes the state that another replica sends on c.
func (s *Shard) receive(r *raft.Raft, c net.Conn) {
	defer c.Close() // last: whoever stops the replica waits for it
	if err := s.fsm.receive(c, r.CurrentTerm); err != nil {
		s.logger.Info("no state was received", "err", err)
	}
}
