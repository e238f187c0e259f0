package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// Only the shard of the source vertex changes a forward edge. The shard of the destination vertex
// must send it a request. A request names the edge and the desired state, so it is harmless if it
// arrives late or twice.

// enforceMark is called after an inverse edge changes. It requests that the source's shard delete, hide or
// unhide the edge if that is needed to match the state of the destination vertex. The background job that
// deletes, hides or unhides a vertex can therefore scan each list once and ignore edges that arrive later.
func (ew *edgeWriter) enforceMark(rec *codec.Record) error {
	hiddenByDst := rec.Kind.HidesEdge() && codec.HiddenBy(rec.Bits)&codec.HiddenByDestination != 0
	syncedAsHidden := rec.Kind == codec.RecSync && rec.Bits == codec.SyncHidden
	switch state := ew.marks.state(rec.List.Vertex); {
	case state == graph.VertexDeleting:
		startTime := ew.marks.byVertex[rec.List.Vertex].StartTime
		return ew.request(deleteRequest(codec.DeleteAnyTime, startTime), rec.List, rec.Neighbor)
	case state.HidesEdges() && !hiddenByDst:
		return ew.request(codec.Record{Kind: codec.RecRequestHide}, rec.List, rec.Neighbor)
	case !state.HidesEdges() && (hiddenByDst || syncedAsHidden):
		// The destination vertex is visible, but the edge is hidden. The vertex may have been
		// unhidden after this shard requested to hide the edge, so send a request that undoes the
		// earlier one.
		return ew.request(codec.Record{Kind: codec.RecRequestShow}, rec.List, rec.Neighbor)
	}
	return nil
}

// deleteRequest returns the request for a delete that happens at the given time. scope is a codec.Delete constant.
func deleteRequest(scope byte, time int64) codec.Record {
	return codec.Record{Kind: codec.RecRequestDelete, Bits: scope, Time: time}
}

// request sends the shard of src the request rec to delete, hide or unhide the edge from src to
// l.Vertex. The key l identifies the edge's inverse list.
func (ew *edgeWriter) request(rec codec.Record, l graph.ListKey, src uint64) error {
	if ew.replaying {
		return nil
	}
	def, _ := ew.meta.schema.EdgeTypeByID(l.Type)
	rec.Position = ew.log.reserve()
	rec.List = def.ForwardList(src)
	rec.Neighbor = l.Vertex.ID
	if mark, ok := ew.marks.byVertex[l.Vertex]; ok {
		mark.LastRequest = rec.Position
		ew.marks.set(l.Vertex, mark)
	}
	shard, local := ew.meta.shardOf(rec.List.Vertex)
	if local {
		return ew.applyRequest(&rec)
	}
	ew.log.add(&rec)
	ew.streams.send(shard, &rec)
	return nil
}

func (ew *edgeWriter) applyRequest(rec *codec.Record) error {
	def, ok := ew.meta.schema.EdgeTypeByID(rec.List.Type)
	if !ok {
		return kv.Corruptionf("record %d has unknown edge type %d", rec.Position, rec.List.Type)
	}
	return ew.changeOnBehalfOf(codec.HiddenByDestination, rec, forwardEdge{def, rec.List.Vertex.ID, rec.Neighbor})
}

// changeOnBehalfOf deletes, hides or unhides an edge for the job of one of its two vertices.
// bit identifies that vertex: HiddenBySource or HiddenByDestination.
func (ew *edgeWriter) changeOnBehalfOf(bit codec.HiddenBy, request *codec.Record, f forwardEdge) error {
	switch request.Kind {
	case codec.RecRequestHide:
		return ew.setHiddenBits(f, bit, 0)
	case codec.RecRequestShow:
		return ew.setHiddenBits(f, 0, bit)
	}

	if request.Bits != codec.DeleteAnyTime {
		d := edgeDraft{forwardEdge: f}
		if err := ew.find(&d); err != nil {
			return err
		}
		if d.old.Time > request.Time {
			return nil // The edge is newer than the request.
		}
		if request.Bits == codec.DeleteAtTime && d.old.Time != request.Time {
			return nil // The request is for another version of the edge.
		}
	}

	_, err := ew.delete(f, deletion{time: request.Time, cause: graph.CauseJob})
	return err
}
