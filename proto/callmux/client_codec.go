package callmux

import (
	"slices"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/protocodec"
)

const (
	// recordsField is the number of the field CallFrame.records.
	recordsField = 1
	// maxReusedFrameBytes is the capacity of the largest buffer that a stream keeps for its next frame.
	maxReusedFrameBytes = 256 << 10
)

// frameCodec is the gRPC codec of one client stream. It receives all frames in one buffer, so the records of a frame
// are valid only until the next one is received.
type frameCodec struct {
	protocodec.GRPC
	buf []byte
}

// Unmarshal decodes data into v, which must be an empty *pb.CallFrame.
func (c *frameCodec) Unmarshal(data mem.BufferSlice, v any) error {
	b := slices.Grow(c.buf[:0], data.Len())[:data.Len()]
	data.CopyTo(b)
	if cap(b) <= maxReusedFrameBytes {
		c.buf = b
	}

	frame := v.(*pb.CallFrame)
	if field, wireType, tagBytes := protowire.ConsumeTag(b); field == recordsField && wireType == protowire.BytesType {
		if records, n := protowire.ConsumeBytes(b[tagBytes:]); tagBytes+n == len(b) {
			frame.Records = records
			return nil
		}
	}
	return protocodec.Unmarshal(b, frame)
}
