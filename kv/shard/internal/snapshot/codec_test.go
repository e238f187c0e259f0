package snapshot

import (
	"bytes"
	"errors"
	"io"
	"net"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

// scriptedConn returns fixed input and records its output.
type scriptedConn struct {
	net.Conn // nil; embedded only to satisfy the interface
	io.Reader
	written bytes.Buffer
}

func newScriptedConn(b []byte) *scriptedConn               { return &scriptedConn{Reader: bytes.NewReader(b)} }
func (c *scriptedConn) Read(b []byte) (int, error)         { return c.Reader.Read(b) }
func (c *scriptedConn) Write(b []byte) (int, error)        { return c.written.Write(b) }
func (c *scriptedConn) Close() error                       { return nil }
func (c *scriptedConn) SetDeadline(time.Time) error        { return nil }
func (c *scriptedConn) SetReadDeadline(time.Time) error    { return nil }
func (c *scriptedConn) SetWriteDeadline(t time.Time) error { return nil }

func testSpan() kv.Span { return kv.Span{Lower: []byte{1, 2}, Upper: []byte{3}} }

func testPosition() Applied {
	members := raft.Configuration{Servers: []raft.Server{{ID: "n1-00000000000000ff", Address: "n1-00000000000000ff"}}}
	return Applied{Index: 300, Term: 2, Now: 3, Elapsed: 4, TermBase: 5,
		Terms:              []TermStart{{Term: 2, Index: 9, Previous: 7, Checksum: 8}},
		ConfigurationIndex: 6, Configuration: raft.EncodeConfiguration(members)}
}

// encodeTransfer returns the bytes that a sender writes for the given snapshot.
func encodeTransfer(t testing.TB, h header, rows ...kv.Row) []byte {
	t.Helper()
	c := newScriptedConn(nil)
	w := newBlockWriter(c, func(int) {})
	w.buf = append(w.buf, h.encode()...)
	err := w.flush()
	for _, r := range rows {
		err = errors.Join(err, w.writeRow(r.Key, r.Value))
	}
	if err := errors.Join(err, w.finish()); err != nil {
		t.Fatal(err)
	}
	return c.written.Bytes()
}

func TestWireFormat(t *testing.T) {
	h := header{Handle{0x0102030405060708, testPosition()}, 9, 1000, testSpan()}
	goldentest.CheckHex(t, "transfer",
		encodeTransfer(t, h, kv.Row{Key: []byte("a"), Value: []byte("1")}, kv.Row{Key: []byte("b")}))
	goldentest.CheckHex(t, "handle", h.Handle.Encode())
	goldentest.CheckHex(t, "response", codeRejected.encode("why"))
}

func TestRoundTrip(t *testing.T) {
	h := header{Handle{7, testPosition()}, 9, 1000, testSpan()}
	if got, err := decodeHeader(h.encode()); err != nil || !reflect.DeepEqual(got, h) {
		t.Errorf("%+v, %v", got, err)
	}
	if got, err := DecodeHandle(h.Handle.Encode()); err != nil || !reflect.DeepEqual(got, h.Handle) {
		t.Errorf("%+v, %v", got, err)
	}
	long := strings.Repeat("why", 200)
	_, err := readResponse(bytes.NewReader(codeRejected.encode(long)), codeReceived)
	if !errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), long[:255]) {
		t.Error(err)
	}
	if _, err := readResponse(bytes.NewReader(codeSendRows.encode("")), codeReceived); !errors.Is(err, ErrRejected) {
		t.Error(err)
	}
}

func FuzzDecodeHandle(f *testing.F) {
	h := header{Handle{7, testPosition()}, 9, 1000, testSpan()}
	f.Add(h.encode())
	f.Add(h.Handle.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err1 := decodeHeader(b)
		k, err2 := DecodeHandle(b)
		for _, err := range []error{err1, err2} {
			if err != nil && !errors.Is(err, kv.ErrCorruption) {
				t.Fatalf("got %v, want a corruption error", err)
			}
		}
		if err1 == nil && !bytes.Equal(h.encode(), b) {
			t.Fatalf("%x does not round-trip as a %T", b, h)
		}
		if err2 == nil && !bytes.Equal(k.Encode(), b) {
			t.Fatalf("%x does not round-trip as a %T", b, k)
		}
	})
}

// memTarget is a replica at index 2 that owns the keys with prefix 1.
type memTarget struct{ kv.Store }

func (memTarget) AppliedIndex() uint64       { return 2 }
func (memTarget) CheckHistory(History) error { return nil }
func (memTarget) IsVoterIn([]byte) bool      { return true }
func (memTarget) ValidateKey([]byte) error   { return nil }

func (m memTarget) StartReplacement(kv.Span) (kv.Replacement, kv.SpanSet, error) {
	parts := kv.SpanSet{Data: kv.PrefixSpan([]byte{1})}
	rows, err := m.Replace(parts)
	return rows, parts, err
}

// No input may change the store, and received rows must be discarded when the connection ends.
func FuzzReceive(f *testing.F) {
	rows := []kv.Row{
		{Key: []byte("\x01\x00\x00\x00\x01a"), Value: make([]byte, 8)},
		{Key: []byte("\x01\x00\x00\x00\x01b"), Value: make([]byte, 8)},
	}
	h := header{Handle{7, testPosition()}, 9, 1000, testSpan()}
	f.Add(encodeTransfer(f, h, rows...))
	f.Add(encodeTransfer(f, h, rows[1], rows[0]))
	f.Add(encodeTransfer(f, h, kv.Row{Key: []byte("\x00outside")}))
	f.Fuzz(func(t *testing.T, b []byte) {
		store := kvtest.NewMem(nil)
		batch := store.NewBatch()
		if err := errors.Join(batch.Set([]byte{1}, nil), batch.Commit(kv.Sync), batch.Close()); err != nil {
			t.Fatal(err)
		}
		var r Receiver
		c := newScriptedConn(b)
		err := r.Receive(c, memTarget{store}, func() uint64 { return 1 })
		// The last response decides, because data after a complete snapshot causes a late rejection.
		responses := c.written.Bytes()
		received := bytes.HasSuffix(responses, codeReceived.encode(""))
		upToDate := bytes.Equal(responses, codeUpToDate.encode(""))
		accepted := received || upToDate
		if accepted != (err == nil) {
			t.Fatalf("input %x: responses %x do not match error %v", b, responses, err)
		}
		if r.newest != nil {
			t.Fatal("the snapshot outlived its connection")
		}
		if errors.Is(err, ErrUnknownRow) {
			t.Fatalf("input %x would fail the replica: %v", b, err)
		}
		it, err := store.NewIter(kv.Span{})
		if err != nil {
			t.Fatal(err)
		}
		defer it.Close()
		if !it.First() || !bytes.Equal(it.Key(), []byte{1}) || it.Next() {
			t.Fatalf("input %x changed the store", b)
		}
	})
}
