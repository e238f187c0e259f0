package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/node"
)

func TestRestoreKeepsLimitsDespiteSchemaFile(t *testing.T) {
	t.Parallel()
	source := startSchemaNode(t, func(c *node.Config) {
		c.Schema = writeTempFile(t, `{vertices: [{name: user}, {name: note, metrics: [{name: views, min: 0}]}],
			edges: [{name: like, from: user, to: note, max_out_degree: 1, inverse: fans}]}`)
	})
	source.want("edge add user:1 like note:1", "yes")
	backup := t.TempDir()
	source.want("backup create "+backup, "")

	n := startLianad(t, "--await-init", "--schema", clipSchemaFile(t))
	n.restore(backup)
	n.Restart(t) // The node reads its schema file again.
	n.want("counter set note:1 views -- -1", "error:.*out of range")
	n.want("edge add user:1 like note:2", "error:.*max_out_degree of 1")
	n.want("edge count note:1 fans", `^1\n`)
	n.want("schema put --dry-run "+source.cfg.Schema, "unchanged")
}

func TestAuditNamesDroppedTypes(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "audit")
	n := startSchemaNode(t, func(c *node.Config) { c.AuditFile = path })
	n.want("schema put --yes "+writeTempFile(t, "vertices: [{name: a}]\nedges: [{name: b, from: a, to: a}]"), "")
	if text, err := os.ReadFile(path); !strings.Contains(string(text), "published") {
		t.Errorf("got the error %v and no dropped type in: %s", err, text)
	}
}
