package transport

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

// TestMessageFormats pins the messages that follow a handshake of the current version.
func TestMessageFormats(t *testing.T) {
	heartbeat := testHeartbeats()[0]
	goldentest.CheckAllSet(t, heartbeat)

	// Only the receiver sets the last two fields of a status, and a result has either an error or the other fields.
	status := testStatus()
	status.Replica, status.Err = "n1.1", ErrRejected
	goldentest.CheckAllSet(t, status)

	failure := HeartbeatResult{Term: 300, LastIndex: 301, Success: true, Behind: true, Err: ErrRejected}
	goldentest.CheckAllSet(t, failure)
	success := failure
	success.Err = nil

	l := &link{unsent: newMailbox[[]byte]()}
	l.send(302, 303, "n2.1", []byte("payload"))

	goldentest.Check(t, fmt.Sprintf("messages.v%d.txt", handshakeVersion), fmt.Appendf(nil,
		"status %x\nheartbeats %x\nresults %x\nappend %x\n",
		status.encode(304), encodeHeartbeats(305, []Heartbeat{heartbeat}),
		encodeResults(306, []HeartbeatResult{success, failure}), l.unsent.take(1)[0]))
}
