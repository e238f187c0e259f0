package web

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestCheckHost(t *testing.T) {
	const container, loopback = "172.18.0.2", "127.0.0.1"
	adapter := &Adapter{cfg: Config{Hosts: []string{"liana.shop.svc", "laptop"}}}
	handler := adapter.CheckHost(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))

	for _, test := range []struct {
		url, localIP string
		want         int
	}{
		{"http://node1:7401", container, http.StatusOK},
		{"http://liana-gateway-1", container, http.StatusOK},
		{"http://Host.Docker.Internal:7401", container, http.StatusOK},
		{"http://liana.shop.svc.:7401", container, http.StatusOK},
		{"http://laptop:7401", loopback, http.StatusOK},
		{"https://likes.example.com", container, http.StatusOK},
		{"https://likes.example.com", loopback, http.StatusOK},

		{"http://node1:7401", loopback, http.StatusMisdirectedRequest},
		{"http://evil.internal", "::1", http.StatusMisdirectedRequest},
		{"http://evil.example.com:7401", container, http.StatusMisdirectedRequest},
		{"http://evil.example.com.", container, http.StatusMisdirectedRequest},
		{"http://node1.internal.example.com", container, http.StatusMisdirectedRequest},
		{"http://evil.local", container, http.StatusMisdirectedRequest},
	} {
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(test.localIP)})
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, test.url, nil))

		if w.Code != test.want {
			t.Errorf("%s at %s: got status %d, want %d", test.url, test.localIP, w.Code, test.want)
		}
	}
}
