package console

import (
	"bytes"
	"context"
	"embed"
	"html/template"
	"io/fs"
	"net/http"
	"net/url"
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
	cfg      Config
}

// Config configures a Console.
type Config struct {
	// Conn executes the RPCs that load the pages.
	Conn grpc.ClientConnInterface
	// Admit decides whether a request may load a page. It returns the name of the request's API key, even if that key
	// is not allowed to. The name is empty without a valid key. The error must be a gRPC status.
	Admit func(*http.Request) (key string, err error)
	// HasCache reports whether the menu lists the page of the caches.
	HasCache func() bool
	// LogError is called if a template fails.
	LogError func(error)
}

// page defines one console page.
type page struct {
	Path, Name string
	// Refresh is the auto-refresh interval in seconds, or 0 to disable it.
	Refresh  int
	template *template.Template
	load     func(context.Context, *http.Request) (any, error)
}

// New returns a Console.
func New(cfg Config) *Console {
	conn := cfg.Conn
	return &Console{
		admin:    pb.NewAdminClient(conn),
		activity: toolsv1.NewActivityClient(conn),
		cache:    pb.NewCacheClient(conn),
		cluster:  pb.NewClusterClient(conn),
		counters: pb.NewCountersClient(conn),
		graph:    pb.NewGraphClient(conn),
		cfg:      cfg,
	}
}

const (
	frontPath  = "/console/"
	cachesPath = "/console/caches"
)

func (c *Console) pages() []page {
	return []page{
		{frontPath, "Overview", 10, parseTemplate("cluster.html"), c.loadCluster},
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
		if p.Path == frontPath {
			mux.Handle("GET "+p.Path+"{$}", c.serve(p, pages))
			continue
		}

		mux.Handle("GET "+p.Path, c.serve(p, pages))
		mux.HandleFunc("GET "+p.Path+"/{$}", func(w http.ResponseWriter, r *http.Request) {
			to := url.URL{Path: p.Path, RawQuery: r.URL.RawQuery}
			http.Redirect(w, r, to.String(), http.StatusMovedPermanently)
		})
	}
	mux.Handle("GET "+changeKeyPath, c.serveChangeKey(pages))
	mux.HandleFunc("GET /console/static/{name...}", serveStatic)

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer") // URLs contain vertex IDs
		mux.ServeHTTP(w, r)
	})
}

// serveStatic needs no API key, because the files hold no data, and the page that asks for a key uses them.
func serveStatic(w http.ResponseWriter, r *http.Request) {
	name := "static/" + r.PathValue("name")
	if info, err := fs.Stat(files, name); err != nil || info.IsDir() {
		http.NotFound(w, r)
		return
	}
	http.ServeFileFS(w, r, files, name)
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
	Pages  []page
	Key    string // the name of the user's API key, if it is valid
	SignIn string // the URL of the link to sign in again
	Data   any

	// render sets these fields.
	Error       string // may be set with or without Data
	NeedsKey    bool
	IsForbidden bool
	Now         time.Time
}

// Title returns the title of the document, which begins with what the page shows.
func (v layoutData) Title() string {
	if p, ok := v.Data.(explorePage); ok && p.Subject != "" {
		return p.Subject + " · " + v.Name + " · Liana"
	}
	return v.Name + " · Liana"
}

func (c *Console) serve(p page, pages []page) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), loadTimeout)
		defer cancel()

		key, err := c.cfg.Admit(r)
		v := layoutData{page: p, Pages: pages, Key: key, SignIn: r.URL.RequestURI()}
		if err == nil {
			v.Data, err = p.load(ctx, r)
		}
		c.render(w, r, v, err)
	})
}

// render sends a page. err is the error that kept it from loading completely, if any.
func (c *Console) render(w http.ResponseWriter, r *http.Request, v layoutData, err error) {
	v.Now = time.Now()
	if !c.cfg.HasCache() {
		v.Pages = slices.DeleteFunc(slices.Clone(v.Pages), func(p page) bool { return p.Path == cachesPath })
	}

	code := httpCode(status.Code(err))
	v.Error = errorText(err)
	switch code {
	case http.StatusServiceUnavailable:
		v.Error = "The cluster could not provide the data for this page. Cause: " + v.Error
	case http.StatusUnauthorized:
		v.NeedsKey, v.Key, v.Data = true, "", nil
		if r.Header.Get(refreshHeader) == "" {
			w.Header().Set("WWW-Authenticate", Challenge)
		}
	case http.StatusForbidden:
		v.IsForbidden, v.Data = true, nil
	}

	var body bytes.Buffer
	if err := v.template.Execute(&body, v); err != nil {
		c.cfg.LogError(err)
		http.Error(w, "failed to render the page; see the server log", http.StatusInternalServerError)
		return
	}

	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	_, _ = body.WriteTo(w) // fails only if the client has disconnected
}

// errorText returns the message of an RPC's error, or "" if err is nil.
func errorText(err error) string { return status.Convert(err).Message() }

func httpCode(c codes.Code) int {
	switch c {
	case codes.OK:
		return http.StatusOK
	case codes.InvalidArgument, codes.OutOfRange, codes.FailedPrecondition:
		return http.StatusBadRequest
	case codes.NotFound:
		return http.StatusNotFound
	case codes.Unauthenticated:
		return http.StatusUnauthorized
	case codes.PermissionDenied:
		return http.StatusForbidden
	case codes.ResourceExhausted:
		return http.StatusTooManyRequests
	}
	return http.StatusServiceUnavailable
}
