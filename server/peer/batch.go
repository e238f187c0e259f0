package peer

import (
	"bytes"
	"runtime"
	"sync"

	"google.golang.org/protobuf/proto"
)

const (
	// maxBatchedRequestBytes is the largest request that is batched. A larger one would delay the others.
	maxBatchedRequestBytes = 64 << 10
	// batchBytes is the size at which a batch is full.
	batchBytes = 256 << 10
)

// setItems adds encoded items to a batch message. Each item must be an encoded batch message with
// one element. Concatenating protobuf messages merges their repeated fields, so the receiver
// decodes a single batch with all elements.
//
// This lets each caller encode its own item. An encoding error then fails only that call instead of
// the whole stream, and a canceled caller can reuse its buffers immediately.
func setItems(batch proto.Message, items [][]byte) {
	batch.ProtoReflect().SetUnknown(bytes.Join(items, nil))
}

// yieldWhileGrowing yields to other goroutines until a queue stops growing, so that more items are
// sent in one batch. It calls the length function with mu held.
func yieldWhileGrowing(mu *sync.Mutex, length func() int) {
	for last := 0; ; runtime.Gosched() {
		mu.Lock()
		n := length()
		mu.Unlock()
		if n == last {
			return
		}
		last = n
	}
}

// notify signals a channel of capacity 1 without blocking.
func notify(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
