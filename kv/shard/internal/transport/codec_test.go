package transport

import (
	"bytes"
	"encoding/hex"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

func testStatus() Status {
	return Status{Term: 1, OpenTerm: 2, AppliedIndex: 3, LastIndex: 4, DiskDelay: 5}
}

func testHeartbeats() []Heartbeat {
	return []Heartbeat{
		{Shard: 7, Term: 300, Target: "n2.1", Leader: "n1.9", Progress: LeaderProgress{true, 5, 300, 4}},
		{Shard: 1 << 31, Term: 1, Leader: "x"},
	}
}

func testResults() []HeartbeatResult {
	return []HeartbeatResult{{Term: 300, LastIndex: 5, Success: true}, {Err: errors.New("no")}, {Term: 1, Behind: true}}
}

func TestWireFormat(t *testing.T) {
	goldentest.CheckHex(t, "handshake", handshake{ForSnapshot, "one", 7, "n1-00000000000000ff"}.encode())
	goldentest.CheckHex(t, "status", testStatus().encode(300))
	for want, got := range map[string][]byte{
		"800107ac02046e322e31046e312e390105ac020480808080080100017800000000": encodeHeartbeats(128, testHeartbeats()),
		"800100ac0205010001026e6f0001000001":                                 encodeResults(128, testResults()),
	} {
		if hex.EncodeToString(got) != want {
			t.Errorf("got %x, want %s", got, want)
		}
	}
}

func TestRoundTrip(t *testing.T) {
	for _, want := range []handshake{{}, {ForRaft, strings.Repeat("c", 64), 1 << 31, strings.Repeat("r", 255)}} {
		if got, err := readHandshake(bytes.NewReader(want.encode())); err != nil || got != want {
			t.Errorf("readHandshake = %+v, %v; want %+v", got, err, want)
		}
	}
	want, got := testStatus(), Status{}
	seq := got.decode([statusBytes]byte(want.encode(5)))
	if seq != 5 || got != want {
		t.Errorf("decode = %d, %+v; want 5, %+v", seq, got, want)
	}
}

func FuzzReadHandshake(f *testing.F) {
	f.Add(handshake{ForSnapshot, "one", 7, "n1-00000000000000ff"}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if h, err := readHandshake(bytes.NewReader(b)); err == nil && !bytes.HasPrefix(b, h.encode()) {
			t.Fatalf("%x does not round-trip: %+v", b, h)
		}
	})
}

func FuzzDecodeStatus(f *testing.F) {
	f.Add(testStatus().encode(300))
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) != statusBytes {
			return
		}
		var s, s2 Status
		seq := s.decode([statusBytes]byte(b))
		seq2 := s2.decode([statusBytes]byte(s.encode(seq)))
		if s != s2 || seq != seq2 {
			t.Fatalf("%x does not round-trip: %+v", b, s)
		}
	})
}

func FuzzDecodeHeartbeats(f *testing.F) {
	f.Add(encodeHeartbeats(9, testHeartbeats()), 1)
	f.Add(encodeResults(9, testResults()), 3)
	f.Fuzz(func(t *testing.T, b []byte, n int) {
		if ts, got, err := decodeHeartbeats(b); err == nil {
			ts2, got2, err := decodeHeartbeats(encodeHeartbeats(ts, got))
			if err != nil || ts != ts2 || !slices.Equal(got, got2) {
				t.Fatalf("heartbeats %x do not round-trip: %v", b, err)
			}
		}
		if n < 0 || n > maxHeartbeats {
			return
		}
		if ts, got, err := decodeResults(b, n); err == nil {
			ts2, got2, err := decodeResults(encodeResults(ts, got), n)
			if err != nil || ts != ts2 || !reflect.DeepEqual(got, got2) {
				t.Fatalf("results %x do not round-trip: %v", b, err)
			}
		}
	})
}
