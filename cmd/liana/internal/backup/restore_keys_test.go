package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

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
func addKey(t *testing.T, n endpoint, args string) (flag, id string) {
	t.Helper()
	secret := strings.TrimSpace(n.want("key create "+args, "^liana_"))
	return " --key-file " + writeTempFile(t, secret), auth.KeyID(secret)
}

func TestRestoreGivesCallersTheirLastRights(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"backup run --once ", "backup create "} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			old, location := startSchemaNode(t, func(*node.Config) {}).endpoint, t.TempDir()
			old.want(command+location, "")
			beforeKeys := location + " " + listBackups(t, location)[0].Name

			admin, _ := addKey(t, old, "ops --role admin")
			reader, _ := addKey(t, old, "feed --role read --edge-type like"+admin)
			former, formerID := addKey(t, old, "former --role admin"+admin)
			old.want(command+location+admin, "")
			old.want("key revoke "+formerID+admin, "")
			old.want(command+location+admin, "")

			n := startEmptyNode(t, func(c *node.Config) { c.Insecure = true })
			for _, key := range []string{"", reader, former} {
				n.want("restore "+beforeKeys+key, "error:.*nothing was changed; pass --key-file")
			}
			n.want("restore "+beforeKeys+newInitialKeys(t).as["ops"], "error:(?s).*pass --key-file.*serves nothing")
			n.restore(beforeKeys + admin)

			n.want(readWithKey, missingKey)
			n.want(readWithKey+former, invalidKey)
			n.want(readWithKey+reader, `^0\n`)
			n.want("edge count user:1 follow"+reader, forbidden)
			n.want("edge add user:1 like note:1"+reader, forbidden)
		})
	}
}

func TestRestoreTakesKeysOfSuccessorButNotOfDrill(t *testing.T) {
	t.Parallel()
	old, location := startSchemaNode(t, func(*node.Config) {}).endpoint, t.TempDir()
	admin, _ := addKey(t, old, "ops --role admin")
	former, formerID := addKey(t, old, "former --role read"+admin)
	old.want("backup create "+location+admin, "")
	first := location + " " + listBackups(t, location)[0].Name + admin

	second := restoreNewNode(t, first)
	added, _ := addKey(t, second, "added --role read"+admin)
	second.want("backup create "+location+admin, "")
	restoreNewNode(t, first).want(readWithKey+added, `^0\n`)

	// The old cluster goes on, so the second one was a drill.
	old.want("key revoke "+formerID+admin, "")
	old.want("edge add user:1 like note:1"+admin, "")
	old.want("backup create "+location+admin, "")
	second.want("backup create "+location+admin, "")

	n := restoreNewNode(t, first)
	n.want(readWithKey+added, invalidKey)
	n.want(readWithKey+former, invalidKey)
}

func TestRestoreWithDamagedKeysStaysClosed(t *testing.T) {
	t.Parallel()
	old, location := startSchemaNode(t, func(*node.Config) {}).endpoint, t.TempDir()
	admin, _ := addKey(t, old, "ops --role admin")
	secretFile := writeTempFile(t, strings.Repeat("s", auth.MinAdminSecretLen))
	n := startEmptyNode(t, func(c *node.Config) { c.Auth.AdminKeyFile = secretFile })

	for _, damage := range []func(string) error{os.Remove, func(file string) error { return os.Truncate(file, 0) }} {
		old.want("backup create "+location+admin, "")
		old.want("backup verify --quick "+location, "clean")
		if err := damage(filepath.Join(location, "keys", listBackups(t, location)[0].ClusterID)); err != nil {
			t.Fatal(err)
		}

		old.want("backup verify --quick "+location, "error:.*the API keys cannot be restored")
		n.want("restore "+location, "error:(?s).*no API key can be restored.*nothing was changed")
	}

	// The stored key closes the nodes that have no auth.admin_key_file.
	n.restore(location + " --key-file " + secretFile)
	n.want("key list --key-file "+secretFile, "placeholder")
}

// A backup service without a key is locked out by the first one, so it cannot store that key.
func TestRestoreWithoutKeysSaysThatClusterIsOpen(t *testing.T) {
	t.Parallel()
	old, location := startSchemaNode(t, func(*node.Config) {}).endpoint, t.TempDir()
	archiveOnce(t, old.addr, location)
	addKey(t, old, "ops --role admin")

	n := startEmptyNode(t, func(*node.Config) {})
	liana("restore", location, "--addr", n.addr).expect(t, 0, "accepts any caller")
}
