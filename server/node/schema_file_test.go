package node_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

// An earlier build accepted this schema, so it may still be the --schema file of an existing cluster.
const ambiguousSchema = `
vertices:
  - {name: user, metrics: [{name: total, derived: {sum: like, over: published}}]}
  - {name: note, metrics: [{name: like}]}
edges: [{name: like, from: user, to: note}, {name: published, from: user, to: note}]
`

func TestRulesApplyToSchemaFileOnlyInNewCluster(t *testing.T) {
	cfg := stringIDConfig(t)
	valid, ambiguous := cfg.Schema, testenv.WriteFile(t, "schema.yaml", ambiguousSchema)

	cfg.Schema = ambiguous
	if _, err := node.Start(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "rename one of them") {
		t.Fatalf("got %v, want the new cluster to be refused", err)
	}

	for _, cfg.Schema = range []string{valid, ambiguous} {
		n, err := node.Start(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		if err := n.WaitReady(t.Context()); err != nil {
			t.Error(err)
		}
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
