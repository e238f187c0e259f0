package peer

import (
	"context"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

func (c *calls) ReadLists(ctx context.Context, req *peerv1.ReadListsRequest) (*peerv1.ReadListsResponse, error) {
	runs := make([]graph.ListRun, len(req.GetReads()))
	token, err := c.local.ReadLists(ctx, readOptionsFromProto(req.GetOptions()), mapSlice(req.GetReads(), listReadFromProto), runs)
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.ReadListsResponse{Runs: mapSlice(runs, listRunToProto), Token: token}, nil
}

func (c *calls) FindPeers(ctx context.Context, req *peerv1.FindPeersRequest) (*peerv1.FindPeersResponse, error) {
	found := make([]graph.FoundPeers, len(req.GetLists()))
	token, err := c.local.FindPeers(ctx, readOptionsFromProto(req.GetOptions()), mapSlice(req.GetLists(), listKeyFromProto), req.GetPeers(), found)
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.FindPeersResponse{Found: mapSlice(found, foundPeersToProto), Token: token}, nil
}

// ReadLists implements router.Service.
func (c *Client) ReadLists(ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun) (string, error) {
	res, err := callUnary(ctx, c, false, c.calls.ReadLists, &peerv1.ReadListsRequest{Options: readOptionsToProto(ro), Reads: mapSlice(reads, listReadToProto)})
	if err != nil {
		return "", err
	}
	if err := c.checkLen(len(res.GetRuns()), len(reads)); err != nil {
		return "", err
	}
	for i, r := range res.GetRuns() {
		if err := c.checkLen(len(r.GetTimes()), len(r.GetPeers())); err != nil {
			return "", err
		}
		runs[i] = graph.ListRun{Peers: r.GetPeers(), Times: deltaDecode(r.GetTimes()), More: r.GetMore(), Done: r.GetDone()}
	}
	return res.GetToken(), nil
}

// FindPeers implements router.Service.
func (c *Client) FindPeers(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, peers []uint64, found []graph.FoundPeers) (string, error) {
	res, err := callUnary(ctx, c, false, c.calls.FindPeers, &peerv1.FindPeersRequest{
		Options: readOptionsToProto(ro), Lists: mapSlice(lists, listKeyToProto), Peers: peers,
	})
	if err != nil {
		return "", err
	}
	if err := c.checkLen(len(res.GetFound()), len(lists)); err != nil {
		return "", err
	}
	for i, f := range res.GetFound() {
		at := deltaDecode(f.GetAt())
		if err := c.checkLen(len(f.GetTimes()), len(at)); err != nil {
			return "", err
		}
		for _, k := range at {
			if int(k) >= len(peers) {
				return "", c.checkLen(int(k)+1, len(peers))
			}
		}
		found[i] = graph.FoundPeers{Indexes: at, Times: deltaDecode(f.GetTimes())}
	}
	return res.GetToken(), nil
}

func listReadFromProto(r *peerv1.ListRead) graph.ListRead {
	out := graph.ListRead{List: listKeyFromProto(r.GetList()), Order: graph.Order(r.GetOrder()), Window: graph.AllTime(), Limit: int(r.GetLimit())}
	if w := r.GetWindow(); w != nil {
		out.Window = windowFromProto(w)
	}
	if k := r.GetFrom(); k != nil {
		out.From = &edgelist.Key{Time: k.GetTime(), ID: k.GetId()}
	}
	return out
}

func listReadToProto(r graph.ListRead) *peerv1.ListRead {
	out := &peerv1.ListRead{List: listKeyToProto(r.List), Order: uint32(r.Order), Limit: uint32(r.Limit)}
	if !r.Window.IsAll() {
		out.Window = windowToProto(r.Window)
	}
	if r.From != nil {
		out.From = &peerv1.Key{Time: r.From.Time, Id: r.From.ID}
	}
	return out
}

func listRunToProto(r graph.ListRun) *peerv1.ListRun {
	return &peerv1.ListRun{Peers: r.Peers, Times: deltaEncode(r.Times), More: r.More, Done: r.Done}
}

func foundPeersToProto(f graph.FoundPeers) *peerv1.FoundPeers {
	return &peerv1.FoundPeers{At: deltaEncode(f.Indexes), Times: deltaEncode(f.Times)}
}

// deltaEncode replaces each number with its difference from the previous one, in place.
func deltaEncode[N int64 | uint32](in []N) []N {
	for i := len(in) - 1; i > 0; i-- {
		in[i] -= in[i-1]
	}
	return in
}

func deltaDecode[N int64 | uint32](in []N) []N {
	for i := 1; i < len(in); i++ {
		in[i] += in[i-1]
	}
	return in
}
