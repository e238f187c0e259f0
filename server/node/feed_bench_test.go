package node_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/protocodec"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

// pagesSchema has the types that a page of the Spring example reads.
const pagesSchema = `
vertices:
  - {name: user}
  - {name: note, metrics: [{name: views}, {name: claps}]}
edges:
  - {name: like, from: user, to: note, inverse: liked_by}
  - {name: favorite, from: user, to: note}
  - {name: reaction, from: user, to: note, labels: many, allowed_labels: [heart, fire, laugh, wow, sad]}
`

const (
	pagesRounds   = 15
	pagesUsers    = 5000
	pagesNotes    = 10_000
	pagesFrames   = 1024 // different frames that the readers send
	notesPerPage  = 20
	pagesPerFrame = 16

	viewsInterval = 20 * time.Millisecond // for each core
	viewsPerBatch = 50
)

// BenchmarkPages measures how the feed pages of the Spring example scale with the cores of one node, while 2,500
// views per second and core keep the shard's counters unwritten. The readers send encoded frames and do not decode the
// responses, so nearly all of the time is the server's. Each round runs once for each value of -cpu:
//
//	go test ./server/node -run '^$' -bench Pages -cpu 1,2
//
// The last line compares the last value of -cpu with one core. Select rounds with -bench 'Pages/round=[1-3]$'.
func BenchmarkPages(b *testing.B) {
	n := startFeedNodeForPages(b)
	like, err := n.AddEdge(b.Context(), &pb.AddEdgeRequest{
		Edge: &pb.Edge{Src: feedVertex("user:1"), Type: "like", Dst: feedVertex("note:1")},
	})
	if err != nil {
		b.Fatal(err)
	}
	frames := encodePageFrames(b, like.Token)

	warmUp := openPageStream(b, n)
	for _, frame := range slices.Concat(frames, frames) {
		if err := warmUp.read(frame); err != nil {
			b.Fatal(err)
		}
	}

	var speedups []float64
	for round := range pagesRounds {
		var oneCore, last float64
		b.Run(fmt.Sprint("round=", round+1), func(b *testing.B) {
			last = measurePages(b, n, frames)
			if runtime.GOMAXPROCS(0) == 1 {
				oneCore = last
			}
		})
		if oneCore > 0 {
			speedups = append(speedups, last/oneCore)
		}
	}

	if count := len(speedups); count > 0 {
		slices.Sort(speedups)
		fmt.Printf("speedup in %d rounds: median %.2f, range %.2f to %.2f\n",
			count, speedups[count/2], speedups[0], speedups[count-1])
	}
}

