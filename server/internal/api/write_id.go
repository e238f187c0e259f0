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
func decodeWriteID(req identified) (id graph.WriteID, _ error) {
	if w := req.GetWriter(); w != nil {
		if id = graph.WriterCall(w.IdHigh, w.IdLow, w.Sequence, uint64(w.AgeMillis)); !id.IsSet() {
			return id, graph.Invalidf("writer", "a random ID in id_high and id_low", "the ID is 0")
		}
	}
	id.Request = req.GetRequestId()
	return id, graph.ValidateWriteID(&id)
}
