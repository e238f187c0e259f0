package e2e

import (
	"context"
	"fmt"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/testenv"
)

func withKey(ctx context.Context, secret string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+secret)
}

func (d *daemon) auth() pb.AuthClient {
	d.t.Helper()
	conn, err := grpc.NewClient(d.info["grpc"], grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(dialNode))
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { conn.Close() })
	return pb.NewAuthClient(conn)
}

// authCode returns the status code of a read with the given API key.
func (d *daemon) authCode(secret string) codes.Code {
	ctx := testCtx(d.t)
	if secret != "" {
		ctx = withKey(ctx, secret)
	}
	_, err := d.admin.GetSchema(ctx, &pb.GetSchemaRequest{})
	return status.Code(err)
}

// waitForAuthCode waits until authCode returns want on every node.
func (tc *testCluster) waitForAuthCode(secret string, want codes.Code) {
	tc.t.Helper()
	for i := range tc.nodes {
		poll.UntilSuccess(tc.t, "the change of the key takes effect", func() error {
			if got := tc.node(i).authCode(secret); got != want {
				return fmt.Errorf("node %d: got %v, want %v", i, got, want)
			}
			return nil
		})
	}
}

// Creating and revoking an API key takes effect on all nodes and survives a restart.
func TestAPIKeysApplyOnEveryNode(t *testing.T) { simulate(t, testAPIKeysApplyOnEveryNode) }

func testAPIKeysApplyOnEveryNode(t *testing.T) {
	tc := startCluster(t, 3)
	keys := tc.node(1).auth()
	create := func(ctx context.Context, name, role string) (*pb.CreateKeyResponse, error) {
		return keys.CreateKey(ctx, &pb.CreateKeyRequest{Name: name, Role: role})
	}
	if _, err := create(testCtx(t), "feed", "read"); status.Code(err) != codes.InvalidArgument {
		t.Errorf("first key without the admin role: got %v, want InvalidArgument", err)
	}
	admin, err := create(testCtx(t), "ops", "admin")
	if err != nil {
		t.Fatal(err)
	}
	if got := tc.node(1).authCode(""); got != codes.Unauthenticated {
		t.Errorf("anonymous request after creating the first key: got %v, want Unauthenticated", got)
	}
	tc.waitForAuthCode("", codes.Unauthenticated)
	tc.waitForAuthCode(admin.GetSecret(), codes.OK)
	ops := withKey(testCtx(t), admin.GetSecret())
	reader, err := create(ops, "feed", "read")
	if err != nil {
		t.Fatal(err)
	}
	if got := tc.node(1).authCode(reader.GetSecret()); got != codes.OK {
		t.Errorf("new key on the node that created it: got %v, want OK", got)
	}
	tc.waitForAuthCode(reader.GetSecret(), codes.OK)
	_, err = create(withKey(testCtx(t), reader.GetSecret()), "mine", "admin")
	if status.Code(err) != codes.PermissionDenied {
		t.Errorf("CreateKey with a read-only key: got %v, want PermissionDenied", err)
	}
	_, err = keys.RevokeKey(ops, &pb.RevokeKeyRequest{Id: admin.GetKey().GetId()})
	if status.Code(err) != codes.InvalidArgument {
		t.Errorf("revoking the last admin key: got %v, want InvalidArgument", err)
	}
	if _, err := keys.RevokeKey(ops, &pb.RevokeKeyRequest{Id: reader.GetKey().GetId()}); err != nil {
		t.Fatal(err)
	}
	tc.waitForAuthCode(reader.GetSecret(), codes.Unauthenticated)
	tc.nodes[2].kill()
	tc.restart(2)
	if got := tc.node(2).authCode(""); got != codes.Unauthenticated {
		t.Errorf("anonymous request after a restart: got %v, want Unauthenticated", got)
	}
	tc.waitForAuthCode(admin.GetSecret(), codes.OK)
	list, err := keys.ListKeys(ops, &pb.ListKeysRequest{})
	if err != nil || len(list.GetKeys()) != 1 || list.GetKeys()[0].GetName() != "ops" {
		t.Errorf("%v, %v", list, err)
	}
}

