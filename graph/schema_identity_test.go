package graph_test

import (
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

func identity(s *graph.Schema, edgeType string) uint64 {
	def, _ := s.EdgeType(edgeType)
	return def.Identity()
}

func TestVersionIsRejectedOnlyIfNamesChanged(t *testing.T) {
	base := schemaFile(t).ForCluster("a")
	for name, test := range map[string]struct {
		next     *graph.Schema
		rejected bool
	}{
		"addition":    {applyFile(t, base, "to: user", "to: [user, note]"), false},
		"limit":       {applyFile(t, base, "to: user", "to: user, max_out_degree: 3"), false},
		"new inverse": {applyFile(t, base, "to: user", "to: user, inverse: fan"), false},
		"moved inverse": {
			applyFile(t, base, ", inverse: liked_by", "", "to: user", "to: user, inverse: liked_by"), true,
		},
		"drop":            {applyFile(t, base, followLine, ""), true},
		"rename":          {applyFile(t, base, "follow", "fan, renamed_from: follow"), true},
		"metric's rename": {applyFile(t, base, "views", "reads, renamed_from: views"), true},
		"restore":         {base.Restored(base, 1), true},
	} {
		file, err := graph.ParseSchema([]byte(test.next.YAML() + "    - {name: later, from: user, to: user}\n"))
		graphtest.Must(t, err)
		later, err := test.next.Successor(file)
		graphtest.Must(t, err)
		later, err = graph.DecodeSchema(later.Encode())
		graphtest.Must(t, err)
		if got := later.CheckVersion(base.Version); (got != nil) != test.rejected {
			t.Errorf("%s: got %v, want rejected = %v", name, got, test.rejected)
		}
		if err := later.CheckVersion(test.next.Version); err != nil {
			t.Errorf("%s: a request from after the change was rejected: %v", name, err)
		}
	}
}

func TestRestoredSchemaHasBackupSettings(t *testing.T) {
	current := graph.RestorePlaceholder().ForCluster("a")
	backup := schemaFile(t, "views", "views, min: 0", "liked_by", "fan, max_out_degree: 1", "follow", "block",
		"sum: like, over: wrote", "sum: wrote, over: like").ForCluster("b")
	restored := current.Restored(backup, 1)
	if restored.AwaitsRestore || restored.ClusterID() != "a" || restored.RestoredFrom != "b" {
		t.Errorf("got %s, want a schema of cluster a that was restored from b", restored.Encode())
	}

	grown, err := graph.ParseSchema([]byte(restored.YAML() + "    - {name: later, from: user, to: user}\n"))
	graphtest.Must(t, err)
	later, err := restored.Successor(grown)
	graphtest.Must(t, err)
	if later.RestoredFrom != "b" {
		t.Errorf("a change of the schema has lost its origin: %s", later.Encode())
	}
	if want := strings.Replace(backup.YAML(), "version: 1", "version: 2", 1); restored.YAML() != want {
		t.Errorf("got\n%s\nwant\n%s", restored.YAML(), want)
	}
}

// identityModel is a cluster's schema together with a number for each edge type. The number is unique
// to the act that created the type, and travels with backups.
type identityModel struct {
	schema *graph.Schema
	types  map[string]int
}

// The test adds, renames and drops types in two clusters, and replaces them with restored backups,
// which have no keys.
// A grant must apply to its type until the type first leaves the schema, and never to anything else.
func TestGrantsFollowTypes(t *testing.T) {
	type grant struct {
		cluster, edgeType int
		identity          uint64
		revoked           bool
	}
	file := func(types map[string]int, renamed, from string) *graph.Schema {
		text := "vertices: [{name: user}]\nedges:\n"
		for _, name := range slices.Sorted(maps.Keys(types)) {
			if name == renamed {
				name += ", renamed_from: " + from
			}
			text += fmt.Sprintf("- {name: %s, from: user, to: user}\n", name)
		}
		s, err := graph.ParseSchema([]byte(text))
		graphtest.Must(t, err)
		return s
	}
	for seed := range int64(30) {
		rng, created := rand.New(rand.NewSource(seed)), 2
		var clusters [2]identityModel
		var backups []identityModel
		var grants []*grant
		for i := range clusters {
			types := map[string]int{"a": i + 1}
			clusters[i] = identityModel{file(types, "", "").ForCluster(fmt.Sprint(i)), types}
		}
		for step := range 40 {
			at := rng.Intn(2)
			c, name, other := &clusters[at], string(rune('a'+rng.Intn(3))), string(rune('a'+rng.Intn(3)))
			backups = append(backups, identityModel{c.schema, maps.Clone(c.types)})
			for name, n := range c.types {
				grants = append(grants, &grant{cluster: at, edgeType: n, identity: identity(c.schema, name)})
			}
			var err error
			switch {
			case rng.Intn(3) == 0:
				b := backups[rng.Intn(len(backups))]
				c.schema, c.types = graph.RestorePlaceholder().Restored(b.schema, 1), maps.Clone(b.types)
				grants = slices.DeleteFunc(grants, func(g *grant) bool { return g.cluster == at })
			case c.types[name] == 0:
				created++
				c.types[name] = created
				c.schema, err = c.schema.Successor(file(c.types, "", ""))
			case c.types[other] == 0:
				c.types[other] = c.types[name]
				delete(c.types, name)
				c.schema, err = c.schema.Successor(file(c.types, other, name))
			case len(c.types) > 1:
				delete(c.types, name)
				c.schema, err = c.schema.Successor(file(c.types, "", ""))
			}
			graphtest.Must(t, err)
			c.schema, err = graph.DecodeSchema(c.schema.Encode())
			graphtest.Must(t, err)
			for _, g := range grants {
				want := ""
				for name, n := range clusters[g.cluster].types {
					if n == g.edgeType && !g.revoked {
						want = name
					}
				}
				g.revoked = want == ""
				if got := clusters[g.cluster].schema.EdgeNameByIdentity(g.identity); got != want {
					t.Fatalf("seed %d, step %d: a grant applies to %q, want %q", seed, step, got, want)
				}
			}
		}
	}
}

func TestDiffByNameIgnoresIDs(t *testing.T) {
	file := schemaFile(t, "views", "views, min: 0", "liked_by", "fan, max_out_degree: 1", "follow", "block",
		"sum: like, over: wrote", "sum: wrote, over: like")
	got := strings.Join(file.DiffByName(schemaFile(t).ForCluster("a")), "\n")
	for _, want := range []string{
		"~ change metric note.views: min unset -> 0", "~ change metric user.total: sum like -> wrote",
		"~ change edge type like (to note): inverse liked_by -> fan",
		"~ change edge type like (to clip): max_out_degree unset -> 1",
		"+ add edge type block (to user)", "- drop edge type follow (to user)",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the difference lacks %q:\n%s", want, got)
		}
	}
}
