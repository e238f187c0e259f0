package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

// A pool of connections passes no tokens, so each read must see the writes of all connections by itself.
func TestRedisReadsSeeEveryAcknowledgedWrite(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, _ := startStandbyReaders(t, 4)
		tc.addNodeIn("east", "--join", tc.nodes[0].peer, "--roles", "gateway")
		tc.connectRegions()

		writer := dialRESP(t, tc.node(0).info["resp"])
		want := func(conn *respClient, node int, reply string, command ...string) {
			t.Helper()
			if got, err := conn.do(command...); err != nil || got.text != reply {
				t.Errorf("node %d: %v returned %v, %v, want %s", node, command, got, err, reply)
			}
		}

		hits := 0
		for i := range tc.nodes {
			reader := dialRESP(t, tc.node(i).info["resp"])
			for round := range 3 {
				hits++
				want(writer, 0, strconv.Itoa(hits), "INCR", "hits")
				want(reader, i, strconv.Itoa(hits), "GET", "hits")

				key := fmt.Sprintf("note:%d", 1000+10*i+round)
				want(reader, i, "0", "EXISTS", key)
				want(writer, 0, "1", "HINCRBY", key, "views", "1")
				want(reader, i, "1", "HGET", key, "views")
			}
		}
	})
}

func TestRedisPipelineSharesItsConfirmation(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, _ := startStandbyReaders(t, 4)
		gateway := tc.node(7)
		conn := dialRESP(t, gateway.info["resp"])

		// readAll sends a pipeline of reads, and returns the number of requests to the primary region.
		readAll := func() int {
			const reads = 200
			var pipeline strings.Builder
			for i := range reads {
				fmt.Fprintf(&pipeline, "GET key%d\r\n", i)
			}

			before := gateway.crossRegionReads()
			if _, err := conn.net.Write([]byte(pipeline.String())); err != nil {
				t.Fatal(err)
			}
			for range reads {
				if got, err := conn.reply(); err != nil || got.kind != '_' {
					t.Fatalf("got %v, %v, want a null reply", got, err)
				}
			}
			return gateway.crossRegionReads() - before
		}

		readAll() // The gateway learns who leads.
		if got, voters := readAll(), 3; got < 1 || got > voters {
			t.Errorf("the pipeline sent %d requests to the leaders, want one to each of their nodes", got)
		}

		wantRESP(t, conn, "LIANA.STALENESS 1000", "OK")
		if got := readAll(); got != 0 {
			t.Errorf("with a staleness limit, the pipeline sent %d requests to the other region", got)
		}
	})
}
