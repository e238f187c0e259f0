package graph

import (
	"fmt"
	"sync"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv"
)

// Merger returns the merge operator for edge list pages. The state store must be opened with this
// operator. The operator's name is persisted and must not change.
func Merger() *kv.Merger {
	buffers := sync.Pool{New: func() any { return new(edgelist.Scratch) }}
	return &kv.Merger{
		Name:      "liana.edgelist.v1",
		IsOperand: edgelist.IsOperand,
		Fold: func(key, base []byte, operands [][]byte) ([]byte, error) {
			s := buffers.Get().(*edgelist.Scratch)
			defer buffers.Put(s)
			v, err := s.Fold(base, operands)
			return v, mergeError(key, err)
		},
		Combine: func(key []byte, operands [][]byte) ([]byte, error) {
			s := buffers.Get().(*edgelist.Scratch)
			defer buffers.Put(s)
			v, err := s.Combine(operands)
			return v, mergeError(key, err)
		},
	}
}

func mergeError(key []byte, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: key %x: %w", kv.ErrCorruption, key, err)
}
