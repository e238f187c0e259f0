package kv

import (
	"bytes"
	"fmt"
	"slices"
)

// ReplacementValidator checks the keys of a Replacement: engines share it.
type ReplacementValidator struct {
	spans   []Span
	spanIdx int // place of the span that the keys have reached
	lastKey []byte
}

// NewReplacementValidator returns the check for parts.
func NewReplacementValidator(spans SpanSet) *ReplacementValidator {
	return &ReplacementValidator{spans: spans.Spans()}
}

// CheckKey returns the place in Parts.Spans of the span that key lies in; ErrReplacementKey where
// there is none, it is left already, or the key before it was not smaller.
func (v *ReplacementValidator) CheckKey(key []byte) (int, error) {
	if err := checkKey(key); err != nil {
		return 0, err
	}
	for ; v.spanIdx < len(v.spans); v.spanIdx++ {
		if v.spans[v.spanIdx].Contains(key) {
			if v.lastKey != nil && bytes.Compare(key, v.lastKey) <= 0 {
				return 0, ErrReplacementKey
			}
			v.lastKey = append(v.lastKey[:0], key...)
			return v.spanIdx, nil
		}
		v.lastKey = nil
	}
	return 0, ErrReplacementKey
}

// CheckRows checks the rows of a Commit: each lies outside of the parts, and no two have
// one key.
func (v *ReplacementValidator) CheckRows(rows []Row) error {
	seen := make(map[string]bool, len(rows))
	for _, r := range rows {
		if err := checkKey(r.Key); err != nil {
			return err
		}
		if seen[string(r.Key)] || slices.ContainsFunc(v.spans, func(s Span) bool { return s.Contains(r.Key) }) {
			return ErrReplacementKey
		}
		seen[string(r.Key)] = true
	}
	return nil
}

// checkKey refuses what the writing methods of a Batch refuse.
func checkKey(key []byte) error {
	switch {
	case len(key) == 0:
		return ErrEmptyKey
	case len(key) > MaxKeySize:
		return fmt.Errorf("%w: key of %d bytes, limit %d", ErrTooLarge, len(key), MaxKeySize)
	}
	return nil
}

// Contains reports whether key lies in the span.
func (s Span) Contains(key []byte) bool {
	return bytes.Compare(key, s.Lower) >= 0 && (s.Upper == nil || bytes.Compare(key, s.Upper) < 0)
}
