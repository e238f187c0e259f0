package e2e

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand"
	"net/http"
	"os"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// defaultKeyEnv holds the API key that the harness's clients and the liana command send by default.
const defaultKeyEnv = "LIANA_KEY"

func defaultKey() string { return os.Getenv(defaultKeyEnv) }

func addDefaultKey(r *http.Request) {
	if key := defaultKey(); key != "" {
		r.Header.Set("Authorization", "Bearer "+key)
	}
}

// defaultKeyCredentials adds the default key to the gRPC calls that have no other key.
type defaultKeyCredentials struct{}

func (defaultKeyCredentials) RequireTransportSecurity() bool { return false }

func (defaultKeyCredentials) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	if md, _ := metadata.FromOutgoingContext(ctx); defaultKey() == "" || len(md["authorization"]) > 0 {
		return nil, nil
	}
	return map[string]string{"authorization": "Bearer " + defaultKey()}, nil
}

// systemKeys models the API keys that are restricted to edge types.
type systemKeys struct {
	active  []modelKey
	created int
	// drops counts how often a schema change has replaced the type modelSchema.dropped.
	drops int
}

// modelKey is a key for likes and for the types that were modelSchema.renamed and modelSchema.dropped
// when it was created.
type modelKey struct {
	id    string
	drops int // systemKeys.drops at that time
}

func (k modelKey) secret() string { return "liana_" + k.id + "_SECRET" }

// allowed returns the edge types that the key may use.
func (s *systemRun) allowed(k modelKey) []string {
	if k.drops != s.keys.drops {
		return []string{"like", s.schema.renamed()}
	}
	return []string{"like", s.schema.renamed(), s.schema.dropped()}
}

// requireKeys creates an admin key and makes it the default for all clients.
func (s *systemRun) requireKeys() {
	admin := modelKey{id: "admin000"}
	s.t.Setenv(defaultKeyEnv, admin.secret())
	if err := s.createKey(rand.New(rand.NewSource(0)), admin, "admin"); err != nil {
		s.t.Fatal(err)
	}
	// A node that does not have the key yet would admit a request as anonymous, and fail it when the key arrives.
	for i := range s.cluster.nodes {
		poll.Until(s.t, "every node requires a key", func() bool {
			ctx := metadata.AppendToOutgoingContext(testCtx(s.t), "authorization", "Bearer wrong")
			_, err := s.cluster.node(i).admin.GetSchema(ctx, &pb.GetSchemaRequest{})
			return status.Code(err) == codes.Unauthenticated
		})
	}
}

// createKey supplies the secret, so that a retry can tell that an earlier attempt has succeeded.
func (s *systemRun) createKey(rng *rand.Rand, k modelKey, role string, edgeTypes ...string) error {
	hash := sha256.Sum256([]byte(k.secret()))
	req := &pb.CreateKeyRequest{Name: k.id, Id: k.id, SecretSha256: hash[:], Role: role, EdgeTypes: edgeTypes}
	return s.retry(rng, func(ctx context.Context, d *daemon) error {
		_, err := pb.NewAuthClient(d.conn).CreateKey(ctx, req)
		return ignoreMessage(err, "already exists")
	})
}

func ignoreMessage(err error, text string) error {
	if strings.Contains(status.Convert(err).Message(), text) {
		return nil
	}
	return err
}

// checkKeys creates a key, revokes an old one, and compares the access of the others with the model.
func (s *systemRun) checkKeys(rng *rand.Rand) error {
	s.keys.created++
	k := modelKey{id: fmt.Sprintf("key%05d", s.keys.created), drops: s.keys.drops}
	if err := s.createKey(rng, k, "read", s.allowed(k)...); err != nil {
		return err
	}
	var revoked []modelKey
	if s.keys.active = append(s.keys.active, k); len(s.keys.active) > 4 {
		i := rng.Intn(4)
		revoked = append(revoked, s.keys.active[i])
		s.keys.active = slices.Delete(s.keys.active, i, i+1)
		err := s.retry(rng, func(ctx context.Context, d *daemon) error {
			_, err := pb.NewAuthClient(d.conn).RevokeKey(ctx, &pb.RevokeKeyRequest{Id: revoked[0].id})
			return ignoreMessage(err, "does not exist")
		})
		if err != nil {
			return err
		}
	}
	return s.onEveryNode(rng, func(ctx context.Context, d *daemon) error {
		list, err := pb.NewAuthClient(d.conn).ListKeys(ctx, &pb.ListKeysRequest{})
		listed := map[string][]string{}
		for _, k := range list.GetKeys() {
			listed[k.GetId()] = slices.DeleteFunc(k.GetEdgeTypes(),
				func(name string) bool { return strings.HasSuffix(name, " (revoked)") })
		}
		for _, k := range s.keys.active {
			err = cmp.Or(err, checkOneOf("edge types of "+k.id, fmt.Sprint(listed[k.id]), fmt.Sprint(s.allowed(k))),
				s.checkAccess(ctx, d, k))
		}
		for _, k := range revoked {
			_, got := d.graph.CountEdges(withKey(ctx, k.secret()), linearizableCount("like"))
			err = cmp.Or(err, checkOneOf("a read with the revoked "+k.id, status.Code(got), codes.Unauthenticated))
		}
		return err
	})
}

func (s *systemRun) checkAccess(ctx context.Context, d *daemon, k modelKey) (err error) {
	if k.drops != s.keys.drops {
		s.count("revoked grant")
	}
	for _, name := range []string{"like", "follow", s.schema.renamed(), s.schema.dropped()} {
		t, want := s.schema.edgeType(name), codes.PermissionDenied
		if slices.Contains(s.allowed(k), name) {
			want = codes.OK
		}
		_, got := d.graph.CountEdges(withKey(ctx, k.secret()),
			&pb.CountEdgesRequest{Vertex: vertexName{t.to, 1}.ref(), Type: t.inverse()})
		if code := status.Code(got); code == codes.OK && want != codes.OK {
			return s.abortOn(fmt.Errorf("%s can read %s", k.id, name))
		} else if code != want {
			err = errors.Join(err, fmt.Errorf("%s reads %s: %w", k.id, name, got))
		}
	}
	return err
}