// measurePages reads b.N pages, rounded up to whole frames, and returns the pages per second.
func measurePages(b *testing.B, n feedNode, frames [][]byte) float64 {
	// With several streams per core, a core has work while a frame is in transit.
	streams := make([]*pageStream, 4*runtime.GOMAXPROCS(0))
	for i := range streams {
		streams[i] = openPageStream(b, n)
	}

	ctx, stopViews := context.WithCancel(b.Context())
	views := make(chan int)
	go func() { views <- countViews(ctx, b, n) }()

	b.ReportAllocs()
	b.ResetTimer()

	total := int64(b.N+pagesPerFrame-1) / pagesPerFrame
	var next atomic.Int64
	var readers sync.WaitGroup
	for _, s := range streams {
		readers.Go(func() {
			for i := next.Add(1); i <= total; i = next.Add(1) {
				if err := s.read(frames[i%pagesFrames]); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	readers.Wait()

	b.StopTimer()
	stopViews()

	seconds := b.Elapsed().Seconds()
	rate := float64(total*pagesPerFrame) / seconds
	b.ReportMetric(rate, "pages/s")
	b.ReportMetric(float64(<-views)/seconds, "views/s")
	return rate
}

// countViews increments the views of popular notes until ctx ends, and returns their number. It keeps to its schedule
// even if the node is slow to respond, so it takes the same share of each core. A rate that did not grow with the cores
// would inflate the speedup.
func countViews(ctx context.Context, b *testing.B, n feedNode) (views int) {
	rng := rand.New(rand.NewPCG(5, 6))
	var calls sync.WaitGroup
	defer calls.Wait()

	interval := viewsInterval / time.Duration(runtime.GOMAXPROCS(0))
	for due := time.Now(); wait.Sleep(ctx, time.Until(due)) == nil; due = due.Add(interval) {
		req := &pb.BatchIncrByRequest{}
		for range viewsPerBatch {
			req.Increments = append(req.Increments, noteIncrement(popularNote(rng), "views"))
		}

		views += viewsPerBatch
		calls.Go(func() {
			if _, err := n.counters.BatchIncrBy(b.Context(), req); err != nil {
				b.Error(err)
			}
		})
	}
	return views
}

func sparseID(n uint64) uint64 { return graph.Mix64(n) >> 2 }

func randomUser(rng *rand.Rand) uint64 { return sparseID(1 + rng.Uint64N(pagesUsers)) }

// popularNote returns a note whose probability is about inversely proportional to its rank.
func popularNote(rng *rand.Rand) uint64 { return sparseID(uint64(math.Pow(pagesNotes, rng.Float64()))) }

func noteIncrement(note uint64, metric string) *pb.Increment {
	vertex := &pb.Vertex{Type: "note", Id: pb.FormatID(note)}
	return &pb.Increment{Counter: &pb.CounterRef{Vertex: vertex, Metric: metric}, Delta: 1}
}

// startFeedNodeForPages starts a node with the default number of shards, and writes the data of BenchmarkPages.
func startFeedNodeForPages(b *testing.B) feedNode {
	cfg := testConfig(b)
	cfg.Schema = testenv.WriteFile(b, "schema.yaml", pagesSchema)
	cfg.LogLevel = "error"
	cfg.Host.Logger = node.NewLogger(cfg, b.Output())

	n := connect(b, startNode(b, cfg))
	if err := n.WaitReady(testContext(b)); err != nil {
		b.Fatal(err)
	}

	rng := rand.New(rand.NewPCG(1, 2))
	reactions := []string{"heart", "fire", "laugh", "wow", "sad"}
	for range 100 {
		var edges pb.MutateEdgesRequest
		var counters pb.BatchIncrByRequest
		add := func(edgeType string, labels ...string) {
			edges.Mutations = append(edges.Mutations, &pb.Mutation{
				Op:     pb.MutationOp_ADD,
				Type:   edgeType,
				SrcId:  pb.FormatID(randomUser(rng)),
				DstId:  pb.FormatID(popularNote(rng)),
				Labels: labels,
			})
		}

		for range 250 {
			for range 4 {
				add("like")
			}
			add("favorite")
			add("reaction", reactions[rng.IntN(len(reactions))])

			note := popularNote(rng)
			counters.Increments = append(counters.Increments,
				noteIncrement(note, "views"), noteIncrement(note, "claps"))
		}

		if _, err := n.MutateEdges(b.Context(), &edges); err != nil {
			b.Fatal(err)
		}
		if _, err := n.counters.BatchIncrBy(b.Context(), &counters); err != nil {
			b.Fatal(err)
		}
	}
	return n
}

// These constants describe the records of package callmux.
const (
	recordHeaderBytes = 14

	callRecord     = 1
	readyRecord    = 3
	responseRecord = 4
)

// encodePageFrames returns frames of GetVertices calls, whose call IDs are not set yet.
func encodePageFrames(b *testing.B, token string) [][]byte {
	const method = pb.Graph_GetVertices_FullMethodName
	incoming := func(edgeType string) *pb.ListKind { return &pb.ListKind{Type: edgeType, Direction: pb.Direction_IN} }

	rng := rand.New(rand.NewPCG(3, 4))
	frames := make([][]byte, pagesFrames)
	for i := range pagesFrames * pagesPerFrame {
		notes := &pb.VertexBatch{Types: []string{"note"}}
		for range notesPerPage {
			notes.PackedIds = append(notes.PackedIds, popularNote(rng))
		}

		request, err := proto.Marshal(&pb.GetVerticesRequest{
			Vertices:       notes,
			Counts:         []*pb.ListKind{incoming("like"), incoming("favorite")},
			TopLabels:      []*pb.ListTop{{List: incoming("reaction"), Limit: 5}},
			Metrics:        []string{"views", "claps"},
			Viewer:         &pb.Vertex{Type: "user", Id: pb.FormatID(randomUser(rng))},
			ViewerEdges:    []string{"like", "favorite", "reaction"},
			IncludeDetails: true,
			Consistency:    &pb.Consistency{Token: token},
			Dense:          true,
		})
		if err != nil {
			b.Fatal(err)
		}

		header := [recordHeaderBytes]byte{0: callRecord, 9: byte(len(method))}
		binary.LittleEndian.PutUint32(header[10:], uint32(len(request)))
		frames[i%pagesFrames] = slices.Concat(frames[i%pagesFrames], header[:], []byte(method), request)
	}
	return frames
}

// skipRecord returns the records after the first.
func skipRecord(records []byte) []byte {
	return records[recordHeaderBytes+int(records[9])+int(binary.LittleEndian.Uint32(records[10:])):]
}

// A pageStream is a multiplexed stream with a connection of its own, like that of one client process.
type pageStream struct {
	rpc            pb.Multiplexer_MultiplexClient
	lastID         uint32
	sent, received pb.CallFrame
}

func openPageStream(b *testing.B, n feedNode) *pageStream {
	conn, err := grpc.NewClient(n.Info().GRPCAddr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(protocodec.GRPC{})),
		grpc.WithInitialWindowSize(1<<20), grpc.WithInitialConnWindowSize(1<<20))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { conn.Close() })

	rpc, err := pb.NewMultiplexerClient(conn).Multiplex(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	if frame, err := rpc.Recv(); err != nil || frame.Records[0] != readyRecord {
		b.Fatalf("got frame %v and error %v, want the ready record", frame, err)
	}
	return &pageStream{rpc: rpc}
}

// read sends a frame and waits for all of its responses.
func (s *pageStream) read(frame []byte) error {
	s.sent.Records = append(s.sent.Records[:0], frame...)
	for r := s.sent.Records; len(r) > 0; r = skipRecord(r) {
		s.lastID++
		binary.LittleEndian.PutUint32(r[1:], s.lastID)
	}
	if err := s.rpc.Send(&s.sent); err != nil {
		return err
	}

	for missing := pagesPerFrame; missing > 0; {
		s.received.Records = s.received.Records[:0]
		if err := s.rpc.RecvMsg(&s.received); err != nil {
			return err
		}

		for r := s.received.Records; len(r) > 0; r = skipRecord(r) {
			if r[0] != responseRecord {
				return fmt.Errorf("got the record %q, want a response", r[:len(r)-len(skipRecord(r))])
			}
			missing--
		}
	}
	return nil
}
