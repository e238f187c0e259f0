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

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/capacity"
	toolroutes "github.com/lianadb/liana/server/internal/web/routes/tools/v1"
	routes "github.com/lianadb/liana/server/internal/web/routes/v1"
)

// Config configures an Adapter.
type Config struct {
	// Conn executes the RPCs. Its errors must be gRPC statuses.
	Conn grpc.ClientConnInterface
	// Admit authenticates a request before its body is read. It returns the share of memory for that body.
	Admit func(*http.Request) (capacity.Share, error)
	// MaxBodyBytes limits the size of a request body.
	MaxBodyBytes int
	// Weigh returns how much of its share a complete body takes, or an error if it must not be decoded.
	Weigh func(body []byte) (int64, error)
	// IOTimeout limits the time to read a request body, and the time for each write of a response.
	IOTimeout time.Duration
	// Hosts lists the accepted Host names, in addition to those that allowsHost knows to be safe.
	Hosts []string
	// Origins lists the allowed CORS origins, such as https://app.example.com. "*" allows all.
	Origins []string
	// Console handles the paths under /console/.
	Console http.Handler
}

// Adapter translates JSON requests over HTTP into RPCs.
type Adapter struct {
	cfg Config
	mux *runtime.ServeMux
}

// New returns an Adapter. It does not need to be closed.
func New(cfg Config) (*Adapter, error) {
	a := &Adapter{cfg: cfg}
	a.mux = runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, newMarshaler()),
		runtime.WithWriteContentLength(), // A response in chunks would take one more system call.
		runtime.WithErrorHandler(handleRPCError),
		runtime.WithRoutingErrorHandler(handleRoutingError),
		runtime.WithUnescapingMode(runtime.UnescapingModeAllExceptSlash),
		runtime.WithDisablePathLengthFallback(),
		runtime.WithDisableHTTPMethodOverride(),
		runtime.WithIncomingHeaderMatcher(dropHeader),
		runtime.WithOutgoingHeaderMatcher(dropHeader),
		runtime.WithOutgoingTrailerMatcher(dropHeader),
		runtime.WithMiddlewares(newRoutes(serviceFiles()).validate),
	)

	ctx := context.Background() // the adapter does not own the connection, so there is nothing to cancel
	return a, errors.Join(
		routes.RegisterGraphHandlerClient(ctx, a.mux, pb.NewGraphClient(cfg.Conn)),
		routes.RegisterCountersHandlerClient(ctx, a.mux, pb.NewCountersClient(cfg.Conn)),
		routes.RegisterAdminHandlerClient(ctx, a.mux, pb.NewAdminClient(cfg.Conn)),
		routes.RegisterClusterHandlerClient(ctx, a.mux, pb.NewClusterClient(cfg.Conn)),
		routes.RegisterCacheHandlerClient(ctx, a.mux, pb.NewCacheClient(cfg.Conn)),
		routes.RegisterChangesHandlerClient(ctx, a.mux, pb.NewChangesClient(cfg.Conn)),
		toolroutes.RegisterActivityHandlerClient(ctx, a.mux, toolsv1.NewActivityClient(cfg.Conn)),
	)
}

// dropHeader is a header matcher that copies nothing between HTTP headers and gRPC metadata.
// Grpc-Timeout still works, because grpc-gateway handles it separately.
func dropHeader(string) (string, bool) { return "", false }

// Handler serves the API under /v1/ and passes other paths to next. Do not mount it in an
// http.ServeMux, whose path cleaning would turn the counter key a//b into the different key a/b.
func (a *Adapter) Handler(next http.Handler) http.Handler {
	api := a.CheckHost(a.CheckOrigin(http.HandlerFunc(a.serveAPI)))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tw := &timeoutWriter{ResponseWriter: w, timeout: a.cfg.IOTimeout}
		defer tw.setDeadline() // net/http writes the end of the response after the handler returns
		if strings.HasPrefix(r.URL.Path, "/v1/") {
			api.ServeHTTP(tw, r)
			return
		}
		next.ServeHTTP(tw, r)
	})
}

// Mount registers the console, the OpenAPI document and Swagger UI with mux.
func (a *Adapter) Mount(mux *http.ServeMux) {
	mux.Handle("/console/", a.CheckOrigin(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		a.cfg.Console.ServeHTTP(w, r.WithContext(withPeer(r)))
	})))
	mux.Handle("/openapi.json", a.CheckOrigin(docsFile("static/openapi.json")))
	mux.Handle("GET /docs", docsFile("static/docs.html"))
	mux.Handle("GET /docs/docs.js", docsFile("static/docs.js"))
	mux.Handle("GET /docs/swagger-ui.css", swaggerUIFile("swagger-ui.css.gz", "text/css"))
	mux.Handle("GET /docs/swagger-ui-bundle.js", swaggerUIFile("swagger-ui-bundle.js.gz", "text/javascript"))
}

// serveAPI handles an API request that has passed the host and origin checks.
func (a *Adapter) serveAPI(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")

	memory, err := a.cfg.Admit(r)
	if err != nil {
		writeError(w, err)
		return
	}

	body := &meteredBody{
		ReadCloser: http.MaxBytesReader(w, r.Body, int64(a.cfg.MaxBodyBytes)),
		memory:     memory,
	}
	defer body.release()
	if err := a.readBody(w, r, body); err != nil {
		writeError(w, err)
		return
	}

	if r.URL.RawPath != "" && strings.HasPrefix(r.URL.Path, "/v1/counters/") {
		// Decode %2F here. The mux does so for a single path segment such as a vertex ID, but not for a
		// counter key, which may span several.
		r.URL.RawPath = strings.NewReplacer("%2F", "/", "%2f", "/").Replace(r.URL.RawPath)
	}

	a.mux.ServeHTTP(w, r.WithContext(withPeer(r)))
}

// withPeer adds the client's address, Authorization header and trace context to the request's context,
// as a gRPC server would.
func withPeer(r *http.Request) context.Context {
	md := metadata.Pairs("authorization", r.Header.Get("Authorization"))
	if parent := r.Header["Traceparent"]; parent != nil {
		md["traceparent"] = parent
		md["tracestate"] = r.Header["Tracestate"]
	}
	ctx := metadata.NewIncomingContext(r.Context(), md)
	addr, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return ctx
	}
	localAddr, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return peer.NewContext(ctx, &peer.Peer{Addr: net.TCPAddrFromAddrPort(addr), LocalAddr: localAddr})
}
