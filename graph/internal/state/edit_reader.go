package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/wire"
)

// An editReader decodes the edits of a CmdEdit. It runs a few edits ahead of its caller, so that the processor can load
// their cached rows from main memory together. Waiting for one row at a time would take longer than the edits do.
type editReader struct {
	views *view.Publisher

	d     wire.Decoder
	id    graph.WriteID // of the last decoded edit; the next ID is encoded relative to it
	left  int           // edits that have not been decoded
	ahead []decodedEdit // the part of group that next has not returned

	group [pagecache.MaxWarmKeys]decodedEdit
	keys  [pagecache.MaxWarmKeys][]byte
}

type decodedEdit struct {
	graph.CounterEdit
	encoded []byte // without the ID
}

// start begins to read a command, and returns the number of its edits.
func (r *editReader) start(body []byte, views *view.Publisher) int {
	r.views = views
	r.d = wire.Decoder{Rest: body}
	r.id = graph.WriteID{}
	r.left = r.d.Count()
	r.ahead = nil
	return r.left
}

// next returns the next edit, which is valid until the following call. It returns nil after the last edit, or in place
// of a malformed one.
func (r *editReader) next() *decodedEdit {
	if len(r.ahead) == 0 {
		r.decodeGroup()
		r.warmGroup()
	}
	if len(r.ahead) == 0 {
		return nil
	}

	e := &r.ahead[0]
	r.ahead = r.ahead[1:]
	return e
}

// finish returns an error if the command is malformed. Call it only when no edit is left.
func (r *editReader) finish() error { return r.d.Finish() }

func (r *editReader) decodeGroup() {
	n := 0
	for ; n < len(r.group) && r.left > 0; n++ {
		codec.DecodeWriteID(&r.d, &r.id)
		rest, e := r.d.Rest, &r.group[n]
		e.CounterEdit = codec.DecodeEdit(&r.d)
		if r.d.Err != nil {
			break
		}

		e.ID = r.id
		e.encoded = rest[:len(rest)-len(r.d.Rest)]
		r.left--
	}
	r.ahead = r.group[:n]
}

// warmGroup loads the rows of free-form counters. Those of vertices usually come from the packed counts.
func (r *editReader) warmGroup() {
	n := 0
	for i := range r.ahead {
		if c := &r.ahead[i].Counter; c.Key != "" {
			r.keys[n] = codec.AppendCounterKey(r.keys[n][:0], c)
			n++
		}
	}

	if n > 1 {
		r.views.WarmCounterRows(r.keys[:n])
	}
}
