package spring

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
	"github.com/lianadb/liana/server/testenv/redistest"
)

const (
	linearizableReads = "liana_cache_linearizable_reads_total"
	cacheHits         = "liana_cache_hits_total"
)

// TestBeanSeesItsCallersWrites runs two instances of the example, of which only the second has liana.auth-header.
func TestBeanSeesItsCallersWrites(t *testing.T) {
	requireExample(t)

	schema, err := os.ReadFile(exampleDir + "/liana-schema.yaml")
	must(t, err)
	cluster := clustertest.Start(t, clustertest.Options{
		Schema: string(schema),
		Args:   []string{"--redis", redistest.Start(t).Addr},
	})

	addresses := "--liana.addresses=" + strings.Join(cluster.Addrs(), ",")
	classes := classPathWithCallers(t)
	plain := startService(t, "-cp", classes, mainClass, addresses, patientFeed)
	configured := startService(t, "-cp", classes, mainClass, addresses, patientFeed, "--liana.auth-header=X-User")

	// These two come first, because a node may count the hedge of a linearizable read after that read has returned.
	t.Run("anonymous pages use the cache", func(t *testing.T) {
		requireCachedFeed(t, cluster, configured.user(""))
	})
	t.Run("users use the cache by default", func(t *testing.T) {
		requireCachedFeed(t, cluster, plain.user("1"))
	})

	for _, caller := range []string{"thread", "scheduled", "async-method", "future"} {
		t.Run(caller, func(t *testing.T) {
			requireOwnWrites(t, cluster, func(int) (seen bool) {
				must(t, plain.user("").get("/callers/"+caller, &seen))
				return seen
			})
		})
	}

	// Each call of user returns a browser without cookies.
	t.Run("another instance without cookies", func(t *testing.T) {
		requireOwnWrites(t, cluster, func(note int) bool {
			must(t, plain.user("2").expect("PUT", fmt.Sprintf("/notes/%d/like", note), `{"changed": true}`))

			var page [1]struct {
				Liked bool
				Likes int
			}
			must(t, configured.user("2").get(fmt.Sprint("/feed?notes=", note), &page))
			return page[0].Liked && page[0].Likes == 1
		})
	})
}

// classPathWithCallers returns the class path of the example together with testdata/Callers.java.
func classPathWithCallers(t *testing.T) string {
	dir := t.TempDir()
	must(t, testenv.Run(dir, testenv.Program(t, "jar"), "--extract", "--file", built(t, "likes.jar")))

	classes := filepath.Join(dir, "BOOT-INF/classes")
	path := classes + string(os.PathListSeparator) + filepath.Join(dir, "BOOT-INF/lib/*")
	must(t, testenv.Run("testdata", testenv.Program(t, "javac"), "-cp", path, "-d", classes, "Callers.java"))
	return path
}

// requireOwnWrites repeats a function that writes, and then reports whether a read sees that write. A default read
// may see it by luck, so the nodes must also have counted a linearizable read each time.
func requireOwnWrites(t *testing.T, cluster *clustertest.Cluster, writeAndRead func(round int) bool) {
	const rounds = 30

	before := sumMetric(t, cluster, linearizableReads)
	misses := 0
	for round := range rounds {
		if !writeAndRead(round) {
			misses++
		}
	}

	if misses > 0 {
		t.Errorf("the caller has missed %d of its %d writes", misses, rounds)
	}
	if got := sumMetric(t, cluster, linearizableReads) - before; got < rounds {
		t.Errorf("got %v linearizable reads, want at least %d", got, rounds)
	}
}

// requireCachedFeed checks that the cache serves a user's feed page, and that no read of it requires the leader.
func requireCachedFeed(t *testing.T, cluster *clustertest.Cluster, u *user) {
	linearizable := sumMetric(t, cluster, linearizableReads)
	hits := sumMetric(t, cluster, cacheHits)

	poll.UntilSuccess(t, "the cache serves the page", func() error {
		must(t, u.expect("GET", "/feed?notes=1000", `[{"id": "1000", "likes": 0}]`))
		if got := sumMetric(t, cluster, linearizableReads) - linearizable; got != 0 {
			t.Fatalf("got %v linearizable reads, want none", got)
		}
		if sumMetric(t, cluster, cacheHits) == hits {
			return errors.New("no node has had a hit")
		}
		return nil
	})
}

func sumMetric(t *testing.T, cluster *clustertest.Cluster, name string) float64 {
	var sum float64
	for _, n := range cluster.Nodes {
		value, err := n.Metric(name)
		must(t, err)
		sum += value
	}
	return sum
}
