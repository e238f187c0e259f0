package target

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// StorageNodes returns the Liana storage nodes that the benchmark has started for s. Each node's
// sessions use only that node.
func StorageNodes(s Server) (nodes []Server) {
	switch s := s.(type) {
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

// Profile returns a profile of a Liana node's current state, such as "heap" or "goroutine".
func Profile(ctx context.Context, node Server, kind string) ([]byte, error) {
	return node.(*lianaServer).get(ctx, "/debug/pprof/"+kind)
}

// Metrics holds the metrics of a Liana node at one time.
type Metrics struct{ node, text string }

// ReadMetrics returns the current metrics of a Liana node.
func ReadMetrics(ctx context.Context, node Server) (Metrics, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	text, err := node.(*lianaServer).get(ctx, "/metrics")
	return Metrics{node.Name(), string(text)}, err
}

// SumMetrics calls ReadMetrics and then Metrics.Sums.
func SumMetrics(ctx context.Context, node Server, prefixes []string) ([]float64, error) {
	m, err := ReadMetrics(ctx, node)
	if err != nil {
		return nil, err
	}
	return m.Sums(prefixes)
}

// Sums returns, for each prefix, the sum of the series that start with it. A prefix that matches no series
// is an error, so a renamed metric cannot be reported as 0.
func (m Metrics) Sums(prefixes []string) ([]float64, error) {
	sums := make([]float64, len(prefixes))
	for i, prefix := range prefixes {
		if !strings.Contains(m.text, "\n"+prefix) {
			return nil, fmt.Errorf("%s does not report the metric %s", m.node, prefix)
		}
		for line := range strings.SplitSeq(m.text, "\n") {
			if !strings.HasPrefix(line, prefix) {
				continue
			}
			value, err := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64)
			if err != nil {
				return nil, fmt.Errorf("metric %s of %s: %w", prefix, m.node, err)
			}
			sums[i] += value
		}
	}
	return sums, nil
}

func (s *lianaServer) get(ctx context.Context, path string) ([]byte, error) {
	return s.request(ctx, &http.Transport{TLSClientConfig: s.opts.tls, DisableKeepAlives: true}, path, "")
}

// request returns the body of the response to a GET request, or to a POST request if body is not empty.
func (s *lianaServer) request(ctx context.Context, transport *http.Transport, path, body string) ([]byte, error) {
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+s.http+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}

	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	if s.opts.tls != nil {
		req.URL.Scheme = "https"
		req.Header.Set("Authorization", "Bearer "+s.opts.apiKey)
	}

	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()

	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s %s: %s: %.200s", method, path, resp.Status, text)
	}
	return text, err
}
