package client

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A proxy cuts a response short in these ways if its node dies after it has sent the headers.
func TestInterruptedResponseIsRetried(t *testing.T) {
	for _, tc := range []struct {
		name      string
		interrupt func()
	}{
		{"no trailers", func() {}},
		{"reset", func() { panic(http.ErrAbortHandler) }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var attempts atomic.Int64
			proxy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != pb.Graph_ToggleEdge_FullMethodName {
					http.NotFound(w, r)
					return
				}
				_, _ = io.Copy(io.Discard, r.Body)
				w.Header().Set("Content-Type", "application/grpc")
				w.(http.Flusher).Flush()
				if attempts.Add(1) == 1 {
					tc.interrupt()
					return
				}
				_, _ = w.Write(make([]byte, 5)) // This is an empty message.
				w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
			}))
			proxy.Config.Protocols = new(http.Protocols)
			proxy.Config.Protocols.SetUnencryptedHTTP2(true)
			proxy.Start()
			defer proxy.Close()
			c, err := New(Config{Addrs: []string{proxy.Listener.Addr().String()}})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if err := toggle(c, "0s", time.Minute); err != nil {
				t.Fatal(err)
			}
		})
	}
}
