package conformance

import (
	"context"
	"slices"
	"strings"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/fieldtest"
)

// Every method whose response has a token stores it in the session. Fields checks that the methods send it.
func testSessionTokens(sc *scenario) {
	sc.each(func(a actor) {
		r := startRecorder(a)
		a = a.connectTo(r.addr)
		for name, rpc := range r.rpcs {
			fields := fieldtest.Paths(rpc.Output())
			hasToken := slices.Contains(fields, "token") || slices.Contains(fields, "end.token")
			if !hasToken || name == "Changes.Watch" { // WatchToken checks the watch.
				continue
			}

			for _, method := range typedMethods[name] {
				session := a.resume("earlier")
				session.call(request{Op: "exercise", Method: method})
				if got := session.call(request{Op: "token"}).Token; got == "" || strings.Contains(got, "earlier") {
					a.fatalf("after %s, the session has the token %q, want that of the response", method, got)
				}
			}
		}
	})
}

const watchToken = "allWrites"

// A scriptedNode lets a scenario decide when a watch gets a message, and when a count returns.
type scriptedNode struct {
	pb.UnimplementedGraphServer
	pb.UnimplementedChangesServer

	messages chan *pb.WatchResponse
	reads    chan string // receives the token of each count
	replies  chan string // provides the token of its response
}

func (n *scriptedNode) Watch(_ *pb.WatchRequest, stream pb.Changes_WatchServer) error {
	for message := (&pb.WatchResponse{Token: watchToken, ResumeToken: "start"}); ; {
		if err := stream.Send(message); err != nil {
			return err
		}

		select {
		case message = <-n.messages:
		case <-stream.Context().Done():
			return nil
		}
	}
}

func (n *scriptedNode) CountEdges(ctx context.Context, req *pb.CountEdgesRequest) (*pb.CountEdgesResponse, error) {
	select {
	case n.reads <- req.GetConsistency().GetToken():
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	select {
	case token := <-n.replies:
		return &pb.CountEdgesResponse{Token: token}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func receive[T any](a actor, what string, values <-chan T) (value T) {
	a.t.Helper()
	select {
	case value = <-values:
	case <-time.After(waitTimeout):
		a.fatalf("timed out waiting for %s", what)
	}
	return value
}

// The server sends the token of a watch once, and the response to a read covers only the changes before it. The first
// read of a session after each batch must therefore carry the token again.
func testWatchToken(sc *scenario) {
	sc.each(func(a actor) {
		node := &scriptedNode{
			messages: make(chan *pb.WatchResponse, 1),
			reads:    make(chan string),
			replies:  make(chan string, 1),
		}
		session := a.connectTo(serveFakeNode(a, node)).resume("ownWrite")

		responses := make(chan response, 10)
		watch := request{Op: "watch", Client: session.client, Session: session.session, Type: "like"}
		stop, err := a.driver.Stream(watch, func(resp response) { responses <- resp })
		a.check(err)
		defer stop()
		receive(a, "the start of the watch", responses)

		edge := &pb.Edge{Src: &pb.Vertex{Type: "user", Id: "1"}, Type: "like", Dst: &pb.Vertex{Type: "note", Id: "1"}}
		change := &pb.Change{Kind: pb.ChangeKind_EDGE_ADDED, Cause: pb.Cause_APPLICATION, Edge: edge}
		reportChange := func() {
			node.messages <- &pb.WatchResponse{Changes: []*pb.Change{change}}
			if resp := receive(a, "a change", responses); resp.Token != watchToken || resp.ResumeToken != "start" {
				a.fatalf("got %s, want a change whose batch repeats the tokens of the first one", canonical(resp))
			}
		}

		// read checks the tokens that a count sends. It calls meanwhile before the count returns the token reply.
		read := func(want []string, meanwhile func(), reply string) {
			a.t.Helper()
			done := make(chan error, 1)
			go func() {
				_, err := session.try(request{Op: "count", Vertex: "note:1", Type: "like", In: true})
				done <- err
			}()

			got := strings.Split(receive(a, "a read", node.reads), ".")
			slices.Sort(got)
			if !slices.Equal(got, want) {
				a.fatalf("the read sent the tokens %q, want %q", got, want)
			}

			meanwhile()
			node.replies <- reply
			a.check(receive(a, "the result of a read", done))
		}
		nothing := func() {}

		// The token makes a read expensive, so a batch without changes must not add it.
		read([]string{"ownWrite"}, nothing, "first")
		reportChange()
		read([]string{watchToken, "first"}, nothing, "second")
		read([]string{"second"}, nothing, "third")

		// A read that began before a change does not cover it, even if it has sent the token.
		reportChange()
		read([]string{watchToken, "third"}, reportChange, "fourth")
		read([]string{watchToken, "fourth"}, nothing, watchToken)
		read([]string{watchToken}, reportChange, "fifth")
		read([]string{watchToken, "fifth"}, nothing, "sixth")
	})
}
