package kv

import (
	"bytes"
	"fmt"
	"slices"
)

// ReplacementValidator checks that the keys written to a Replacement meet that interface's
// requirements. It is a helper for storage engine implementations.
type ReplacementValidator struct {
	spans   []Span
	spanIdx int // index of the span being filled
	lastKey []byte
}

// NewReplacementValidator returns a validator for a replacement of spans.
func NewReplacementValidator(spans SpanSet) *ReplacementValidator {
	return &ReplacementValidator{spans: spans.Spans()}
}

// CheckKey validates the next key passed to Replacement.Set and returns the index of its span in
// SpanSet.Spans.
func (v *ReplacementValidator) CheckKey(key []byte) (int, error) {
	if err := CheckKey(key); err != nil {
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

// CheckRows verifies that the rows passed to Replacement.Commit are distinct and outside the spans.
func (v *ReplacementValidator) CheckRows(rows []Row) error {
	seen := make(map[string]bool, len(rows))
	for _, r := range rows {
		if err := CheckKey(r.Key); err != nil {
			return err
		}
		if seen[string(r.Key)] || slices.ContainsFunc(v.spans, func(s Span) bool { return s.Contains(r.Key) }) {
			return ErrReplacementKey
		}
		seen[string(r.Key)] = true
	}
	return nil
}

// CheckKey returns ErrEmptyKey or ErrTooLarge if a Store cannot hold key.
func CheckKey(key []byte) error {
	switch {
	case len(key) == 0:
		return ErrEmptyKey
	case len(key) > MaxKeySize:
		return fmt.Errorf("%w: key has %d bytes, limit is %d", ErrTooLarge, len(key), MaxKeySize)
	}
	return nil
}

// Contains reports whether key is in the span.
func (s Span) Contains(key []byte) bool {
	return bytes.Compare(key, s.Lower) >= 0 && (s.Upper == nil || bytes.Compare(key, s.Upper) < 0)
}

// CheckAscending verifies that rows meet the requirements of Store.Ingest.
func CheckAscending(rows []Row) error {
	for i, r := range rows {
		if err := CheckKey(r.Key); err != nil {
			return err
		}
		if i > 0 && bytes.Compare(rows[i-1].Key, r.Key) >= 0 {
			return fmt.Errorf("kv: key %x is a duplicate or is out of order", r.Key)
		}
	}
	return nil
}
