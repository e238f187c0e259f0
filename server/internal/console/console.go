package console

import (
	"bytes"
	"context"
	"embed"
	"html/template"
	"io/fs"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

//go:embed static templates
var files embed.FS

// Console answers with pages.
type Console struct {
	admin    pb.AdminClient
	activity pb.ActivityClient
	cache    pb.CacheClient
	cluster  pb.ClusterClient
	counters pb.CountersClient
	graph    pb.GraphClient
	log      func(error) // of what is a bug
}

// page is one of the console's.
type page struct {
	Path, Name string
	// Refresh is the time in seconds after which the page looks again; 0: never.
	Refresh  int
	template *template.Template
	load     func(context.Context, *http.Request) (any, error)
}

// New returns the pages over the calls of conn. log is told of a page that could not be made.
func New(conn grpc.ClientConnInterface, log func(error)) *Console {
	return &Console{
		admin: pb.NewAdminClient(conn), activity: pb.NewActivityClient(conn), cache: pb.NewCacheClient(conn),
		cluster: pb.NewClusterClient(conn), counters: pb.NewCountersClient(conn), graph: pb.NewGraphClient(conn), log: log,
	}
}

func (c *Console) pages() []page {
	return []page{
		{"/console/", "Cluster", 10, parse("cluster.html"), c.loadCluster},
		{"/console/explore", "Explore", 0, parse("explore.html"), c.loadExplore},
		{"/console/jobs", "Jobs", 5, parse("jobs.html"), c.loadJobs},
		{"/console/caches", "Caches", 10, parse("caches.html"), c.loadCaches},
		{"/console/heat", "Heat map", 30, parse("heat.html"), c.loadHeat},
	}
}

func parse(name string) *template.Template {
	return template.Must(template.New("layout.html").Funcs(formats()).ParseFS(files, "templates/layout.html", "templates/"+name))
}

// Handler answers for all paths below /console/.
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
	static, err := fs.Sub(files, "static")
	if err != nil {
		panic("bug: " + err.Error())
	}
	mux.Handle("GET /console/static/", http.StripPrefix("/console/static/", http.FileServerFS(static)))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer") // paths name vertices
		mux.ServeHTTP(w, r)
	})
}

// policy lets a page use what this server sends, and nothing from elsewhere.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'self'; frame-ancestors 'none'"

// loadTime bounds what a page may take. A node that does not answer takes 2 s of it.
const loadTime = 8 * time.Second

// view is what the layout shows.
type view struct {
	page
	Pages   []page
	Problem string // instead of Data, or beside it
	Data    any
	Now     time.Time
}

func (c *Console) serve(p page, pages []page) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), loadTime)
		defer cancel()
		v, code := view{page: p, Pages: pages, Now: time.Now()}, http.StatusOK
		var err error
		if v.Data, err = p.load(ctx, r); err != nil {
			v.Problem, code = status.Convert(err).Message(), httpCode(status.Code(err))
		}
		var body bytes.Buffer
		if err := p.template.Execute(&body, v); err != nil {
			c.log(err)
			http.Error(w, "the page could not be made; the server's log says why", http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		w.WriteHeader(code)
		_, _ = body.WriteTo(w) // the client is gone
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
