package shard

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestHeartbeatFormatsAreFrozen(t *testing.T) {
	sent := []*beat{
		{shard: 7, term: 300, replica: "n2.1", leader: "n1.9", standing: standing{true, 5, 300}},
		{shard: 1 << 31, term: 1, replica: "", leader: "x"},
	}
	if got, want := hex.EncodeToString(encodeBeats(128, sent)), "800107ac02046e322e31046e312e390105ac02808080800801000178000000"; got != want {
		t.Errorf("heartbeats %s, want %s", got, want)
	}
	responses := []beatAnswer{{term: 300, last: 5, success: true}, {err: errors.New("no")}, {term: 1, behind: true}}
	if got, want := hex.EncodeToString(encodeBeatAnswers(128, responses)), "800100ac0205010001026e6f0001000001"; got != want {
		t.Errorf("answers %s, want %s", got, want)
	}
}

func sameBeats(a, b []*beat) bool {
	strip := func(all []*beat) (out []beat) {
		for _, one := range all {
			out = append(out, beat{shard: one.shard, term: one.term, replica: one.replica, leader: one.leader, standing: one.standing})
		}
		return out
	}
	return reflect.DeepEqual(strip(a), strip(b))
}

func FuzzDecodeBeats(f *testing.F) {
	f.Add(encodeBeats(9, []*beat{{shard: 7, term: 300, replica: "n2.1", leader: "n1.9", standing: standing{true, 5, 300}}}), 1)
	f.Add(encodeBeatAnswers(9, []beatAnswer{{term: 3, last: 1, success: true}, {err: errors.New("no")}}), 2)
	f.Fuzz(func(t *testing.T, b []byte, n int) {
		if mark, got, err := decodeBeats(b); err == nil {
			if m, again, err := decodeBeats(encodeBeats(mark, got)); err != nil || m != mark || !sameBeats(got, again) {
				t.Fatalf("%x does not round-trip: %v", b, err)
			}
		}
		if n < 0 || n > maxBeats {
			return
		}
		if mark, got, err := decodeBeatAnswers(b, n); err == nil {
			if m, again, err := decodeBeatAnswers(encodeBeatAnswers(mark, got), n); err != nil || m != mark || !reflect.DeepEqual(got, again) {
				t.Fatalf("answers %x do not survive a second coding: %v", b, err)
			}
		}
	})
}

// countedConn counts the messages that are written.
type countedConn struct {
	net.Conn
	written *int
}

func (c countedConn) Write(b []byte) (int, error) {
	*c.written++
	return c.Conn.Write(b)
}

// Heartbeats of many groups for one node go in one message, and each gets its own answer.
func TestHeartbeatsShareMessages(t *testing.T) {
	f := newCluster(t, 2, func(c *NodeConfig) { c.PeerHeartbeat = 2 * time.Second }).bootstrap()
	from, to := f.nodes[0].node, f.nodes[1].shards[1]
	from0 := f.nodes[0].shards[1].instance.Load()
	here, there := net.Pipe()
	written := 0
	line := &beatLine{beats: from.beats, to: "n2", wake: make(chan struct{}, 1), conn: countedConn{here, &written}}
	f.must(f.nodes[1].node.beats.serve(there))
	var sent []*beat
	for i := range 64 {
		one := &beat{shard: 1, term: 1, replica: to.replica, leader: f.nodes[0].shards[1].replica, stands: from0.transport.stands, answered: make(chan beatAnswer, 1)}
		if i%2 == 1 { // one for a replica that is not there
			one.replica = "n2.other"
		}
		line.add(one)
		sent = append(sent, one)
	}
	line.tell(line.take())
	for i, one := range sent {
		a := <-one.answered
		if i%2 == 1 && (a.err == nil || !strings.Contains(a.err.Error(), "another replica")) {
			t.Errorf("a heartbeat for a replica that is gone: %+v", a)
		}
		if i%2 == 0 && (a.err != nil || a.term != to.raft().CurrentTerm()) {
			t.Errorf("a heartbeat of term 1: %+v, the replica is in term %d", a, to.raft().CurrentTerm())
		}
	}
	if written != 1 {
		t.Errorf("%d messages for 64 heartbeats", written)
	}
	line.drop()
}

