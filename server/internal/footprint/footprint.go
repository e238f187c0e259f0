// Package footprint decides, before a request is decoded, whether it may be, and how much of the limit
// limits.max_call_bytes it takes.
package footprint

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/proto/protocodec"
)

const (
	// memoryPerWeight is the memory that one byte of the limit stands for.
	memoryPerWeight = 3
	// tinyBytes is the size up to which a request is not measured, because it cannot take much memory.
	tinyBytes = 512
	// maxListItems is far above the limit of any list, so that a handler can name its own limit for most mistakes.
	maxListItems = 10 * graph.MaxBatch

	// A request may take maxExpansion times the size of the largest one, and at least minMemoryLimit. That is enough
	// for a full batch with the shortest properties.
	maxExpansion   = 16
	minMemoryLimit = 32 << 20
)

// A Scale weighs requests. The weight of a request is its encoded size, or a third of its decoded size if that is more.
type Scale struct {
	// These are the settings limits.max_message_bytes and limits.max_call_bytes.
	MaxMessageBytes, MaxCallBytes int
}

// Proto returns the weight of an encoded message. It returns a *graph.InvalidError if that must not be decoded.
func (s Scale) Proto(b []byte, d protoreflect.MessageDescriptor) (weight int64, err error) {
	if len(b) <= tinyBytes {
		return int64(len(b)), nil
	}
	return s.weigh(len(b), protocodec.Measure(b, d))
}

// JSON is like Proto for the JSON form of a message.
func (s Scale) JSON(b []byte) (weight int64, err error) {
	if len(b) <= tinyBytes {
		return int64(len(b)), nil
	}
	return s.weigh(len(b), measureJSON(b))
}

func (s Scale) weigh(size int, f protocodec.Footprint) (weight int64, err error) {
	if f.Items > maxListItems {
		return 0, graph.Invalidf(f.LongestList, fmt.Sprintf("at most %d, and fewer for some fields", graph.MaxBatch),
			"got %d items; send them in several requests", f.Items)
	}
	if limit := max(maxExpansion*int64(s.MaxMessageBytes), minMemoryLimit); f.Bytes > limit {
		return 0, graph.Invalidf("request", fmt.Sprintf("%d MiB", limit>>20),
			"its items would take %d MiB of memory; send them in several requests", f.Bytes>>20)
	}

	// A request that weighed more than the limit could never be served.
	return min(max(int64(size), f.Bytes/memoryPerWeight), int64(s.MaxCallBytes)), nil
}

// JSON does not show the types of its values, so these estimates cover the largest ones.
const (
	objectBytes = 320
	valueBytes  = 64
)

// measureJSON is like protocodec.Measure for JSON.
func measureJSON(b []byte) protocodec.Footprint {
	f := protocodec.Footprint{Bytes: int64(len(b))}

	// The decoder would have to remember all names to find a duplicate. It reads a bytes.Buffer without a copy.
	d := jsontext.NewDecoder(bytes.NewBuffer(b), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	for {
		kind, items := d.StackIndex(d.StackDepth())
		isName := kind == '{' && items%2 == 0

		token, err := d.ReadToken()
		switch {
		case err != nil:
			// The decoder of the request describes a syntax error better. It may get further than this one.
			rest := b[d.InputOffset():]
			f.Bytes += int64(bytes.Count(rest, []byte("{"))*objectBytes + bytes.Count(rest, []byte(","))*valueBytes)
			return f
		case token.Kind() == '{':
			f.Bytes += objectBytes
		case token.Kind() == ']' && int(items) > f.Items:
			f.LongestList, f.Items = fmt.Sprintf("%.64s", d.StackPointer().LastToken()), int(items)
		case token.Kind() != ']' && !isName:
			f.Bytes += valueBytes
		}
	}
}
