package commands

import (
	"bytes"
	"context"
	"crypto/sha256"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// fakeAuthServer records the most recent CreateKey request.
type fakeAuthServer struct {
	lianav1.UnimplementedAuthServer
	created atomic.Pointer[lianav1.CreateKeyRequest]
}

func (*fakeAuthServer) ListKeys(context.Context, *lianav1.ListKeysRequest) (*lianav1.ListKeysResponse, error) {
	return &lianav1.ListKeysResponse{}, nil
}

func (f *fakeAuthServer) CreateKey(
	_ context.Context, req *lianav1.CreateKeyRequest,
) (*lianav1.CreateKeyResponse, error) {
	f.created.Store(req)
	if req.GetName() == "lost" {
		return nil, status.Error(codes.Unavailable, "connection reset")
	}
	return &lianav1.CreateKeyResponse{Key: &lianav1.ApiKey{Id: req.GetId()}}, nil
}

type fullDiskWriter struct{}

func (fullDiskWriter) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// Creating the first key without saving it would lock everyone out.
func TestAKeyThatCannotBeSavedIsNotCreated(t *testing.T) {
	f, addr := startFake(t)
	args := []string{"key", "create", "ops", "--role", "admin", "--addr", addr}
	var stderr bytes.Buffer
	code := Run(t.Context(), args, Config{Stdin: strings.NewReader(""), Stdout: fullDiskWriter{}, Stderr: &stderr})
	if code != exitFailed || f.keys.created.Load() != nil {
		t.Errorf("exit code %d, created %v:\n%s", code, f.keys.created.Load(), &stderr)
	}
}

func TestAKeyIsPrintedEvenIfTheResponseIsLost(t *testing.T) {
	for _, name := range []string{"ops", "lost"} {
		f, addr := startFake(t)
		var stdout, stderr bytes.Buffer
		code := Run(t.Context(), []string{"key", "create", name, "--role", "admin", "--addr", addr},
			Config{Stdin: strings.NewReader(""), Stdout: &stdout, Stderr: &stderr})
		sum := sha256.Sum256(bytes.TrimSuffix(stdout.Bytes(), []byte("\n")))
		if !bytes.Equal(sum[:], f.keys.created.Load().GetSecretSha256()) {
			t.Errorf("%s: printed %q, which is not the key that was created", name, &stdout)
		}
		lost := name == "lost"
		if (code != 0) != lost || strings.Contains(stderr.String(), "liana key list --key-file") != lost {
			t.Errorf("%s: exit code %d:\n%s", name, code, &stderr)
		}
	}
}
