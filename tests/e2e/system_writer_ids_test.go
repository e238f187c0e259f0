package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// systemWriter is a writer ID with the sequence number of its last call.
type systemWriter struct{ id, sequence uint64 }

const writerCallFormat = "writer %d call %d"

// newWriteID returns a request ID, or the name of a writer's next call. The operations put either into
// the request_id field, and writerConn moves the latter to the writer field.
func (c *systemClient) newWriteID() string {
	if c.rng.Intn(2) == 0 {
		return fmt.Sprint("r", c.rng.Int63())
	}
	w := &c.writers[c.rng.Intn(len(c.writers))]
	if w.id == 0 {
		w.id = rand.Uint64()
	}
	w.sequence++
	for i, r := range c.replays {
		c.replays[i].superseded = r.superseded || strings.HasPrefix(r.requestID, fmt.Sprint("writer ", w.id, " "))
	}
	c.s.count("writer ID")
	return fmt.Sprintf(writerCallFormat, w.id, w.sequence)
}

// writerConn sends the calls that newWriteID named with a writer instead of a request ID.
type writerConn struct{ grpc.ClientConnInterface }

func (c writerConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if r, ok := req.(interface{ GetRequestId() string }); ok {
		var w pb.WriterCall
		if _, err := fmt.Sscanf(r.GetRequestId(), writerCallFormat, &w.IdLow, &w.Sequence); err == nil {
			m := proto.Clone(req.(proto.Message)).ProtoReflect()
			m.Clear(m.Descriptor().Fields().ByName("request_id"))
			m.Set(m.Descriptor().Fields().ByName("writer"), protoreflect.ValueOfMessage(w.ProtoReflect()))
			req = m.Interface()
		}
	}
	return c.ClientConnInterface.Invoke(ctx, method, req, reply, opts...)
}

// replaySuperseded repeats a call whose writer has begun a later one, as if the attempt had been delayed.
// It gets the original result or an unknown outcome. Later reads check that it changed nothing.
func (c *systemClient) replaySuperseded(r replay) error {
	c.s.count("replay of a superseded call")
	return c.callVia("gRPC", func(ctx context.Context, d *daemon) error {
		if err := r.send(ctx, d); !isTransient(err) {
			return err
		}
		return nil
	})
}
