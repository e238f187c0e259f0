package backup_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
)

const slowNotes = 600

// startSlowNode returns a node whose backfills outlast a test. User 1 has published slowNotes notes. It also returns
// the arguments with which an import gives each of them an edge, except for its type.
func startSlowNode(t *testing.T) (n *clitest.Node, importArgs string) {
	var rows strings.Builder
	for id := range slowNotes {
		fmt.Fprintf(&rows, "1,%d,1700000000\n", id)
	}
	importArgs = "import edges --yes --from user --to note --columns src,dst,time_s " +
		clitest.WriteTempFile(t, rows.String())

	n = clitest.StartNodeWith(t, func(c *node.Config) { c.Storage.JobEdgesPerSecond = 1 })
	n.Run(importArgs + " --mode online --edge-type published")
	return n, importArgs
}

func TestRestoreCompletesDerivedCounter(t *testing.T) {
	t.Parallel()
	n, importArgs := startSlowNode(t)
	n.Run(importArgs + " --mode online --edge-type favorite")
	location := startBackups(t, n.Endpoint)

	const last = "over: published\n"
	putSchema(t, n.Endpoint, strings.Replace(graph.DefaultSchema().YAML(), last,
		last+"        - {name: saved, derived: {sum: favorite, over: published}}\n", 1))
	n.Run("counter incr note:1 views")
	awaitArchived(t, location, time.Now().UnixMicro())
	n.Want("jobs", "user saved")

	restored := clitest.RestoreNewNode(t, location)
	restored.Await("counter get user:1 saved", fmt.Sprintf(`\b%d\b`, slowNotes))
}

func TestDerivedCounterIsRefusedAfterBulkLoad(t *testing.T) {
	t.Parallel()
	n, importArgs := startSlowNode(t)

	// The import waits for the counter, so it ends only with the node.
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		n.Try(importArgs+" --mode bulk --edge-type like --timeout 5s", "")
	}()
	defer func() {
		_ = n.Close()
		<-ended
	}()

	n.Await("edge count user:1 like", fmt.Sprintf(`^%d\n`, slowNotes))
	ref := &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: "user", Id: "1"}, Metric: "likes_received"}
	got, err := lianav1.NewCountersClient(n.Dial()).Get(t.Context(), &lianav1.GetCounterRequest{Counter: ref})
	if !strings.Contains(fmt.Sprint(err), graph.ErrCounterNotReady.Error()) {
		t.Errorf("got %v, %v; want a refusal", got, err)
	}
}
