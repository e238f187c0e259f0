package auth

import "fmt"

// Role is the permission level of a key. Each role includes the lower ones.
type Role byte

// The roles, from least to most privileged.
const (
	None  Role = iota // unauthenticated
	Read              // read edges, counters, changes and stats
	Write             // modify edges and counters
	Admin             // manage the schema, keys and nodes; run operations on all data
)

func (r Role) String() string {
	switch r {
	case None:
		return "none"
	case Read:
		return "read"
	case Write:
		return "write"
	case Admin:
		return "admin"
	}
	return fmt.Sprintf("role %d", byte(r))
}

// ParseRole parses "read", "write" or "admin".
func ParseRole(name string) (Role, error) {
	for _, r := range []Role{Read, Write, Admin} {
		if r.String() == name {
			return r, nil
		}
	}
	return None, fmt.Errorf("invalid role %q (allowed: read, write, admin)", name)
}

// MarshalText implements encoding.TextMarshaler.
func (r Role) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *Role) UnmarshalText(b []byte) (err error) {
	*r, err = ParseRole(string(b))
	return err
}
