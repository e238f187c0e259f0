package transport

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/lianadb/liana/kv/wire"
)

// Magic is the byte sequence at the start of every connection. It lets the port be shared with
// other protocols.
const Magic = "\xf3LianaRaft"

const handshakeVersion = 1

// Purpose selects the protocol that follows the handshake.
type Purpose byte

// These values are part of the wire format.
const (
	ForRaft       Purpose = 1
	ForProbes     Purpose = 2
	ForSnapshot   Purpose = 3
	forHeartbeats Purpose = 4 // The target is a node ID, and the shard is 0.
	forAppends    Purpose = 5 // The target and shard are as for heartbeats.
)

// ErrRejected means that the remote node rejected the handshake.
var ErrRejected = errors.New("connection rejected")

type handshake struct {
	purpose Purpose
	cluster string
	shard   uint32
	target  string
}

func (h handshake) encode() []byte {
	b := wire.AppendShortString(append([]byte(Magic), handshakeVersion, byte(h.purpose)), h.cluster)
	return wire.AppendShortString(binary.BigEndian.AppendUint32(b, h.shard), h.target)
}

func readHandshake(r io.Reader) (h handshake, err error) {
	head := make([]byte, len(Magic)+2)
	if _, err := io.ReadFull(r, head); err != nil {
		return h, err
	}
	if !bytes.HasPrefix(head, []byte(Magic)) || head[len(Magic)] != handshakeVersion {
		return h, fmt.Errorf("the connection did not start with a Raft transport handshake of version %d",
			handshakeVersion)
	}
	h.purpose = Purpose(head[len(Magic)+1])
	if h.cluster, err = wire.ReadShortString(r); err != nil {
		return h, err
	}
	if err := binary.Read(r, binary.BigEndian, &h.shard); err != nil {
		return h, err
	}
	h.target, err = wire.ReadShortString(r)
	return h, err
}

// send performs the client side of the handshake within the deadline of ctx.
func (h handshake) send(ctx context.Context, conn net.Conn) error {
	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	if _, err := conn.Write(h.encode()); err != nil {
		return err
	}
	reason, err := wire.ReadShortString(conn)
	if err != nil {
		return err
	}
	if reason != "" {
		return fmt.Errorf("%w: %s", ErrRejected, reason)
	}
	return conn.SetDeadline(time.Time{})
}

func acceptHandshake(conn net.Conn) error {
	if _, err := conn.Write([]byte{0}); err != nil {
		return err
	}
	return conn.SetDeadline(time.Time{})
}

// rejectHandshake sends the reason for the rejection to the client, and returns that reason as an error.
func rejectHandshake(conn net.Conn, reason error) error {
	_, err := conn.Write(wire.AppendShortString(nil, reason.Error()))
	return errors.Join(reason, err)
}
