package server

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

// benchClient starts a server with a fake backend and connects to it.
func benchClient(b *testing.B) (*Server, pb.GraphClient) {
	b.Helper()
	s, err := Listen(net.Listen, testConfig(), slog.New(slog.DiscardHandler))
	if err != nil {
		b.Fatal(err)
	}
	s.Attach(Attachment{Cluster: fakeCluster{}, Backend: newFakeBackend()})
	conn, err := grpc.NewClient(s.GRPCAddr(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		conn.Close()
		_ = s.Stop(context.Background())
	})
	<-s.Ready()
	return s, pb.NewGraphClient(conn)
}

// inParallel runs call b.N times from 64 goroutines.
func inParallel(b *testing.B, call func(i uint64) error) {
	b.Helper()
	var next atomic.Int64
	var wg sync.WaitGroup
	before := cpuTime(b)
	b.ResetTimer()
	for range 64 {
		wg.Go(func() {
			for i := next.Add(1); i <= int64(b.N); i = next.Add(1) {
				if err := call(uint64(i)); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
	b.ReportMetric(float64((cpuTime(b)-before).Nanoseconds())/1e3/float64(b.N), "cpu-µs/op")
}

// cpuTime returns the CPU time of client and server together. It is less sensitive to other load on
// the machine than elapsed time.
func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func BenchmarkAddEdge(b *testing.B) {
	_, c := benchClient(b)
	inParallel(b, func(i uint64) error {
		_, err := c.AddEdge(context.Background(), &pb.AddEdgeRequest{Edge: like(i, 1)})
		return err
	})
}

// The difference between the two cases is the cost of API key authentication.
func BenchmarkHasEdges100(b *testing.B) {
	b.Run("open", func(b *testing.B) { hasEdges100(b, "") })
	key, secret := auth.GenerateKey(auth.Key{Name: "feed", Role: auth.Read})
	b.Run("key", func(b *testing.B) { hasEdges100(b, secret, key) })
}

func hasEdges100(b *testing.B, secret string, keys ...auth.Key) {
	s, c := benchClient(b)
	ctx := context.Background()
	if len(keys) > 0 {
		text, err := auth.Encode(keys)
		if err == nil {
			err = s.Authenticator().UpdateKeys(1, text)
		}
		if err != nil {
			b.Fatal(err)
		}
		ctx = withKey(ctx, secret)
	}
	dsts := make([]uint64, 100)
	for i := range dsts {
		dsts[i] = uint64(i + 1)
	}
	inParallel(b, func(i uint64) error {
		_, err := c.HasEdges(ctx, &pb.HasEdgesRequest{
			Type: "like", SrcIds: pb.FormatIDs([]uint64{i}), DstIds: pb.FormatIDs(dsts),
		})
		return err
	})
}
