package override

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

// TestAppendFormat pins the payloads of appends, which belong to version 1 of the transport's handshake.
func TestAppendFormat(t *testing.T) {
	request := encodeAppend(&raft.AppendEntriesRequest{
		RPCHeader:         rpcHeader("n1.1"),
		Term:              300,
		PrevLogEntry:      301,
		PrevLogTerm:       302,
		LeaderCommitIndex: 303,
		Entries: []*raft.Log{
			{Index: 304, Term: 305, Type: raft.LogBarrier, Extensions: []byte("extensions"), Data: []byte("data")},
		},
	})

	response, err := serveAppend(t.Context(), request, func(any) raft.RPCResponse {
		return raft.RPCResponse{Response: &raft.AppendEntriesResponse{Term: 306, LastLog: 307, Success: true}}
	})
	if err != nil {
		t.Fatal(err)
	}
	goldentest.Check(t, "append.v1.txt", fmt.Appendf(nil, "request %x\nresponse %x\n", request, response))
}
