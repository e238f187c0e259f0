package backup_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/node"
)

const (
	readWithKey = "edge count user:1 like"
	invalidKey  = "error:(?s).*API_KEY_INVALID"
	missingKey  = "error:(?s).*has no API key"
	forbidden   = "error:(?s).*FORBIDDEN"
)

// addKey returns the flag that selects a new key, with a leading space, and the key's ID.
func addKey(t *testing.T, n clitest.Endpoint, args string) (flag, id string) {
	t.Helper()
	secret := strings.TrimSpace(n.Want("key create "+args, "^liana_"))
	return " --key-file " + clitest.WriteTempFile(t, secret), auth.KeyID(secret)
}

func TestRestoreGivesCallersTheirLastRights(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"backup run --once ", "backup create "} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			old, location := clitest.StartNodeWith(t, func(*node.Config) {}).Endpoint, t.TempDir()
			old.Want(command+location, "")
			beforeKeys := location + " " + listBackups(t, location)[0].Name

			admin, _ := addKey(t, old, "ops --role admin")
			reader, _ := addKey(t, old, "feed --role read --edge-type like"+admin)
			former, formerID := addKey(t, old, "former --role admin"+admin)
			old.Want(command+location+admin, "")
			old.Want("key revoke "+formerID+admin, "")
			old.Want(command+location+admin, "")

			n := clitest.StartEmptyNode(t, func(c *node.Config) { c.Insecure = true })
			for _, key := range []string{"", reader, former} {
				n.Want("restore "+beforeKeys+key, "error:.*nothing was changed; pass --key-file")
			}
			n.Want("restore "+beforeKeys+clitest.NewInitialKeys(t).As["ops"],
				"error:(?s).*pass --key-file.*serves nothing")
			n.Restore(beforeKeys + admin)

			n.Want(readWithKey, missingKey)
			n.Want(readWithKey+former, invalidKey)
			n.Want(readWithKey+reader, `^0\n`)
			n.Want("edge count user:1 follow"+reader, forbidden)
			n.Want("edge add user:1 like note:1"+reader, forbidden)
		})
	}
}

func TestRestoreTakesKeysOfSuccessorButNotOfDrill(t *testing.T) {
	t.Parallel()
	old, location := clitest.StartNodeWith(t, func(*node.Config) {}).Endpoint, t.TempDir()
	admin, _ := addKey(t, old, "ops --role admin")
	former, formerID := addKey(t, old, "former --role read"+admin)
	old.Want("backup create "+location+admin, "")
	first := location + " " + listBackups(t, location)[0].Name + admin

	second := clitest.RestoreNewNode(t, first)
	added, _ := addKey(t, second, "added --role read"+admin)
	second.Want("backup create "+location+admin, "")
	clitest.RestoreNewNode(t, first).Want(readWithKey+added, `^0\n`)

	// The old cluster goes on, so the second one was a drill.
	old.Want("key revoke "+formerID+admin, "")
	old.Want("edge add user:1 like note:1"+admin, "")
	old.Want("backup create "+location+admin, "")
	second.Want("backup create "+location+admin, "")

	n := clitest.RestoreNewNode(t, first)
	n.Want(readWithKey+added, invalidKey)
	n.Want(readWithKey+former, invalidKey)
}

func TestRestoreWithDamagedKeysStaysClosed(t *testing.T) {
	t.Parallel()
	old, location := clitest.StartNodeWith(t, func(*node.Config) {}).Endpoint, t.TempDir()
	admin, _ := addKey(t, old, "ops --role admin")
	secretFile := clitest.WriteTempFile(t, strings.Repeat("s", auth.MinAdminSecretLen))
	n := clitest.StartEmptyNode(t, func(c *node.Config) { c.Auth.AdminKeyFile = secretFile })

	for _, damage := range []func(string) error{os.Remove, func(file string) error { return os.Truncate(file, 0) }} {
		old.Want("backup create "+location+admin, "")
		old.Want("backup verify --quick "+location, "clean")
		if err := damage(filepath.Join(location, "keys", listBackups(t, location)[0].ClusterID)); err != nil {
			t.Fatal(err)
		}

		old.Want("backup verify --quick "+location, "error:.*the API keys cannot be restored")
		n.Want("restore "+location, "error:(?s).*no API key can be restored.*nothing was changed")
	}

	// The stored key closes the nodes that have no auth.admin_key_file.
	n.Restore(location + " --key-file " + secretFile)
	n.Want("key list --key-file "+secretFile, "placeholder")
}

// A backup service without a key is locked out by the first one, so it cannot store that key.
func TestRestoreWithoutKeysSaysThatClusterIsOpen(t *testing.T) {
	t.Parallel()
	old, location := clitest.StartNodeWith(t, func(*node.Config) {}).Endpoint, t.TempDir()
	archiveOnce(t, old.Addr, location)
	addKey(t, old, "ops --role admin")

	n := clitest.StartEmptyNode(t, func(*node.Config) {})
	clitest.Run("restore", location, "--addr", n.Addr).Expect(t, 0, "accepts any caller")
}
