package api

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// Protobuf field numbers. TestAppendEdgeDetails compares their use with the generated decoder.
const (
	// Fields of EdgeDetails.
	fieldProperties = 2
	fieldLabels     = 3
	fieldExpireAt   = 4

	// Fields of the entry of a map.
	fieldKey   = 1
	fieldValue = 2
)

// appendEdgeDetails appends an encoded pb.EdgeDetails that has the stored attributes of an edge, and no time. It does
// not allocate, as building the message would.
func appendEdgeDetails(buf, props []byte) ([]byte, error) {
	expireAt, data, err := edgelist.VisitAttributes(props, func(label []byte) {
		buf = appendBytesField(buf, fieldLabels, label)
	})
	if err != nil {
		return nil, kv.Corruptionf("%w", err)
	}

	if expireAt != 0 {
		buf = protowire.AppendTag(buf, fieldExpireAt, protowire.VarintType)
		buf = protowire.AppendVarint(buf, uint64(expireAt))
	}

	err = graph.VisitProps(data, func(name, value []byte) {
		size := protowire.SizeTag(fieldKey) + protowire.SizeBytes(len(name)) +
			protowire.SizeTag(fieldValue) + protowire.SizeBytes(len(value))
		buf = protowire.AppendTag(buf, fieldProperties, protowire.BytesType)
		buf = protowire.AppendVarint(buf, uint64(size))
		buf = appendBytesField(buf, fieldKey, name)
		buf = appendBytesField(buf, fieldValue, value)
	})
	return buf, err
}

func appendBytesField(buf []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(buf, number, protowire.BytesType), value)
}
