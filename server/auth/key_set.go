package auth

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
)

// KeySet is the JSON document that the catalog and backup locations store.
//
// The ID of a revoked key is not used again. Two versions of a set can therefore be merged without knowing which is
// newer, as in the two-phase set of Shapiro et al., "A comprehensive study of Convergent and Commutative Replicated
// Data Types" (2011).
type KeySet struct {
	Keys []Key `json:"keys"`
	// Revoked has the IDs of revoked keys, oldest first. The catalog keeps only the last MaxKeys.
	Revoked []string `json:"revoked,omitempty"`
	// Restored has the IDs of the keys that Restore has added.
	Restored []string `json:"restored,omitempty"`
}

// IsEmpty reports whether s is the set of a cluster that has never had a key.
func (s KeySet) IsEmpty() bool { return len(s.Keys) == 0 && len(s.Revoked) == 0 }

// Find returns the key with the given ID.
func (s KeySet) Find(id string) (_ Key, found bool) {
	for _, k := range s.Keys {
		if k.ID == id {
			return k, true
		}
	}
	return Key{}, false
}

// HasAdmin reports whether a key has the admin role.
func (s KeySet) HasAdmin() bool {
	return slices.ContainsFunc(s.Keys, func(k Key) bool { return k.Role == Admin })
}

// Merge returns the revocations of both sets, and the keys that neither has revoked. If both have a key with the same
// ID, the result has that of s.
func (s KeySet) Merge(other KeySet) (merged KeySet) {
	seen := map[string]bool{}
	for _, id := range slices.Concat(s.Revoked, other.Revoked) {
		if !seen[id] {
			seen[id] = true
			merged.Revoked = append(merged.Revoked, id)
		}
	}

	for _, k := range slices.Concat(s.Keys, other.Keys) {
		if !seen[k.ID] {
			seen[k.ID] = true
			merged.Keys = append(merged.Keys, k)
		}
	}
	return merged
}

// Restore merges s, the set of a new cluster, with the set from a backup location. It drops the keys that an earlier
// call has added, because an unfinished restore may have used another location. nameOf describes the restored schema.
func (s KeySet) Restore(saved KeySet, nameOf NameFunc) KeySet {
	s.Keys = slices.DeleteFunc(slices.Clone(s.Keys), func(k Key) bool { return slices.Contains(s.Restored, k.ID) })

	merged := saved.Merge(s)
	for i := range merged.Keys {
		k := &merged.Keys[i]
		if _, isInitial := s.Find(k.ID); !isInitial {
			merged.Restored = append(merged.Restored, k.ID)
		}

		// A key can name a type that was created after the restored moment. The schema may later give that type's
		// identity to another type, to which the grant must not apply.
		k.Grants = slices.Clone(k.Grants)
		for j, g := range k.Grants {
			if nameOf(g.Identity) == "" {
				k.Grants[j].Identity = 0 // No type has this identity.
			}
		}
	}
	return merged
}

// Encode validates and encodes s. It returns nil for an empty set.
func (s KeySet) Encode() ([]byte, error) {
	if s.IsEmpty() {
		return nil, nil
	}
	if err := validate(s.Keys); err != nil {
		return nil, err
	}
	return json.Marshal(s)
}

// Encode encodes a KeySet that has only the given keys.
func Encode(keys []Key) ([]byte, error) { return KeySet{Keys: keys}.Encode() }

// Parse is like ParseSet, but returns only the keys.
func Parse(encoded []byte) ([]Key, error) {
	s, err := ParseSet(encoded)
	return s.Keys, err
}

// ParseSet decodes the output of KeySet.Encode. It rejects unknown fields, because they may be restrictions
// that this version cannot enforce.
func ParseSet(encoded []byte) (KeySet, error) {
	if len(encoded) == 0 {
		return KeySet{}, nil
	}

	var s KeySet
	dec := json.NewDecoder(bytes.NewReader(encoded))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&s); err != nil {
		return KeySet{}, fmt.Errorf("parse API keys: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return KeySet{}, errors.New("parse API keys: unexpected trailing data")
	}
	return s, validate(s.Keys)
}
