package api

import (
	"context"
	"crypto/sha256"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/backend"
)

// authService implements liana.v1.Auth.
type authService struct {
	pb.UnimplementedAuthServer
	schema  schemaFunc
	schemas schemaSyncer
	cluster backend.Cluster
	keys    func() []auth.Key
	now     func() time.Time // returns the cluster time
}

func (s *authService) CreateKey(ctx context.Context, req *pb.CreateKeyRequest) (*pb.CreateKeyResponse, error) {
	role, err := auth.ParseRole(req.GetRole())
	if err != nil {
		return nil, graph.Invalidf("role", "metrics, read, write, backup or admin", "unknown role %.64q", req.GetRole())
	}
	grants, err := s.decodeGrants(ctx, req.GetEdgeTypes())
	if err != nil {
		return nil, err
	}

	key, secret := auth.GenerateKey(auth.Key{
		Name:    req.GetName(),
		Role:    role,
		Grants:  grants,
		Rate:    req.GetRate(),
		Created: s.now().Unix(),
	})
	if req.GetId() != "" || len(req.GetSecretSha256()) > 0 {
		key.ID, key.Hash, secret = req.GetId(), req.GetSecretSha256(), ""
		if !auth.ValidID(key.ID) {
			return nil, graph.Invalidf("id", "8 lowercase letters or digits", "%.64q is not a valid key ID",
				auth.Redact(key.ID))
		}
		if len(key.Hash) != sha256.Size {
			return nil, graph.Invalidf("secret_sha256", "32 bytes", "the hash has %d bytes", len(key.Hash))
		}
	}

	err = s.cluster.EditKeys(ctx, func(set auth.KeySet) (auth.KeySet, error) {
		if _, found := set.Find(key.ID); found {
			return set, graph.Invalidf("id", "an unused ID", "key %s already exists", key.ID)
		}
		if slices.Contains(set.Revoked, key.ID) {
			return set, graph.Invalidf("id", "an unused ID", "key %s was revoked", key.ID)
		}
		if len(set.Keys) == 0 && role != auth.Admin {
			return set, graph.Invalidf("role", "admin for the first key",
				"a first key with role %v would lock you out, because only an admin can create more keys", role)
		}

		set.Keys = append(set.Keys, key)
		if _, err := set.Encode(); err != nil {
			return set, graph.Invalidf("name", "see the message", "%v", err)
		}
		return set, nil
	})
	if err != nil {
		return nil, err
	}

	return &pb.CreateKeyResponse{Key: s.schema.codec().encodeKey(key), Secret: secret}, nil
}

func (s *authService) decodeGrants(ctx context.Context, edgeTypes []string) (grants []auth.Grant, err error) {
	if len(edgeTypes) == 0 {
		return nil, nil
	}
	// An outdated schema would grant access to the type that used to have the name.
	if err := s.schemas.SyncSchema(ctx); err != nil {
		return nil, err
	}
	sc := s.schema.codec()
	for i, name := range edgeTypes {
		def, err := sc.decodeEdgeType(elementPath("edge_types", i), name)
		if err != nil {
			return nil, err
		}
		grants = append(grants, auth.Grant{Identity: def.Identity(), Name: name})
	}
	return grants, nil
}

func (sc schemaCodec) encodeKey(k auth.Key) *pb.ApiKey {
	return &pb.ApiKey{
		Id:        k.ID,
		Name:      k.Name,
		Role:      k.Role.String(),
		EdgeTypes: k.EdgeTypes(sc.EdgeNameByIdentity),
		Rate:      k.Rate,
		Created:   time.Unix(k.Created, 0).UnixMicro(),
	}
}

func (s *authService) ListKeys(context.Context, *pb.ListKeysRequest) (*pb.ListKeysResponse, error) {
	out := &pb.ListKeysResponse{}
	for _, k := range s.keys() {
		out.Keys = append(out.Keys, s.schema.codec().encodeKey(k))
	}
	return out, nil
}

func (s *authService) RevokeKey(ctx context.Context, req *pb.RevokeKeyRequest) (*pb.RevokeKeyResponse, error) {
	return &pb.RevokeKeyResponse{}, s.cluster.EditKeys(ctx, func(set auth.KeySet) (auth.KeySet, error) {
		if _, found := set.Find(req.GetId()); !found {
			return set, graph.Invalidf("id", "an ID from ListKeys or `liana key list`", "key %.64q does not exist",
				auth.Redact(req.GetId()))
		}

		rest := set.Merge(auth.KeySet{Revoked: []string{req.GetId()}})
		if !rest.HasAdmin() {
			return set, graph.Invalidf("id", "any key except the last admin key",
				"%s is the last admin key; create another before revoking it", req.GetId())
		}
		return rest, nil
	})
}
