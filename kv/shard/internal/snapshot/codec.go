package snapshot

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
	"github.com/lianadb/liana/kv/wire"
)

const (
	handleVersion = 1
	headerVersion = 3
	blockBytes    = 256 << 10
	maxBlockBytes = 64 << 20 // A single large row can exceed blockBytes.
	// MaxHandleBytes limits the encoded size of a Handle and of a snapshot transfer's header. Both
	// contain a Raft configuration, so the limit is generous.
	MaxHandleBytes = 64 << 10
	growBytes      = 1 << 20 // Read buffers grow in steps, because the length is untrusted.
	// StallTimeout is how long a transfer may make no progress.
	StallTimeout = 30 * time.Second
)

// responseCode is the receiver's response to a step of the transfer.
type responseCode byte

const (
	codeSendRows responseCode = 1 // the receiver is ready for the rows
	codeUpToDate responseCode = 2 // the receiver has this state already and needs only the Handle
	codeReceived responseCode = 3 // the receiver has all rows and is ready for the Handle
	codeRejected responseCode = 4
	codeBusy     responseCode = 5 // see ErrBusy
	codeNoSpace  responseCode = 6 // see ErrNoSpace
)

var (
	// ErrReplaced means that a snapshot transfer is invalid because the sender itself installed
	// another snapshot while sending.
	ErrReplaced = errors.New("the snapshot being sent is no longer valid, " +
		"because the sending replica installed another snapshot during the transfer")
	// ErrNotReceived means that no received snapshot matches a handle.
	ErrNotReceived = errors.New("the snapshot to install does not match any snapshot that this replica has received")
	// ErrUnknownRow means that the snapshot contains a row that the receiver cannot read, according
	// to Target.ValidateKey.
	ErrUnknownRow = errors.New("the snapshot has rows from a newer version that this binary cannot read")
	// ErrRejected means that the receiver rejected the snapshot.
	ErrRejected = errors.New("snapshot rejected")
)

// header is the first block of a transfer.
type header struct {
	Handle
	term  uint64 // the sender's term
	bytes int64  // estimated size on disk
	// data is the key range of the state machine's data. The range changes when the shard splits.
	data kv.Span
}

// Handle identifies a transferred snapshot.
type Handle struct {
	ID      uint64 // chosen at random for each transfer
	Applied Applied
}

func (h header) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{headerVersion}, h.ID)
	b = binary.BigEndian.AppendUint64(b, h.term)
	b = binary.BigEndian.AppendUint64(b, uint64(h.bytes))
	for _, key := range [][]byte{h.data.Lower, h.data.Upper} {
		b = append(append(b, byte(len(key))), key...) // Span bounds are shorter than 256 bytes.
	}
	return append(b, h.Applied.Encode()...)
}

func decodeHeader(b []byte) (h header, err error) {
	d := wire.Decoder{Rest: b}
	if len(b) == 0 || b[0] != headerVersion {
		return h, kv.Corruptionf("snapshot header of %d bytes has an unknown version", len(b))
	}
	d.Rest = b[1:]
	h.ID, h.term, h.bytes = d.Fixed64(), d.Fixed64(), int64(d.Fixed64())
	for _, key := range []*[]byte{&h.data.Lower, &h.data.Upper} {
		if d.Err != nil || len(d.Rest) == 0 || len(d.Rest) <= int(d.Rest[0]) {
			return h, kv.Corruptionf("snapshot header of %d bytes is truncated", len(b))
		}
		n := 1 + int(d.Rest[0])
		*key, d.Rest = d.Rest[1:n], d.Rest[n:]
	}
	h.Applied, err = DecodeApplied(d.Rest)
	return h, err
}

// Encode returns the encoding described in the package comment.
func (h Handle) Encode() []byte {
	return append(binary.BigEndian.AppendUint64([]byte{handleVersion}, h.ID), h.Applied.Encode()...)
}

// DecodeHandle decodes a handle. The result aliases b.
func DecodeHandle(b []byte) (h Handle, err error) {
	if len(b) == 0 || b[0] != handleVersion {
		return h, kv.Corruptionf("snapshot handle of %d bytes has an unknown version", len(b))
	}
	d := wire.Decoder{Rest: b[1:]}
	h.ID = d.Fixed64()
	h.Applied, err = DecodeApplied(d.Rest)
	return h, err
}

func (c responseCode) encode(reason string) []byte {
	return wire.AppendShortString([]byte{byte(c)}, reason)
}

// readResponse reads a response and returns ErrRejected unless its code is one of wanted.
func readResponse(r io.Reader, wanted ...responseCode) (responseCode, error) {
	var code [1]byte
	if _, err := io.ReadFull(r, code[:]); err != nil {
		return 0, err
	}
	reason, err := wire.ReadShortString(r)
	if err != nil {
		return 0, err
	}

	c := responseCode(code[0])
	switch {
	case slices.Contains(wanted, c):
		return c, nil
	case c == codeBusy:
		return 0, fmt.Errorf("%w: %w", ErrRejected, ErrBusy)
	case c == codeNoSpace:
		return 0, fmt.Errorf("%w: %w", ErrRejected, ErrNoSpace)
	case c == codeRejected:
		return 0, fmt.Errorf("%w: %s", ErrRejected, reason)
	}
	return 0, fmt.Errorf("%w: unexpected response code %d", ErrRejected, c)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// blockPrefixBytes is the size of a block's length and checksum.
const blockPrefixBytes = 8

// blockWriter packs rows into blocks and writes them to a connection.
type blockWriter struct {
	conn        net.Conn
	buf         []byte          // starts with space for the length and checksum
	beforeWrite func(bytes int) // called for each block
}

func newBlockWriter(conn net.Conn, beforeWrite func(bytes int)) *blockWriter {
	return &blockWriter{
		conn:        conn,
		buf:         make([]byte, blockPrefixBytes, blockPrefixBytes+blockBytes+4096),
		beforeWrite: beforeWrite,
	}
}

func (b *blockWriter) writeRow(key, value []byte) error {
	b.buf = wire.AppendBytes(wire.AppendBytes(b.buf, key), value)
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
	b.beforeWrite(len(b.buf))
	if err := b.conn.SetWriteDeadline(time.Now().Add(StallTimeout)); err != nil {
		return err
	}
	_, err := b.conn.Write(b.buf)
	b.buf = b.buf[:blockPrefixBytes]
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
