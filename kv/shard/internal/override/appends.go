package override

import (
	"context"
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/shard/internal/transport"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/kv/wire"
)

const (
	// appendsPerEntry is the number of appends that may be in flight for each entry of Config.MaxInFlight. The
	// second carries a commit index or a full entry. More would keep a slow follower from getting batches.
	appendsPerEntry = 2
	// maxUnreadResponses is the number of responses at which a pipeline fails.
	//
	// Liveness: after a follower rejects an append, hashicorp/raft stops reading responses but may
	// keep sending. In its own pipeline, the next send would then block forever.
	maxUnreadResponses = 64
)

// sharedPipeline is a raft.AppendPipeline on the connection that all groups share.
//
// Cost per group: hashicorp/raft gives each pipeline a connection of its own. Every append then takes four
// system calls, and the appends of different groups reach a follower too far apart to share a disk sync.
type sharedPipeline struct {
	*transport.Pipe
	maxInFlight func() int
	inflight    atomic.Int64
	answered    chan struct{} // signals that inflight has decreased
	responses   chan raft.AppendFuture
	timer       *time.Timer
}

func openPipeline(
	conns *transport.Conns, target raft.ServerAddress, maxInFlight func() int,
) (raft.AppendPipeline, error) {
	ctx, cancel := context.WithTimeout(conns.Context(), transport.Timeout)
	defer cancel()
	pipe, err := conns.OpenPipe(ctx, string(target))
	return &sharedPipeline{
		Pipe:        pipe,
		maxInFlight: maxInFlight,
		answered:    make(chan struct{}, 1),
		responses:   make(chan raft.AppendFuture, maxUnreadResponses),
		timer:       time.NewTimer(transport.Timeout),
	}, err
}

func (p *sharedPipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// AppendEntries returns a nil future, because hashicorp/raft reads futures only from Consumer. If the append
// fails, its response is unsuccessful, which makes hashicorp/raft close the pipeline.
func (p *sharedPipeline) AppendEntries(
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	p.timer.Reset(transport.Timeout)
	for int(p.inflight.Load()) >= appendsPerEntry*p.maxInFlight() {
		select {
		case <-p.answered:
		case <-p.Closed():
			return nil, raft.ErrPipelineShutdown
		case <-p.timer.C: // The follower is blocked, but other groups keep the connection alive.
			return nil, raft.ErrPipelineShutdown
		}
	}

	inflight := int(p.inflight.Add(1))
	if len(p.responses)+inflight > maxUnreadResponses { // The callback below must never block.
		return nil, raft.ErrPipelineShutdown
	}

	f := &appendFuture{start: time.Now(), req: req, resp: resp}
	return nil, p.Send(encodeAppend(req), func(response []byte, err error) {
		d := wire.Decoder{Rest: response}
		term := d.Uvarint()
		success := d.Uvarint() == 1
		switch {
		case err != nil:
			f.err = err
		case d.Err != nil:
			f.err = d.Err
		default:
			resp.Term = term
			resp.Success = success
		}

		p.responses <- f
		p.inflight.Add(-1)
		wait.Signal(p.answered)
	})
}

// appendFuture is a completed append.
type appendFuture struct {
	start time.Time
	req   *raft.AppendEntriesRequest
	resp  *raft.AppendEntriesResponse
	err   error
}

func (f *appendFuture) Error() error                          { return f.err }
func (f *appendFuture) Start() time.Time                      { return f.start }
func (f *appendFuture) Request() *raft.AppendEntriesRequest   { return f.req }
func (f *appendFuture) Response() *raft.AppendEntriesResponse { return f.resp }

// serveAppends passes the appends from shared pipelines to handle until conns is closed. A response is
// term | success.
func serveAppends(conns *transport.Conns, handle func(req any) raft.RPCResponse) {
	for a := range conns.Appends() {
		a.Respond(serveAppend(conns.Context(), a.Request, handle))
	}
}

func serveAppend(ctx context.Context, request []byte, handle func(req any) raft.RPCResponse) (b []byte, _ error) {
	req, err := decodeAppend(request)
	if err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	result := handle(req)
	if resp, ok := result.Response.(*raft.AppendEntriesResponse); ok {
		b = binary.AppendUvarint(b, resp.Term)
		b = wire.AppendBool(b, resp.Success)
	}
	return b, result.Error
}

// encodeAppend returns leader | term | previous index | previous term | commit index, followed by
// index | term | type | extensions | data for each entry. Integers and lengths are uvarints.
func encodeAppend(req *raft.AppendEntriesRequest) []byte {
	b := wire.AppendBytes(make([]byte, 0, 512), req.ID)
	put := func(numbers ...uint64) {
		for _, n := range numbers {
			b = binary.AppendUvarint(b, n)
		}
	}
	put(req.Term, req.PrevLogEntry, req.PrevLogTerm, req.LeaderCommitIndex)
	for _, e := range req.Entries {
		put(e.Index, e.Term, uint64(e.Type))
		b = wire.AppendBytes(wire.AppendBytes(b, e.Extensions), e.Data)
	}
	return b
}

// decodeAppend is the inverse of encodeAppend. The entries refer to the memory of b.
func decodeAppend(b []byte) (*raft.AppendEntriesRequest, error) {
	d := wire.Decoder{Rest: b}
	req := &raft.AppendEntriesRequest{
		RPCHeader:         rpcHeader(string(d.Bytes())),
		Term:              d.Uvarint(),
		PrevLogEntry:      d.Uvarint(),
		PrevLogTerm:       d.Uvarint(),
		LeaderCommitIndex: d.Uvarint(),
	}

	for len(d.Rest) > 0 && d.Err == nil {
		req.Entries = append(req.Entries, &raft.Log{
			Index:      d.Uvarint(),
			Term:       d.Uvarint(),
			Type:       raft.LogType(d.Uvarint()),
			Extensions: d.Bytes(),
			Data:       d.Bytes(),
		})
	}

	return req, d.Err
}
