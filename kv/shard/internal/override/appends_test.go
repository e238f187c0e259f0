package override

import (
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestSharedPipeline(t *testing.T) {
	compare(t, "connections for three pipelines", 3, 1, func(f *fixture) int32 {
		f.start()
		for range 3 {
			pipe, err := f.transport.AppendEntriesPipeline(idB, idB)
			f.must(err)
			defer pipe.Close()
		}
		return f.b.dials.Load()
	})
}

// The leader must learn of every append that may be lost, because it does not resend one on its own.
func TestFailedAppendGetsAnUnsuccessfulResponse(t *testing.T) {
	for name, fault := range map[string]func(*fixture){
		"none":              func(*fixture) {},
		"broken connection": func(f *fixture) { f.b.down.Store(true) },
		"stopped replica":   func(f *fixture) { f.must(f.b.conns.Close()) },
		"blocked replica": func(f *fixture) {
			f.b.onAppend(func(*raft.AppendEntriesRequest) { time.Sleep(30 * time.Second) })
		},
	} {
		run(t, func(f *fixture) {
			f.start()
			pipe, err := f.transport.AppendEntriesPipeline(idB, idB)
			f.must(err)
			defer pipe.Close()
			fault(f)
			_, err = pipe.AppendEntries(appendArgs{term: 1, entries: 1}.request(idA), new(raft.AppendEntriesResponse))
			f.must(err)
			if got := (<-pipe.Consumer()).Response().Success; got != (name == "none") {
				f.t.Errorf("fault %q: success = %t", name, got)
			}
		})
	}
}

func TestAppendEncoding(t *testing.T) {
	want := &raft.AppendEntriesRequest{
		RPCHeader: rpcHeader(idA), Term: 1 << 40, PrevLogEntry: 300, PrevLogTerm: 3, LeaderCommitIndex: 299,
		Entries: []*raft.Log{
			{Index: 301, Term: 4, Type: raft.LogConfiguration, Extensions: []byte("e"), Data: []byte("d")},
			{Index: 302, Term: 5, Extensions: []byte("f"), Data: make([]byte, 1000)},
		},
	}
	b := encodeAppend(want)
	if got, err := decodeAppend(b); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if _, err := decodeAppend(b[:len(b)-1]); err == nil {
		t.Error("a truncated append was accepted")
	}
}
