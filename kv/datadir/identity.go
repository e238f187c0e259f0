package datadir

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"
	"uuid"

	"github.com/lianadb/liana/kv"
)

// Format is the only data directory version that this binary can open. It covers the layout of the
// directory and the encoding of the rows and log entries in it.
const Format = 11

// MaxShards is the maximum number of shards. Each shard owns at least one of the 4,096 slots.
const MaxShards = 4096

// tokenKeyBytes is the size of the key that signs tokens.
const tokenKeyBytes = 32

// Identity identifies the cluster and node that own a data directory.
type Identity struct {
	ClusterID string    `json:"cluster_id"`
	NodeID    string    `json:"node_id"`
	TokenKey  []byte    `json:"token_key"` // 32 bytes; a secret
	Shards    int       `json:"shards"`
	Created   time.Time `json:"created"`
	// Joined is set once the node is a member of a cluster that exists. Such a node never bootstraps one.
	Joined bool `json:"joined,omitempty"`
	// ForRestore is set if the node created its cluster for a restore. It must remember that across a crash,
	// because it would otherwise finish creating an empty cluster that serves requests.
	ForRestore bool `json:"for_restore,omitempty"`
	EpochState
}

// identityJSON is the stored form of an Identity.
type identityJSON struct {
	Format int `json:"format"`
	Identity
}

// newIdentity returns a random identity for the first node of a new cluster.
func newIdentity(shards int, now time.Time) Identity {
	key := make([]byte, tokenKeyBytes)
	rand.Read(key) // crypto/rand.Read never returns an error
	return Identity{
		ClusterID: newUUID(),
		NodeID:    newUUID(),
		TokenKey:  key,
		Shards:    shards,
		Created:   now.UTC().Truncate(time.Second),
	}
}

// newUUID returns a random (version 4) UUID.
func newUUID() string { return uuid.NewV4().String() }

func (id Identity) encode() ([]byte, error) {
	b, err := json.MarshalIndent(identityJSON{Format: Format, Identity: id}, "", "  ")
	return append(b, '\n'), err
}

// decodeIdentity parses an identity file. It returns ErrFormat for an unsupported version and
// kv.ErrCorruption for malformed content. Errors never quote values, because the file contains a
// secret.
func decodeIdentity(b []byte) (Identity, error) {
	// Check the version first, because other versions may have different fields.
	var version struct {
		Format *int `json:"format"`
	}
	if err := json.Unmarshal(b, &version); err != nil {
		return Identity{}, kv.Corruptionf("identity file is not valid JSON: %w", redactJSONError(err))
	}
	if version.Format == nil {
		return Identity{}, kv.Corruptionf("identity file has no format field")
	}
	if *version.Format != Format {
		age := "an older"
		if *version.Format > Format {
			age = "a newer"
		}
		return Identity{}, fmt.Errorf("%w %d, written by %s version of Liana (this version requires format %d)",
			ErrFormat, *version.Format, age, Format)
	}

	var r identityJSON
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&r); err != nil {
		return Identity{}, kv.Corruptionf("identity file: %w", redactJSONError(err))
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return Identity{}, kv.Corruptionf("identity file has trailing data")
	}

	if err := r.validate(); err != nil {
		return Identity{}, err
	}
	return r.Identity, nil
}

// redactJSONError keeps the location of a JSON error but removes any quoted file content.
func redactJSONError(err error) error {
	var syntax *json.SyntaxError
	var kind *json.UnmarshalTypeError
	switch {
	case errors.As(err, &syntax):
		return fmt.Errorf("syntax error at byte %d", syntax.Offset)
	case errors.As(err, &kind):
		// The path of the field includes the embedded struct, which the file does not show.
		return fmt.Errorf("%s has the wrong type", strings.TrimPrefix(kind.Field, "Identity."))
	case unknownFieldPattern.MatchString(err.Error()):
		return err
	}
	return errors.New("the file contains a field with an invalid name or value")
}

var unknownFieldPattern = regexp.MustCompile(`unknown field "[a-z_]{1,40}"$`)

var uuidPattern = regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$`)

func (id Identity) validate() error {
	switch {
	case !uuidPattern.MatchString(id.ClusterID):
		return kv.Corruptionf("identity file: cluster_id is not a UUID")
	case !uuidPattern.MatchString(id.NodeID):
		return kv.Corruptionf("identity file: node_id is not a UUID")
	case len(id.TokenKey) != tokenKeyBytes:
		return kv.Corruptionf("identity file: token_key has %d bytes, expected %d",
			len(id.TokenKey), tokenKeyBytes)
	case id.Shards < 1 || id.Shards > MaxShards:
		return kv.Corruptionf("identity file: number of shards is %d, expected 1 to %d",
			id.Shards, MaxShards)
	case id.Created.IsZero():
		return kv.Corruptionf("identity file: field created is missing")
	}
	return nil
}
