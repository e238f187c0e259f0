package spring

import (
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// A crowd is a stream of users who like one note. Like real visitors, they do not wait for each other.
type crowd struct {
	note     string
	statuses []int // by user; read it only after requests.Wait
	requests sync.WaitGroup
}

func startCrowd(t *testing.T, s *service, note string, users, perSecond int) *crowd {
	c := &crowd{note: note, statuses: make([]int, users)}
	for i := range users {
		c.requests.Go(func() {
			time.Sleep(time.Duration(i) * time.Second / time.Duration(perSecond))
			resp, _, err := s.user(strconv.Itoa(i)).send("PUT", "/notes/"+note+"/like")
			if err != nil {
				t.Errorf("user %d: %v", i, err)
				return
			}
			c.statuses[i] = resp.StatusCode
		})
	}
	t.Cleanup(c.requests.Wait)
	return c
}

// verify waits for all requests, and checks that each status tells the truth about its like. It returns the number
// of requests with each status.
func (c *crowd) verify(t *testing.T, cluster *clustertest.Cluster) map[int]int {
	c.requests.Wait()

	var likes []client.Edge
	for i := range c.statuses {
		likes = append(likes, client.E(client.V("user", strconv.Itoa(i)), "like", client.V("note", c.note)))
	}
	exists, err := cluster.Client.Linearizable().HasEdges(t.Context(), likes)
	must(t, err)

	counts := map[int]int{}
	for i, status := range c.statuses {
		counts[status]++
		truthful := status == http.StatusGatewayTimeout
		if exists[i] {
			truthful = truthful || status == http.StatusOK || status == http.StatusAccepted
		} else {
			truthful = truthful || status == http.StatusServiceUnavailable
		}
		if !truthful {
			t.Fatalf("user %d got the status %d, but the existence of the like is %t", i, status, exists[i])
		}
	}

	t.Logf("the likes got these statuses: %v", counts)
	return counts
}

// TestSpringServiceDuringAnOutage runs the example with the defaults of the starter and of Tomcat.
func TestSpringServiceDuringAnOutage(t *testing.T) {
	requireExample(t)

	schema, err := os.ReadFile(exampleDir + "/liana-schema.yaml")
	must(t, err)
	cluster := clustertest.Start(t, clustertest.Options{Schema: string(schema), Shards: 2})
	s := startService(t, "-jar", built(t, "likes.jar"), "--liana.addresses="+strings.Join(cluster.Addrs(), ","))

	t.Run("election", func(t *testing.T) {
		must(t, s.user("1").expect("PUT", "/notes/0/like", `{"changed": true}`))
		leader := cluster.BusiestLeader(t)
		leader.Pause(t)
		likes := startCrowd(t, s, "1", 120, 50)
		likes.requests.Wait()
		leader.Resume(t)
		cluster.WaitStable(t)

		counts := likes.verify(t, cluster)
		if counts[http.StatusServiceUnavailable]+counts[http.StatusGatewayTimeout] > 0 {
			t.Error("likes have failed during an election")
		}
	})
	for _, perSecond := range []int{50, 300} {
		t.Run(fmt.Sprint(perSecond, " likes per second"), func(t *testing.T) { testOutage(t, s, cluster, perSecond) })
	}
}

func testOutage(t *testing.T, s *service, cluster *clustertest.Cluster, perSecond int) {
	note := strconv.Itoa(perSecond)
	visitor := s.user("1")
	must(t, visitor.expect("GET", "/me/notifications", `[]`))

	for _, n := range cluster.Nodes {
		n.Pause(t)
	}
	users := max(250, 2*perSecond) // Tomcat has 200 threads.
	likes := startCrowd(t, s, note, users, perSecond)

	// This page does not use Liana. It must not wait for the likes, whose timeout is 30 seconds.
	var pages sync.WaitGroup
	impatient := s.user("1")
	impatient.Timeout = 20 * time.Second
	for i := range 5 {
		time.Sleep(time.Duration(users) * time.Second / time.Duration(5*perSecond))
		pages.Go(func() {
			start := time.Now()
			if err := impatient.expect("GET", "/me/notifications", `[]`); err != nil {
				t.Errorf("page %d: %v", i, err)
			}
			t.Logf("page %d took %v", i, time.Since(start).Round(time.Millisecond))
		})
	}
	pages.Wait()

	if err := impatient.expect("GET", "/feed?notes=7", `[{"id": "7", "likes": null}]`); err != nil {
		t.Errorf("the feed does not degrade: %v", err)
	}

	for _, n := range cluster.Nodes {
		n.Resume(t)
	}
	cluster.WaitStable(t)
	likes.verify(t, cluster)
	poll.UntilSuccess(t, "the feed has counts again", func() error {
		return visitor.expect("GET", "/feed?notes=7", `[{"id": "7", "likes": 0}]`)
	})
}
