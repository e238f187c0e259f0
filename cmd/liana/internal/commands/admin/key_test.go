package admin_test

import (
	"bytes"
	"crypto/sha256"
	"strings"
	"syscall"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

type fullDiskWriter struct{}

func (fullDiskWriter) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// Creating the first key without saving it would lock everyone out.
func TestAKeyThatCannotBeSavedIsNotCreated(t *testing.T) {
	f, addr := clitest.StartFake(t)
	args := []string{"key", "create", "ops", "--role", "admin", "--addr", addr}
	var stderr bytes.Buffer
	code := commands.Run(t.Context(), args, commands.Config{Stdin: strings.NewReader(""), Stdout: fullDiskWriter{},
		Stderr: &stderr})
	if code != clitest.ExitFailed || f.Keys.Created.Load() != nil {
		t.Errorf("exit code %d, created %v:\n%s", code, f.Keys.Created.Load(), &stderr)
	}
}

func TestAKeyIsPrintedEvenIfTheResponseIsLost(t *testing.T) {
	for _, name := range []string{"ops", "lost"} {
		f, addr := clitest.StartFake(t)
		var stdout, stderr bytes.Buffer
		code := commands.Run(t.Context(), []string{"key", "create", name, "--role", "admin", "--addr", addr},
			commands.Config{Stdin: strings.NewReader(""), Stdout: &stdout, Stderr: &stderr})
		sum := sha256.Sum256(bytes.TrimSuffix(stdout.Bytes(), []byte("\n")))
		if !bytes.Equal(sum[:], f.Keys.Created.Load().GetSecretSha256()) {
			t.Errorf("%s: printed %q, which is not the key that was created", name, &stdout)
		}
		lost := name == "lost"
		if (code != 0) != lost || strings.Contains(stderr.String(), "liana key list --key-file") != lost {
			t.Errorf("%s: exit code %d:\n%s", name, code, &stderr)
		}
	}
}
