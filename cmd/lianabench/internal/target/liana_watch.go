package target

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// LikeWatcher is implemented by servers that can stream changes.
type LikeWatcher interface {
	// WatchLikes streams likes on a dedicated connection until ctx or the stream ends. For each message, it
	// calls onLikes with the timestamps of the likes in that message. The first message is empty.
	WatchLikes(ctx context.Context, onLikes func(times []int64)) error
}

// WatchLikes implements LikeWatcher.
func (s *lianaServer) WatchLikes(ctx context.Context, onLikes func(times []int64)) error {
	// Disable automatic reconnection, because the benchmark must notice when the server disconnects a
	// watcher.
	conn, err := client.Dial(client.Config{Addrs: []string{s.addr}, DisableRetries: true})
	if err != nil {
		return fmt.Errorf("connect to %s: %w", s.addr, err)
	}
	defer conn.Close()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, lianav1.Changes_Watch_FullMethodName, grpc.ForceCodec(timesCodec{}))
	if err != nil {
		return err
	}
	if err := errors.Join(stream.SendMsg(&lianav1.WatchRequest{EdgeTypes: []string{likeType}}), stream.CloseSend()); err != nil {
		return err
	}
	for times := []int64(nil); ; times = times[:0] {
		if err := stream.RecvMsg(&times); err != nil {
			return err
		}
		onLikes(times)
	}
}

// timesCodec decodes only the edge times of a response. Decoding whole messages in 100 watchers
// would use more CPU than the server does.
type timesCodec struct{}

func (timesCodec) Name() string { return "proto" }

func (timesCodec) Marshal(v any) ([]byte, error) { return proto.Marshal(v.(proto.Message)) }

// Unmarshal extracts the nested field changes.edge.time from an encoded WatchResponse.
func (timesCodec) Unmarshal(b []byte, v any) error {
	times := v.(*[]int64)
	return eachField(b, 1, func(change []byte, _ uint64) error {
		return eachField(change, 2, func(edge []byte, _ uint64) error {
			return eachField(edge, 4, func(_ []byte, at uint64) error {
				*times = append(*times, int64(at))
				return nil
			})
		})
	})
}

// eachField calls the callback for each occurrence of the given protobuf field in b, passing the
// field's bytes or varint value.
func eachField(b []byte, want protowire.Number, do func([]byte, uint64) error) error {
	for len(b) > 0 {
		num, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return protowire.ParseError(n)
		}
		b = b[n:]
		var body []byte
		var value uint64
		switch kind {
		case protowire.BytesType:
			body, n = protowire.ConsumeBytes(b)
		case protowire.VarintType:
			value, n = protowire.ConsumeVarint(b)
		default:
			n = protowire.ConsumeFieldValue(num, kind, b)
		}
		if n < 0 {
			return protowire.ParseError(n)
		}
		b = b[n:]
		if num != want {
			continue
		}
		if err := do(body, value); err != nil {
			return err
		}
	}
	return nil
}

// IsSlowWatcherError reports whether err is a SLOW_WATCHER error with a resume token. The server
// returns that error when a watcher stops reading.
func IsSlowWatcherError(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Reason == "SLOW_WATCHER" && e.Metadata["resume_token"] != ""
}