func TestKeyWithAClientGeneratedSecret(t *testing.T) { simulate(t, testKeyWithAClientGeneratedSecret) }

func testKeyWithAClientGeneratedSecret(t *testing.T) {
	d := startDaemon(t, t.TempDir())
	key, secret := auth.GenerateKey(auth.Key{})
	for _, step := range []struct {
		id   string
		hash []byte
		want codes.Code
	}{
		{"", key.Hash, codes.InvalidArgument},
		{"abcd_efg", key.Hash, codes.InvalidArgument},
		{key.ID, nil, codes.InvalidArgument},
		{key.ID, key.Hash, codes.OK},
		{key.ID, make([]byte, len(key.Hash)), codes.InvalidArgument},
	} {
		created, err := d.auth().CreateKey(withKey(testCtx(t), secret),
			&pb.CreateKeyRequest{Name: "ops", Role: "admin", Id: step.id, SecretSha256: step.hash})
		if status.Code(err) != step.want || created.GetSecret() != "" {
			t.Fatalf("%+v: %v, %v", step, created, err)
		}
	}
	if with, without := d.authCode(secret), d.authCode(""); with != codes.OK || without != codes.Unauthenticated {
		t.Errorf("with the key: %v, without: %v", with, without)
	}

	// A restore would take a new key with the ID of a revoked one for revoked.
	ctx := withKey(testCtx(t), secret)
	req := &pb.CreateKeyRequest{Name: "feed", Role: "read", Id: "feed0000", SecretSha256: key.Hash}
	if _, err := d.auth().CreateKey(ctx, req); err != nil {
		t.Fatal(err)
	}
	if _, err := d.auth().RevokeKey(ctx, &pb.RevokeKeyRequest{Id: req.Id}); err != nil {
		t.Fatal(err)
	}
	if _, err := d.auth().CreateKey(ctx, req); status.Code(err) != codes.InvalidArgument {
		t.Errorf("with the ID of a revoked key: got %v, want InvalidArgument", err)
	}
}

func TestInitialKeysDoNotRestoreRevokedKeys(t *testing.T) {
	simulate(t, testInitialKeysDoNotRestoreRevokedKeys)
}

func testInitialKeysDoNotRestoreRevokedKeys(t *testing.T) {
	admin, adminSecret := auth.GenerateKey(auth.Key{Name: "admin", Role: auth.Admin})
	app, appSecret := auth.GenerateKey(auth.Key{Name: "app", Role: auth.Write})
	config := func(keys ...auth.Key) string {
		text, err := auth.Encode(keys)
		if err != nil {
			t.Fatal(err)
		}
		file := testenv.WriteFile(t, "keys.json", string(text))
		return testenv.WriteFile(t, "liana.yaml", fmt.Sprintf("auth: {initial_keys_file: %q}", file))
	}

	dir := t.TempDir()
	withoutAdmin := launch(t, testenv.StartArgs(dir, "--shards", "4", "--config", config(app))...)
	withoutAdmin.wantExit(exitUsage, "a key with the admin role")

	d := startDaemon(t, dir, "--config", config(admin, app))
	if with, without := d.authCode(appSecret), d.authCode(""); with != codes.OK || without != codes.Unauthenticated {
		t.Errorf("with the key: %v, without: %v", with, without)
	}

	if _, err := d.auth().RevokeKey(withKey(testCtx(t), adminSecret), &pb.RevokeKeyRequest{Id: app.ID}); err != nil {
		t.Fatal(err)
	}
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)

	d = startDaemon(t, dir, "--config", config(admin, app))
	if got := d.authCode(appSecret); got != codes.Unauthenticated {
		t.Errorf("the revoked key after a restart: got %v, want Unauthenticated", got)
	}
}
