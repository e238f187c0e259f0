package target

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"
)

// StorageNodes returns the Liana storage nodes that the benchmark has started for s. Each node's
// sessions use only that node.
func StorageNodes(s Server) (nodes []Server) {
	switch s := s.(type) {
	case *Tiers:
		return s.Parts[:1]
	case *Cluster:
		for _, n := range s.nodes {
			nodes = append(nodes, n)
		}
	case *lianaServer:
		if s.proc != nil {
			return []Server{s}
		}
	}
	return nodes
}

// CPUProfile profiles a Liana node for the duration d, in whole seconds and at least one.
func CPUProfile(ctx context.Context, node Server, d time.Duration) ([]byte, error) {
	return node.(*lianaServer).get(ctx, fmt.Sprintf("/debug/pprof/profile?seconds=%d", max(d/time.Second, 1)))
}

func (s *lianaServer) metrics(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	body, err := s.get(ctx, "/metrics")
	return string(body), err
}

func (s *lianaServer) get(ctx context.Context, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.http+path, nil)
	if err != nil {
		return nil, err
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("get %s: %s", path, resp.Status)
	}
	return io.ReadAll(resp.Body)
}