// A connection for heartbeats is for one node of one cluster (RULES A8).
func TestRuleA8_HeartbeatsOfStrangersAreRefused(t *testing.T) {
	f := newCluster(t, 2, nil).bootstrap()
	for _, h := range []hello{
		{forHeartbeats, "another", 0, "n2"},
		{forHeartbeats, "one", 0, "n3"},
	} {
		here, there := net.Pipe()
		go f.nodes[1].node.Accept(there)
		if err := greet(here, time.Now().Add(time.Minute), h); !errors.Is(err, errForeignHello) {
			t.Errorf("%+v: %v", h, err)
		}
		_ = here.Close()
	}
}

// What a peer sends that is no message ends the connection, and is not held in memory.
func TestHeartbeatsOfGarbage(t *testing.T) {
	f := newCluster(t, 2, nil).bootstrap()
	for _, garbage := range []string{"\xff\xff\xff\xff", "\x00\x00\x00\x02\x01\xff", "\x00\x10\x00\x01"} {
		here, there := net.Pipe()
		f.must(f.nodes[1].node.beats.serve(there))
		_ = here.SetDeadline(time.Now().Add(time.Minute))
		if _, err := fmt.Fprint(here, garbage); err != nil {
			t.Fatal(err)
		}
		if _, err := here.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("%q: %v, want an end", garbage, err)
		}
		_ = here.Close()
	}
}

// A replica that does not take its heartbeat holds up those of the other groups no longer
// than they gather: a message waits for the answer to the one before.
func TestAReplicaThatHangsHoldsUpNoHeartbeats(t *testing.T) {
	f := newCluster(t, 2, func(c *NodeConfig) { c.PeerHeartbeat = 400 * time.Millisecond }).bootstrap()
	n, hung := f.nodes[1].node, f.nodes[1].shards[1]
	unread := make(chan raft.RPCResponse) // Raft waits for its reader
	hung.instance.Load().transport.hand(raft.RPC{RespChan: unread, Command: &raft.AppendEntriesRequest{}})
	t.Cleanup(func() { <-unread })
	var responses []beatAnswer
	quickly(t, time.Second, "an answer at a heartbeat of 400 ms", func() time.Duration {
		start := time.Now()
		responses = n.takeBeats(time.Time{}, []*beat{
			{shard: 1, term: 1 << 20, replica: hung.replica, answered: make(chan beatAnswer, 1)},
			{shard: 1, term: 1, replica: "n2.other", answered: make(chan beatAnswer, 1)},
		})
		return time.Since(start)
	})
	for i, want := range []string{"busy", "another replica"} {
		if err := responses[i].err; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("heartbeat %d: %v, want %q", i, err, want)
		}
	}
}

// A heartbeat of another term goes Raft's way of all messages. Taken beside them, its term could be
// saved after a vote in a later one, and the replica would follow a leader that it has voted down.
func TestTheTermOfAHeartbeatIsSetByRaftsOwnLoop(t *testing.T) {
	f := newCluster(t, 2, func(c *NodeConfig) { c.PeerHeartbeat = 2 * time.Second }).bootstrap()
	f.add("a")
	to := f.nodes[1].shards[1]
	transport := to.instance.Load().transport
	taken := *transport.heartbeat.Load()
	var beside atomic.Uint64
	transport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if a, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && a.Term > to.raft().CurrentTerm() {
			beside.Store(a.Term)
		}
		taken(rpc)
	})
	term := to.raft().CurrentTerm() + 5
	one := &beat{shard: 1, term: term, replica: to.replica, leader: f.nodes[0].shards[1].replica, answered: make(chan beatAnswer, 1)}
	f.nodes[1].node.takeBeats(time.Time{}, []*beat{one}) // on a busy machine it is set later
	eventually(t, "the term of the heartbeat", func() bool { return to.raft().CurrentTerm() >= term })
	if term := beside.Load(); term != 0 {
		t.Errorf("term %d was set beside what Raft did", term)
	}
}
