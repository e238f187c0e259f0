package shard

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"slices"
	"time"

	"github.com/lianadb/liana/kv"
)

const (
	handleVersion = 1
	headerVersion = 2
	blockBytes    = 256 << 10
	maxBlockBytes = 64 << 20 // A single large row can exceed blockBytes.
	// MaxHandleBytes limits an encoded handle or header. Both contain a Raft configuration.
	maxTicket = 64 << 10
	growBytes = 1 << 20 // Read buffers grow in steps, because the length is untrusted.
	// StallTimeout is how long a transfer may make no progress.
	stallTime = 30 * time.Second
)

// responseCode is the receiver's response to a step of the transfer.
type responseCode byte

const (
	codeSendRows responseCode = 1 // send the rows
	codeUpToDate responseCode = 2 // the receiver is already at this index; send only the handle
	codeReceived responseCode = 3 // all rows have arrived; send the handle
	codeRejected responseCode = 4
)

var (
	// ErrReplaced means that the sender installed a snapshot itself during the transfer.
	errReplaced = errors.New("the sender's state was replaced during the transfer")
	// errNotSent: Raft reads the state by itself.
	errNotSent = errors.New("the state is sent on a stream of its own")
	// ErrNotReceived means that no received snapshot matches a handle.
	errNotArrived = errors.New("no matching snapshot has been received")
	// ErrUnknownRow means that Target.ValidateKey rejected a row.
	errUnknownRow = errors.New("the snapshot has rows from a newer version that this binary cannot read")
	// ErrRejected means that the receiver rejected the snapshot.
	errTransfer = errors.New("snapshot rejected")
)

// header is the first block of a transfer.
type transferHead struct {
	ticket
	term uint64 // the sender's term
	// data is the span of the machine's data, which changes when the shard splits.
	data kv.Span
}

// Handle identifies a transferred snapshot.
type ticket struct {
	number   uint64 // random
	position position
}

func (h transferHead) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{headerVersion}, h.number)
	b = binary.BigEndian.AppendUint64(b, h.term)
	for _, key := range [][]byte{h.data.Lower, h.data.Upper} {
		b = append(append(b, byte(len(key))), key...) // Span bounds are shorter than 256 bytes.
	}
	return append(b, h.position.encode()...)
}

func decodeHeader(b []byte) (h transferHead, err error) {
	d := decoder{rest: b}
	if len(b) == 0 || b[0] != headerVersion {
		return h, kv.Corruptionf("snapshot header of %d bytes has an unknown version", len(b))
	}
	d.rest = b[1:]
	h.number, h.term = d.uint64(), d.uint64()
	for _, key := range []*[]byte{&h.data.Lower, &h.data.Upper} {
		if d.bad || len(d.rest) == 0 || len(d.rest) <= int(d.rest[0]) {
			return h, kv.Corruptionf("snapshot header of %d bytes is truncated", len(b))
		}
		n := 1 + int(d.rest[0])
		*key, d.rest = d.rest[1:n], d.rest[n:]
	}
	h.position, err = decodePosition(d.rest)
	return h, err
}

func (h ticket) encode() []byte {
	return append(binary.BigEndian.AppendUint64([]byte{handleVersion}, h.number), h.position.encode()...)
}

func decodeTicket(b []byte) (h ticket, err error) {
	if len(b) == 0 || b[0] != handleVersion {
		return h, kv.Corruptionf("snapshot handle of %d bytes has an unknown version", len(b))
	}
	d := decoder{rest: b[1:]}
	h.number = d.uint64()
	h.position, err = decodePosition(d.rest)
	return h, err
}

func (c responseCode) encode(reason string) []byte {
	reason = reason[:min(len(reason), maxHelloText)]
	return append([]byte{byte(c), byte(len(reason))}, reason...)
}

