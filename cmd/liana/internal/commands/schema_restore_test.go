package commands

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/node"
)

func TestRestoreIntoNewClusterKeepsLimits(t *testing.T) {
	t.Parallel()
	source := startSchemaNode(t, func(c *node.Config) {
		c.Schema = writeTempFile(t, `{vertices: [{name: user}, {name: note, metrics: [{name: views, min: 0}]}],
			edges: [{name: like, from: user, to: note, max_out_degree: 1, inverse: fans}]}`)
	})
	source.want("edge add user:1 like note:1", "yes")
	backup := t.TempDir()
	source.want("backup create "+backup, "")

	n := startSchemaNode(t, func(*node.Config) {})
	n.want("restore --yes "+backup,
		"(?s)views: min unset -> 0.*inverse liked_by -> fans.*max_out_degree unset -> 1.*- drop edge type follow")
	n.want("edge add user:1 like note:2", "error:.*max_out_degree of 1")
	n.want("edge count note:1 fans", `^1\n`)
	n.want("schema put --dry-run "+source.cfg.Schema, "unchanged")
}

func TestRestoreNeverWidensKeys(t *testing.T) {
	t.Parallel()
	n := startSchemaNode(t, func(c *node.Config) { c.Schema = clipSchemaFile(t) })
	n.addClipData()
	backup, foreign := t.TempDir(), t.TempDir()
	n.want("backup create "+backup, "")
	startSchemaNode(t, func(c *node.Config) { c.Schema = clipSchemaFile(t) }).want("backup create "+foreign, "")
	keyFlag := func(args string) string {
		return " --key-file " + writeTempFile(t,
			regexp.MustCompile(`liana_\w+`).FindString(n.want("auth create-key "+args, "liana_")))
	}
	admin := keyFlag("ops --role admin")
	rename := []string{"name: like", "name: old, renamed_from: like", "sum: like", "sum: old"}
	n.want("schema put "+clipSchemaFile(t, rename...)+admin, "version 2")
	n.want("schema put "+clipSchemaFile(t, append(rename, "edges:", "edges:\n- {name: like, from: user, to: note}")...)+
		admin, "version 3")
	reused, renamed := keyFlag("reused --role read --edge-type like"+admin),
		keyFlag("renamed --role read --edge-type old"+admin)

	n.want("restore --yes "+backup+admin, `revoked +key reused \(\w+\) loses access to edge type like\n$`)
	n.want("edge count user:1 like"+reused, `error:.*limited to the edge types like \(revoked\)`)
	n.want("edge count note:1 liked_by"+reused, "error:.*limited to")
	n.want("edge count user:1 like"+renamed, `^2\n`)

	// The other cluster's types have the same names and numeric IDs, but are not the same types.
	n.want("restore --yes --overwrite-other-cluster -o json "+foreign+admin, `(?s)revoked_grants.*key renamed`)
	n.want("edge count user:1 like"+renamed, "error:.*limited to")
	n.want("auth list"+admin, `old \(revoked\)`)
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
