package web

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/lianadb/liana/server/internal/rpcerr"
)

// CheckHost rejects requests with an unknown Host header. This prevents DNS rebinding, in which an
// attacker points their own domain at this server so that a browser treats it as the same origin.
func (a *Adapter) CheckHost(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !a.allowsHost(r) {
			writeError(w, rpcerr.ErrHost)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// allowsHost reports whether the Host header of r is a name that an attacker cannot have pointed at this server.
func (a *Adapter) allowsHost(r *http.Request) bool {
	// A browser sends no request unless the certificate has the name.
	if r.TLS != nil {
		return true
	}

	// The attack requires a domain name.
	host := strings.TrimSuffix(strings.ToLower(hostname(r.Host)), ".")
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" {
		return true
	}

	// Deployments give their nodes private names. A machine on the local network can claim such a name too, for
	// example with LLMNR, so it must not lead to a server that is reachable only through loopback.
	if isPrivateName(host) && !arrivedOnLoopback(r) {
		return true
	}

	return slices.ContainsFunc(a.cfg.Hosts, func(h string) bool {
		return strings.EqualFold(strings.TrimSuffix(h, "."), host)
	})
}

// isPrivateName reports whether host is a name that nobody can register, such as node1 or host.docker.internal.
func isPrivateName(host string) bool {
	return !strings.Contains(host, ".") || strings.HasSuffix(host, ".internal")
}

// arrivedOnLoopback reports whether the server's end of the connection has a loopback address, or an unknown one.
func arrivedOnLoopback(r *http.Request) bool {
	addr, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return !ok || addr.IP.IsLoopback()
}

// hostname strips the port and IPv6 brackets from a Host header.
func hostname(host string) string {
	if h, _, err := net.SplitHostPort(host); err == nil {
		return h
	}
	return strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
}

// CheckOrigin rejects cross-origin browser requests unless their origin is in Config.Origins. It
// also sets the CORS headers and responds to preflight requests.
func (a *Adapter) CheckOrigin(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Add("Vary", "Origin")
		origin := r.Header.Get("Origin")
		switch {
		case origin == "" && !isCrossSiteEmbed(r), origin != "" && sameOrigin(origin, r):
		case origin != "" && a.allowsOrigin(origin):
			setCORSHeaders(w, r, origin)
		default:
			writeError(w, rpcerr.ErrOrigin)
			return
		}
		if r.Method == http.MethodOptions {
			w.WriteHeader(http.StatusNoContent)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (a *Adapter) allowsOrigin(origin string) bool {
	return slices.Contains(a.cfg.Origins, "*") || slices.Contains(a.cfg.Origins, origin)
}

// isCrossSiteEmbed reports whether another site caused the request, for example with an image or a
// frame. Following a link does not count.
func isCrossSiteEmbed(r *http.Request) bool {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "", "same-origin", "none":
		return false
	}
	return r.Header.Get("Sec-Fetch-Mode") != "navigate" || r.Header.Get("Sec-Fetch-Dest") != "document"
}

func sameOrigin(origin string, r *http.Request) bool {
	u, err := url.Parse(origin)
	return err == nil && u.Host != "" && strings.EqualFold(u.Host, r.Host)
}

// preflightMaxAge is how long a browser may cache a preflight response, in seconds.
const preflightMaxAge = "600"

func setCORSHeaders(w http.ResponseWriter, r *http.Request, origin string) {
	h := w.Header()
	h.Set("Access-Control-Allow-Origin", origin)
	h.Set("Access-Control-Expose-Headers", "Retry-After")
	if r.Method == http.MethodOptions {
		h.Set("Access-Control-Allow-Methods", "GET, POST, PUT, PATCH, DELETE")
		h.Set("Access-Control-Allow-Headers", "Authorization, Content-Type, Grpc-Timeout, Traceparent, Tracestate")
		h.Set("Access-Control-Max-Age", preflightMaxAge)
	}
}