// readResponse reads a response and returns ErrRejected unless its code is one of wanted.
func readResponse(r io.Reader, wanted ...responseCode) (responseCode, error) {
	var code [1]byte
	if _, err := io.ReadFull(r, code[:]); err != nil {
		return 0, err
	}
	reason, err := readText(r)
	if err != nil {
		return 0, err
	}
	c := responseCode(code[0])
	switch {
	case slices.Contains(wanted, c):
		return c, nil
	case c == codeRejected:
		return 0, fmt.Errorf("%w: %s", errTransfer, reason)
	}
	return 0, fmt.Errorf("%w: unexpected response code %d", errTransfer, c)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// blockPrefixBytes is the size of a block's length and checksum.
const blockPrefixBytes = 8

// blockWriter packs rows into blocks and writes them to a connection.
type blockWriter struct {
	conn     net.Conn
	buf      []byte          // starts with space for the length and checksum
	sent     func()          // called for each block
	throttle func(bytes int) // called before each block is sent; may be nil
}

func newBlockWriter(conn net.Conn, sent func()) *blockWriter {
	return &blockWriter{conn: conn, buf: make([]byte, blockPrefixBytes, blockPrefixBytes+blockBytes+4096), sent: sent}
}

func (b *blockWriter) writeRow(key, value []byte) error {
	b.buf = append(binary.AppendUvarint(b.buf, uint64(len(key))), key...)
	b.buf = append(binary.AppendUvarint(b.buf, uint64(len(value))), value...)
	if len(b.buf) < blockPrefixBytes+blockBytes {
		return nil
	}
	return b.flush()
}

// flush writes the current block, even if it is empty.
func (b *blockWriter) flush() error {
	content := b.buf[blockPrefixBytes:]
	binary.BigEndian.PutUint32(b.buf, uint32(len(content)))
	binary.BigEndian.PutUint32(b.buf[4:], crc32.Checksum(content, castagnoli))
	if b.throttle != nil {
		b.throttle(len(b.buf))
	}
	if err := b.conn.SetWriteDeadline(time.Now().Add(stallTime)); err != nil {
		return err
	}
	_, err := b.conn.Write(b.buf)
	b.buf = b.buf[:blockPrefixBytes]
	b.sent()
	return err
}

// finish writes the remaining rows and the empty block that ends the stream.
func (b *blockWriter) finish() error {
	if len(b.buf) > blockPrefixBytes {
		if err := b.flush(); err != nil {
			return err
		}
	}
	return b.flush()
}

func (b *blockWriter) writeSpan(r kv.Reader, span kv.Span) error {
	it, err := r.NewIter(span)
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		var value []byte
		if value, err = it.Value(); err == nil {
			err = b.writeRow(it.Key(), value)
		}
	}
	return errors.Join(err, it.Error(), it.Close())
}

// readBlock reads and verifies a block of at most limit bytes, reusing buf if possible.
func readBlock(r io.Reader, buf []byte, limit int) ([]byte, error) {
	var head [blockPrefixBytes]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, fmt.Errorf("read snapshot block: %w", err)
	}
	n := int(binary.BigEndian.Uint32(head[:]))
	if n > limit {
		return nil, kv.Corruptionf("snapshot block of %d bytes is too large", n)
	}
	for buf = buf[:0]; len(buf) < n; {
		at := len(buf)
		buf = slices.Grow(buf, min(n-at, growBytes))[:at+min(n-at, growBytes)]
		if _, err := io.ReadFull(r, buf[at:]); err != nil {
			return nil, fmt.Errorf("read snapshot block: %w", err)
		}
	}
	if crc32.Checksum(buf, castagnoli) != binary.BigEndian.Uint32(head[4:]) {
		return nil, kv.Corruptionf("snapshot block has a checksum mismatch")
	}
	return buf, nil
}

// cutRow takes the first row off a block.
func cutRow(b []byte) (key, value, rest []byte, err error) {
	d := decoder{rest: b}
	key = d.bytes(kv.MaxKeySize)
	value = d.bytes(maxBlockBytes)
	if d.bad {
		return nil, nil, nil, kv.Corruptionf("row of a transfer: cut short")
	}
	return key, value, d.rest, nil
}

// outgoing is a view of the state on its way to a replica.
type outgoing struct {
	of       *fsm
	pin      *pin
	throttle *throttle   // may be nil
	view     kv.Snapshot // nil once it is not needed
	parts    kv.SpanSet
	replaced uint64 // installs that had begun when it was taken
	position position
}

// Read implements io.Reader for Raft, which has no use for it here.
func (o *outgoing) Read([]byte) (int, error) { return 0, errNotSent }

// Close implements io.Closer. What was kept for the receiver is kept a while longer.
func (o *outgoing) Close() error {
	o.pin.release()
	return o.closeView()
}

func (o *outgoing) closeView() error {
	v := o.view
	if o.view = nil; v == nil {
		return nil
	}
	return v.Close()
}

// send sends the state of a leader of term, and returns the ticket for it.
func (o *outgoing) send(conn net.Conn, term uint64) (ticket, error) {
	h := transferHead{ticket{randomNumber(), o.position}, term, o.parts.Data}
	w := newBlockWriter(conn, o.pin.touch)
	if o.throttle != nil {
		w.throttle = o.throttle.wait
	}
	w.buf = append(w.buf, h.encode()...)
	if err := w.flush(); err != nil {
		return ticket{}, err
	}
	switch c, err := o.hear(conn, codeSendRows, codeUpToDate); {
	case err != nil:
		return ticket{}, err
	case c == codeUpToDate:
		return h.ticket, nil
	}
	for _, span := range o.parts.Spans() {
		if err := w.writeSpan(o.view, span); err != nil {
			return ticket{}, err
		}
	}
	if err := errors.Join(w.finish(), o.closeView()); err != nil {
		return ticket{}, err
	}
	if o.of.installsStarted.Load() != o.replaced {
		return ticket{}, errReplaced
	}
	_, err := o.hear(conn, codeReceived)
	return h.ticket, err
}

func (o *outgoing) hear(conn net.Conn, wanted ...responseCode) (responseCode, error) {
	if err := conn.SetReadDeadline(time.Now().Add(stallTime)); err != nil {
		return 0, err
	}
	return readResponse(conn, wanted...)
}
