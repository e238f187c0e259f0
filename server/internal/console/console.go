package console

import (
	"bytes"
	"context"
	"embed"
	"html/template"
	"io/fs"
	"net/http"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

//go:embed static templates
var files embed.FS

// Console renders the pages of the web console.
type Console struct {
	admin    pb.AdminClient
	activity toolsv1.ActivityClient
	cache    pb.CacheClient
	cluster  pb.ClusterClient
	counters pb.CountersClient
	graph    pb.GraphClient
	hasCache func() bool
	logError func(error)
}

// page defines one console page.
type page struct {
	Path, Name string
	// Refresh is the auto-refresh interval in seconds, or 0 to disable it.
	Refresh  int
	template *template.Template
	load     func(context.Context, *http.Request) (any, error)
}

// New returns a Console that reads its data through conn. Its menu lists the page of the caches
// only if hasCache returns true. It calls logError if a template fails.
func New(conn grpc.ClientConnInterface, hasCache func() bool, logError func(error)) *Console {
	return &Console{
		admin:    pb.NewAdminClient(conn),
		activity: toolsv1.NewActivityClient(conn),
		cache:    pb.NewCacheClient(conn),
		cluster:  pb.NewClusterClient(conn),
		counters: pb.NewCountersClient(conn),
		graph:    pb.NewGraphClient(conn),
		hasCache: hasCache,
		logError: logError,
	}
}

const cachesPath = "/console/caches"

func (c *Console) pages() []page {
	return []page{
		{"/console/", "Overview", 10, parseTemplate("cluster.html"), c.loadCluster},
		{"/console/explore", "Explore", 0, parseTemplate("explore.html"), c.loadExplore},
		{"/console/jobs", "Jobs", 5, parseTemplate("jobs.html"), c.loadJobs},
		{cachesPath, "Caches", 10, parseTemplate("caches.html"), c.loadCaches},
		{"/console/hot", "Hot vertices", 10, parseTemplate("hot.html"), c.loadHot},
	}
}

func parseTemplate(name string) *template.Template {
	return template.Must(template.New("layout.html").Funcs(templateFuncs()).ParseFS(files, "templates/layout.html",
		"templates/"+name))
}

// Handler serves all paths under /console/.
func (c *Console) Handler() http.Handler {
	mux := http.NewServeMux()
	pages := c.pages()
	for _, p := range pages {
		pattern := "GET " + p.Path
		if p.Path == "/console/" {
			pattern += "{$}"
		}
		mux.Handle(pattern, c.serve(p, pages))
	}

	static, _ := fs.Sub(files, "static") // fails only for an invalid name
	mux.Handle("GET /console/static/", http.StripPrefix("/console/static/", http.FileServerFS(static)))

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer") // URLs contain vertex IDs
		mux.ServeHTTP(w, r)
	})
}

// contentSecurityPolicy forbids inline code and resources from other servers.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"

// loadTimeout limits the RPCs that load one page. It allows for the 2-second wait for an unreachable node.
const loadTimeout = 8 * time.Second

// start begins an RPC and returns a function that waits for its result. A page sends its RPCs
// concurrently, because each of them may wait for the same unresponsive node.
func start[Req, Resp any](
	ctx context.Context, call func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req,
) (wait func() (Resp, error)) {
	var resp Resp
	var err error
	var wg sync.WaitGroup
	wg.Go(func() { resp, err = call(ctx, req) })
	return func() (Resp, error) {
		wg.Wait()
		return resp, err
	}
}

// layoutData is the input of layout.html.
type layoutData struct {
	page
	Pages []page
	Error string // may be set with or without Data
	Data  any
	Now   time.Time
}

func (c *Console) serve(p page, pages []page) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), loadTimeout)
		defer cancel()

		v := layoutData{page: p, Pages: pages, Now: time.Now()}
		if !c.hasCache() {
			v.Pages = slices.DeleteFunc(slices.Clone(pages), func(p page) bool { return p.Path == cachesPath })
		}

		code := http.StatusOK
		var err error
		if v.Data, err = p.load(ctx, r); err != nil {
			v.Error, code = status.Convert(err).Message(), httpCode(status.Code(err))
		}
		if code == http.StatusServiceUnavailable {
			v.Error = "The cluster could not provide the data for this page. Cause: " + v.Error
		}

		var body bytes.Buffer
		if err := p.template.Execute(&body, v); err != nil {
			c.logError(err)
			http.Error(w, "failed to render the page; see the server log", http.StatusInternalServerError)
			return
		}

		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		w.WriteHeader(code)
		_, _ = body.WriteTo(w) // fails only if the client has disconnected
	})
}

func httpCode(c codes.Code) int {
	switch c {
	case codes.InvalidArgument, codes.OutOfRange, codes.FailedPrecondition:
		return http.StatusBadRequest
	case codes.NotFound:
		return http.StatusNotFound
	case codes.Unauthenticated:
		return http.StatusUnauthorized
	case codes.PermissionDenied:
		return http.StatusForbidden
	}
	return http.StatusServiceUnavailable
}
