package graph

import (
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/kv/dedupe"
)

// Limits that bound the cost of a request.
const (
	MaxBatch          = 10_000               // items per request
	MaxPageSize       = 10_000               // edges
	MaxPageBytes      = 1 << 20              // bytes of edges in a page, well under gRPC's 4 MiB
	EdgeOverheadBytes = 64                   // bytes that an edge counts toward MaxPageBytes, besides its properties
	MaxProps          = 1 << 10              // bytes of an edge's encoded properties and labels
	MaxLabels         = 16                   // per edge
	MaxLabelBytes     = 64                   // bytes of a label
	MaxConditions     = 4                    // per mutation
	MaxCounterKey     = 512                  // bytes
	MaxRequestID      = dedupe.MaxID         // bytes
	maxClockAhead     = 5 * 60e6             // microseconds by which an edge's time may be in the future
	DefaultPageSize   = 100                  // edges
	MaxTokenSlots     = consistency.MaxSlots // positions in a token
	SessionSlots      = MaxTokenSlots / 2    // positions that a session keeps; it ignores a read of more slots
	maxTokenTextBytes = 2048                 // characters of a token or page token
)
