package web

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	pb "github.com/lianadb/liana/proto/liana/v1"
	gateway "github.com/lianadb/liana/server/internal/web/gateway"
)

// Config says what a door leads to and whom it lets in.
type Config struct {
	// Conn is where the calls go. Its errors are statuses.
	Conn grpc.ClientConnInterface
	// Authenticate returns the status of a request from somebody who may not call at all, nil for
	// others. It is asked before a body is read.
	Authenticate func(*http.Request) error
	// MaxBodyBytes is the largest body that is read, in bytes.
	MaxBodyBytes int
	// ReserveBytes counts the bytes of bodies, negative ones when a request is answered. Its error, a
	// status, refuses the request; they count all the same.
	ReserveBytes func(n int) error
	// IOTimeout bounds the reading of a body, and each write to a client that does not
	// take what it asked for.
	IOTimeout time.Duration
	// Hosts are the names, beside localhost and all IP addresses, under which browsers
	// may know this server.
	Hosts []string
	// Origins are those of the web pages, such as https://app.example.com, that may use
	// the door beside its own; "*" is all.
	Origins []string
	// Console answers for what lies below /console/.
	Console http.Handler
}

// Gateway answers HTTP requests.
type Gateway struct {
	cfg Config
	mux *runtime.ServeMux
}

// New returns a door. It holds nothing that must be closed.
func New(cfg Config) (*Gateway, error) {
	d := &Gateway{cfg: cfg}
	d.mux = runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, newMarshaler()),
		runtime.WithErrorHandler(fail),
		runtime.WithRoutingErrorHandler(noRoute),
		runtime.WithUnescapingMode(runtime.UnescapingModeAllCharacters),
		runtime.WithDisablePathLengthFallback(),
		runtime.WithDisableHTTPMethodOverride(),
		runtime.WithIncomingHeaderMatcher(noHeader),
		runtime.WithOutgoingHeaderMatcher(noHeader),
		runtime.WithOutgoingTrailerMatcher(noHeader),
		runtime.WithMiddlewares(routesOf(files()).checkQuery),
	)
	ctx := context.Background() // ends nothing: the connection is not the gateway's
	return d, errors.Join(
		gateway.RegisterGraphHandlerClient(ctx, d.mux, pb.NewGraphClient(cfg.Conn)),
		gateway.RegisterCountersHandlerClient(ctx, d.mux, pb.NewCountersClient(cfg.Conn)),
		gateway.RegisterAdminHandlerClient(ctx, d.mux, pb.NewAdminClient(cfg.Conn)),
		gateway.RegisterClusterHandlerClient(ctx, d.mux, pb.NewClusterClient(cfg.Conn)),
		gateway.RegisterCacheHandlerClient(ctx, d.mux, pb.NewCacheClient(cfg.Conn)),
		gateway.RegisterChangesHandlerClient(ctx, d.mux, pb.NewChangesClient(cfg.Conn)),
		gateway.RegisterActivityHandlerClient(ctx, d.mux, pb.NewActivityClient(cfg.Conn)),
	)
}

// noHeader keeps HTTP headers and gRPC metadata apart: nothing here has a meaning on
// both sides but Grpc-Timeout, which the gateway knows.
func noHeader(string) (string, bool) { return "", false }

// Handler answers for the API, and leaves the rest of the paths to next. It is no mux
// below another one: those answer a//b with a redirect to a/b, which is another key.
func (d *Gateway) Handler(next http.Handler) http.Handler {
	api := d.CheckHost(d.CheckOrigin(http.HandlerFunc(d.call)))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		patient := &patientWriter{ResponseWriter: w, patience: d.cfg.IOTimeout}
		defer patient.wait() // for the end, which net/http writes
		if strings.HasPrefix(r.URL.Path, "/v1/") {
			api.ServeHTTP(patient, r)
			return
		}
		next.ServeHTTP(patient, r)
	})
}

// Mount adds the document, its page and the console to mux.
func (d *Gateway) Mount(mux *http.ServeMux) {
	mux.Handle("/console/", d.CheckOrigin(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d.cfg.Console.ServeHTTP(w, r.WithContext(withPeer(r)))
	})))
	mux.Handle("/openapi.json", d.CheckOrigin(docsFile("openapi.swagger.json")))
	mux.Handle("GET /docs", docsFile("static/docs.html"))
	mux.Handle("GET /docs/docs.js", docsFile("static/docs.js"))
	mux.Handle("GET /docs/swagger-ui.css", swaggerUIFile("swagger-ui.css.gz", "text/css"))
	mux.Handle("GET /docs/swagger-ui-bundle.js", swaggerUIFile("swagger-ui-bundle.js.gz", "text/javascript"))
}

// call is a request of the API whose origin may make it.
func (d *Gateway) call(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if err := d.cfg.Authenticate(r); err != nil {
		fail(r.Context(), nil, nil, w, r, err)
		return
	}
	body := &heldBody{ReadCloser: http.MaxBytesReader(w, r.Body, int64(d.cfg.MaxBodyBytes)), hold: d.cfg.ReserveBytes}
	defer body.release()
	r.Body = body
	if err := d.readBody(w, r); err != nil {
		refuse(w, err)
		return
	}
	d.mux.ServeHTTP(w, r.WithContext(withPeer(r)))
}

// withPeer tells the server who called, and with what authorization.
func withPeer(r *http.Request) context.Context {
	ctx := metadata.NewIncomingContext(r.Context(), metadata.Pairs("authorization", r.Header.Get("Authorization")))
	addr, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return ctx
	}
	near, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return peer.NewContext(ctx, &peer.Peer{Addr: net.TCPAddrFromAddrPort(addr), LocalAddr: near})
}
