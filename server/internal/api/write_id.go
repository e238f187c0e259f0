package api

import (
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// identified provides the fields with which a write request can be deduplicated.
type identified interface {
	GetRequestId() string
	GetWriter() *pb.WriterCall
}

// decodeWriteID returns the ID of the first write in req.
func decodeWriteID(req identified) (graph.WriteID, error) {
	id, err := decodeWriter(req.GetWriter())
	if err != nil {
		return id, err
	}

	id.Request = req.GetRequestId()
	return id, graph.ValidateWriteID(&id)
}

// decodeWriter returns the ID of the first write in a writer's call, or the zero ID if w is nil.
func decodeWriter(w *pb.WriterCall) (graph.WriteID, error) {
	if w == nil {
		return graph.WriteID{}, nil
	}

	id := graph.WriterCall(w.IdHigh, w.IdLow, w.Sequence, uint64(w.AgeMillis))
	if !id.IsSet() {
		return id, graph.Invalidf("writer", "a random ID in id_high and id_low", "the ID is 0")
	}
	return id, graph.ValidateWriteID(&id)
}
