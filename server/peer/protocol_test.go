package peer

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"reflect"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

// TestProtocolFormats pins the hand-written encodings of the newest protocol version.
func TestProtocolFormats(t *testing.T) {
	var golden bytes.Buffer
	add := func(name string, encoded []byte) { fmt.Fprintf(&golden, "%s %x\n", name, encoded) }

	hello := greeting{"cluster", epoch.Epoch{Number: 2, ID: 0xab}}
	goldentest.CheckAllSet(t, hello)
	add("offer", offer{oldest: 3, newest: 4}.encode())
	add("greeting", hello.encode())
	add("link-request", encodeSampleLinkRequest(t))
	add("lookups", encodeSampleLookups(t))
	add("results", encodeSampleResults(t))

	var newest, series, labels graph.LookupResult
	newest.AppendNewest(-300, 301)
	series.AppendPeriod(-302)
	labels.SetTopLabels(nil, []edgelist.LabelCount{{Label: "love", Count: 303}}, 304)
	add("newest-edges", newest.Props)
	add("series", series.Props)
	add("top-labels", labels.Props)

	filter := graph.NewVertexFilter(4)
	filter.Add(graph.Vertex{Type: 305, ID: 306})
	add("vertex-filter", filter)

	goldentest.Check(t, fmt.Sprintf("protocol.v%d.txt", newestProtocol), golden.Bytes())
}

func encodeSampleLinkRequest(t *testing.T) []byte {
	request := linkRequest{opRelay, "sender", "target"}
	goldentest.CheckAllSet(t, request)

	client, server := net.Pipe()
	received := make(chan []byte)
	go func() {
		var b bytes.Buffer
		got, err := readLinkRequest(teeConn{server, &b})
		if err != nil || got != request {
			t.Errorf("got %+v, %v, want %+v", got, err, request)
		}
		respond(server, nil)
		received <- b.Bytes()
	}()

	if err := request.send(t.Context(), client); err != nil {
		t.Error(err)
	}
	return <-received
}

// teeConn copies what is read from a connection.
type teeConn struct {
	net.Conn
	copy io.Writer
}

func (c teeConn) Read(b []byte) (int, error) { return io.TeeReader(c.Conn, c.copy).Read(b) }

func encodeSampleLookups(t *testing.T) []byte {
	lookup := graph.Lookup{
		List:        graph.ListKey{Vertex: graph.Vertex{Type: 300, ID: 1 << 40}, Type: 301, Dir: graph.In},
		Neighbor:    1 << 41,
		IDs:         []uint64{5, 6},
		Key:         "key",
		Metric:      302,
		Kind:        graph.LookupSeries,
		Limit:       9,
		AllVariants: true,
		Periods:     graph.PeriodRange{Since: 303, Until: 304},
	}
	goldentest.CheckAllSet(t, lookup)

	want := []graph.Lookup{lookup, lookup, {}}
	req := lookupsToProto(want)
	if got, err := lookupsFromProto(req); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	return req.GetLookups()
}

func encodeSampleResults(t *testing.T) []byte {
	results := []graph.LookupResult{{Found: true, Value: -300, Time: 1 << 50, Props: []byte("props")}, {}}
	versions := []graph.ReadVersion{{Applied: 302, Changed: 301}}
	goldentest.CheckAllSet(t, results[0])
	goldentest.CheckAllSet(t, versions[0])

	res := lookupResultsToProto(results, versions)
	gotResults := make([]graph.LookupResult, len(results))
	gotVersions := make([]graph.ReadVersion, len(versions))
	err := lookupResultsFromProto(res, gotResults, gotVersions)
	if err != nil || !reflect.DeepEqual(gotResults, results) || !reflect.DeepEqual(gotVersions, versions) {
		t.Errorf("got %+v, %+v, %v, want %+v, %+v", gotResults, gotVersions, err, results, versions)
	}
	return res.GetResults()
}
