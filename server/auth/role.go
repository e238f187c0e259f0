package auth

import "fmt"

// Role is the permission level of a key. See Role.Includes.
type Role byte

// The roles.
const (
	None    Role = iota // unauthenticated
	Metrics             // read /metrics, which names no vertex
	Read                // read edges, counters, changes and stats
	Write               // modify edges and counters
	Backup              // read all data in its storage format, and report the state of backups
	Admin               // manage the schema, keys and nodes; run operations on all data
)

// Includes reports whether r has all permissions of other. Backup and Write both include Read, but not
// each other.
func (r Role) Includes(other Role) bool {
	return r >= other && (r != Backup || other != Write)
}

func (r Role) String() string {
	switch r {
	case None:
		return "none"
	case Metrics:
		return "metrics"
	case Read:
		return "read"
	case Write:
		return "write"
	case Backup:
		return "backup"
	case Admin:
		return "admin"
	}
	return fmt.Sprintf("role %d", byte(r))
}

// ParseRole parses "metrics", "read", "write", "backup" or "admin".
func ParseRole(name string) (Role, error) {
	for _, r := range []Role{Metrics, Read, Write, Backup, Admin} {
		if r.String() == name {
			return r, nil
		}
	}
	return None, fmt.Errorf("invalid role %q (allowed: metrics, read, write, backup, admin)", name)
}

// MarshalText implements encoding.TextMarshaler.
func (r Role) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *Role) UnmarshalText(b []byte) (err error) {
	*r, err = ParseRole(string(b))
	return err
}
