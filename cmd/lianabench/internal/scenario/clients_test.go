package scenario

import (
	"context"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/server/testenv"
)

func buildGoDriver(t *testing.T, driver string) {
	t.Helper()
	build := testenv.GoBuild("-o", driver, "./cmd/conformance/godriver")
	build.Dir = "../../../.." // The driver belongs to the root module.
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// The other drivers need their languages' tools, so Go's also runs in place of TypeScript's.
func TestClientsCommand(t *testing.T) {
	lianad, dir := lianadBinary(t), t.TempDir()
	driver := filepath.Join(dir, "typescript", "scripts", "driver")
	buildGoDriver(t, driver)
	r := runCommand(t, "clients", "--clients", "go,typescript,typescript-stubs", "--lianad", lianad,
		"--go-driver", driver, "--clients-dir", dir, "--likes", "2400", "--notes", "500", "--callers", "4",
		"--rounds", "2", "--duration", "50ms", "--warmup", "50ms")
	load := r.Loads[0]
	if len(load.Cells) != 3 || len(load.Ratios) != 1 || load.Ratios[0].Name != "typescript / typescript-stubs" {
		t.Fatalf("%+v", load)
	}
	for _, c := range load.Cells {
		if len(c.PerRound) != 2 || c.Rate.Min <= 0 || c.ServerCPU.Median <= 0 || c.ClientCPU.Median <= 0 {
			t.Errorf("%+v", c)
		}
	}
}

func TestClientsRejectsInvalidFlags(t *testing.T) {
	for flag, want := range map[string]string{
		"--ids=scattered": "--ids", "--clients=": "--clients", "--clients=rust": "unknown client",
		"--duration=1ms": "--duration", "--callers=0": "--callers", "--go-driver=missing": "bench-drivers",
	} {
		root := NewRootCommand()
		root.SetOut(io.Discard)
		root.SetArgs([]string{"clients", flag})
		if err := root.Execute(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want one that contains %q", flag, err, want)
		}
	}
}

func TestVerifyFeedRejectsWrongPages(t *testing.T) {
	mix, err := workload.NewMix("app", 1, 1, 100, workload.IDs{})
	if err != nil {
		t.Fatal(err)
	}
	notes := mix.InitialNotes()
	for name, change := range map[string]func(*workload.Note){
		"correct":  func(*workload.Note) {},
		"no likes": func(n *workload.Note) { n.Likes = 0 },
		"no views": func(n *workload.Note) { n.Views = 0 },
		"no edges": func(n *workload.Note) { n.Liked = false },
	} {
		err := verifyFeed(t.Context(), func(_ context.Context, _ uint64, ids []uint64) (page []workload.Note, _ error) {
			for _, id := range ids {
				n := notes[id]
				n.Favorites, n.Liked = 0, slices.Contains(mix.InitialLikes(0), id)
				change(&n)
				page = append(page, n)
			}
			return page, nil
		}, mix)
		if (err == nil) != (name == "correct") {
			t.Errorf("%s: got error %v", name, err)
		}
	}
}
