package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"google.golang.org/grpc"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/capacity"
	"github.com/lianadb/liana/server/internal/web"
	"github.com/lianadb/liana/server/testenv"
)

// browser is a tab of a headless Chromium that visits one server.
type browser struct {
	t       *testing.T
	ctx     context.Context
	baseURL string
}

// startBrowser starts Chromium. Any script error, console message or violation of the Content
// Security Policy fails the test, unless it contains one of the expected texts.
func startBrowser(t *testing.T, baseURL string, expected ...string) *browser {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	t.Cleanup(cancel)
	ctx, closeBrowser := chromedp.NewContext(ctx, chromedp.WithAllocatorOptions(
		chromedp.ExecPath(testenv.Program(t, "chromium")),
		chromedp.WSURLReadTimeout(time.Minute),
		chromedp.DisableGPU,
		chromedp.Flag("no-sandbox", os.Geteuid() == 0), // the sandbox does not work for root
		chromedp.Flag("disable-background-networking", true),
		chromedp.Flag("disable-component-update", true),
		chromedp.Flag("disable-quic", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
	))
	t.Cleanup(func() {
		_ = chromedp.Cancel(ctx) // a graceful shutdown also ends the child processes
		closeBrowser()
	})
	err := chromedp.Listen(ctx, func(event any) {
		switch event.(type) {
		case *runtime.EventExceptionThrown, *runtime.EventConsoleAPICalled, *log.EventEntryAdded:
			text, _ := json.Marshal(event)
			if !slices.ContainsFunc(expected, func(s string) bool { return strings.Contains(string(text), s) }) {
				t.Errorf("unexpected browser message: %s", text)
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return &browser{t, ctx, baseURL}
}

func run[T any](b *browser, action chromedp.Action[T]) T {
	b.t.Helper()
	result, err := chromedp.Run(b.ctx, action)
	if err != nil {
		b.t.Fatal(err)
	}
	return result
}

func eval[T any](b *browser, script string) T {
	b.t.Helper()
	return run(b, chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise))
}

func (b *browser) open(path string) {
	b.t.Helper()
	run(b, chromedp.Navigate(b.baseURL+path))
}

func (b *browser) emulate(width int64, theme string) {
	b.t.Helper()
	var options []chromedp.EmulateViewportOption
	if width < 600 {
		options = append(options, chromedp.EmulateMobile)
	}
	run(b, chromedp.EmulateViewport(width, 900, options...))
	media := emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: theme}},
	}
	if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media); err != nil {
		b.t.Fatal(err)
	}
}

func (b *browser) saveScreenshot(name string) {
	b.t.Helper()
	if dir := os.Getenv("LIANA_SCREENSHOTS"); dir != "" {
		err := os.WriteFile(filepath.Join(dir, name+".png"), run(b, chromedp.FullScreenshot(100)), 0o644)
		if err != nil {
			b.t.Fatal(err)
		}
	}
}

// switchableConn lets a test change the state of the cluster while a page is open.
type switchableConn struct {
	grpc.ClientConnInterface
	current atomic.Pointer[fakeConn]
}

func (s *switchableConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	return s.current.Load().Invoke(ctx, method, req, reply, opts...)
}

func requireTestKey(r *http.Request) (capacity.Share, error) {
	if r.Header.Get("Authorization") != "Bearer test-key" {
		return capacity.Share{}, auth.ErrMissingKey
	}
	return capacity.NewLimit("bytes", "max_bytes", 8<<20).Share(capacity.Unauthenticated, capacity.Read), nil
}

// Set LIANA_SCREENSHOTS to a directory to save a screenshot of every page.
func TestPagesInBrowser(t *testing.T) {
	conn := new(switchableConn)
	conn.current.Store(newFakeConn())
	console := New(Config{
		Conn: conn, Admit: admitAll, HasCache: func() bool { return true }, LogError: func(err error) { t.Error(err) },
	})
	gateway, err := web.New(web.Config{
		Conn: conn, Console: console.Handler(), IOTimeout: time.Minute,
		Admit: requireTestKey, MaxBodyBytes: 1 << 20,
		Weigh: func(body []byte) (int64, error) { return int64(len(body)), nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	gateway.Mount(mux)
	server := httptest.NewServer(gateway.Handler(mux))
	t.Cleanup(server.Close)
	b := startBrowser(t, server.URL)

	for _, width := range []int64{390, 1280} {
		checkLayout(b, "nodes-up", width, "dark", "rgb(20, 23, 26)")
		checkLayout(b, "nodes-up", width, "light", "rgb(255, 255, 255)")
	}
	checkRefresh(b)
	checkRefreshKeepsView(b, conn)
	checkLongIDs(b, conn)
	checkBarChart(b)
	checkAPIReference(b)
	checkNodeDown(b, conn)
}

const numCharts = 8

// pageState is the result of pageStateScript.
type pageState struct {
	Title, Background, Error string
	Canvases, DrawnCanvases  int
	Overflows                bool // the whole page scrolls horizontally
	SmallTexts               int  // elements with a font size below 11 px
	UnnamedControls          int  // controls without an accessible name
}

const pageStateScript = `(() => {
  const all = (selector) => [...document.querySelectorAll(selector)];
  const isDrawn = (c) => c.getContext("2d").getImageData(0, 0, c.width, c.height).data.some((v) => v !== 0);
  const hasName = (e) => e.getAttribute("aria-label") || e.textContent.trim() || e.labels?.length ||
    document.getElementById(e.getAttribute("aria-labelledby")) || e.querySelector("img[alt]:not([alt=''])");
  const hasText = (e) => [...e.childNodes].some((n) => n.nodeType === Node.TEXT_NODE && n.data.trim());
  return {
    Title: document.title, Background: getComputedStyle(document.body).backgroundColor,
    Error: document.querySelector(".problem")?.textContent ?? "",
    Canvases: all("canvas").length, DrawnCanvases: all("canvas").filter(isDrawn).length,
    Overflows: document.documentElement.scrollWidth > innerWidth,
    SmallTexts: all("main :not(script, title)").filter((e) => hasText(e) && parseFloat(getComputedStyle(e).fontSize) < 11).length,
    UnnamedControls: all("a, button, input, select, meter, progress, [role=region]").filter((e) => !hasName(e)).length,
  };
})()`

func checkLayout(b *browser, scenario string, width int64, theme, background string) {
	b.emulate(width, theme)
	for _, page := range []struct {
		name, path, title string
		canvases          int
	}{
		{"cluster", "", "Overview", numCharts},
		{"longest", "explore", "Explore", 0},
		{"explore", "explore?vertex=note:7&list=like:in", "note:7 liked_by · Explore", 5},
		{"edge", "explore?src=user:42&type=reaction&dst=note:7", "user:42 reaction note:7 · Explore", 0},
		{"jobs", "jobs", "Jobs", 0},
		{"caches", "caches", "Caches", 0},
		{"hot", "hot", "Hot vertices", 0},
	} {
		name := fmt.Sprintf("%s-%s-%d-%s", scenario, page.name, width, theme)
		b.open("/console/" + page.path)
		want := pageState{
			Title: page.title + " · Liana", Background: background, Canvases: page.canvases,
			DrawnCanvases: page.canvases,
		}
		if got := eval[pageState](b, pageStateScript); got != want {
			b.t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
		b.saveScreenshot(name)
	}
}

func checkRefresh(b *browser) {
	b.open("/console/")
	if got := eval[int](b, refreshScript+`.then(() => document.querySelectorAll("canvas").length)`); got != numCharts {
		b.t.Errorf("got %d charts after a refresh, want %d", got, numCharts)
	}
	const state = `.then(() => document.getElementById("stale").hidden + " " + document.querySelector("h1 .state").textContent)`
	for _, c := range []struct{ fetch, want string }{
		{`() => Promise.reject(new Error("injected"))`, "false unknown"},
		{`realFetch`, "true unhealthy"},
		{`async () => new Response("bad gateway")`, "false unknown"},
	} {
		eval[bool](b, `window.realFetch ??= fetch.bind(window); window.fetch = `+c.fetch+`; true`)
		if got := eval[string](b, refreshScript+state); got != c.want {
			b.t.Errorf("with fetch = %s: got %q for the hidden warning and the state, want %q", c.fetch, got, c.want)
		}
	}
}

// checkRefreshKeepsView selects text, scrolls a table and hides a line. The next refresh must show an outage, and keep
// the table and the chart as they were.
func checkRefreshKeepsView(b *browser, conn *switchableConn) {
	b.open("/console/")
	eval[bool](b, `(() => {
	  getSelection().selectAllChildren(document.querySelector("h1"));
	  const css = [...document.styleSheets].at(-1);
	  css.insertRule(".overview .scroll { max-height: 50px; }", css.cssRules.length);
	  document.querySelector(".overview .scroll").scrollTop = 30;
	  charts[0].plot.querySelectorAll(".u-series th")[2].click();
	  return true;
	})()`)

	defer conn.current.Store(conn.current.Swap(newFakeConnWithNodesDown(1)))
	got := eval[string](b, refreshScript+`.then(() => [
	  document.querySelector("h1 .state").textContent, document.querySelector(".overview .scroll").scrollTop,
	  ...charts[0].u.series.slice(1).map((s) => s.show),
	].join(" "))`)
	if want := "degraded 30 true false true"; got != want {
		b.t.Errorf("got %q for the state, the scroll position and the lines, want %q", got, want)
	}
}

// checkLongIDs checks that a phone shows the main number of each table beside an ID that is a URI.
func checkLongIDs(b *browser, conn *switchableConn) {
	f, v := newFakeConn(), &pb.Vertex{Type: "note", Id: "at://" + strings.Repeat("x", 150)}
	f.respond(toolsv1.Activity_ListLongest_FullMethodName,
		&toolsv1.ListLongestResponse{Lists: []*toolsv1.LongList{{Vertex: v, Type: "like", Count: 54321}}}, nil)
	f.respond(pb.Graph_GetRanking_FullMethodName,
		&pb.GetRankingResponse{Entries: []*pb.RankedVertex{{Vertex: v, Count: 54321}}}, nil)
	f.respond(toolsv1.Activity_ListHotVertices_FullMethodName,
		&toolsv1.ListHotVerticesResponse{HotVertices: []*toolsv1.HotVertex{{Vertex: v, Reads: 54321}}}, nil)
	defer conn.current.Store(conn.current.Swap(f))

	b.emulate(390, "light")
	defer b.emulate(1280, "light")
	for _, path := range []string{"", "explore", "explore?ranking=hot_notes", "hot"} {
		b.open("/console/" + path)
		right := eval[float64](b, `[...document.querySelectorAll("td")]
		  .find((td) => td.textContent === "54,321").getBoundingClientRect().right`)
		if right > 390 {
			b.t.Errorf("/console/%s: the count ends at %.0f pixels, outside the screen", path, right)
		}
	}
}

// checkBarChart checks the dates that the script computes.
func checkBarChart(b *browser) {
	b.open("/console/explore?vertex=note:7")
	got := eval[string](b, `charts[1].u.root.getAttribute("aria-label")`)
	if want := "replies per day (UTC+08:00): Mar 29: 10; Mar 30: 26; Mar 31: 42 so far"; got != want {
		b.t.Errorf("the second chart has the label %q, want %q", got, want)
	}

	for step, want := range map[time.Duration]string{
		5 * time.Hour: "Jan 1, 00:00: 1; Jan 1, 05:00: 2 so far",
		365 * day:     "Jan 1, 1970: 1; Jan 1, 1971: 2 so far",
	} {
		script := fmt.Sprintf(`barChart({ title: "t", start: 0, step: %d, values: [1, 2] }).description`,
			step/time.Second)
		if got := eval[string](b, script); got != "t: "+want {
			b.t.Errorf("bars of %v have the label %q, want %q", step, got, want)
		}
	}
}

// refreshScript refreshes the page once any automatic refresh has ended.
const refreshScript = `(async () => {
  while (refreshing) await new Promise((resolve) => setTimeout(resolve, 20));
  await refresh();
})()`

// nodeLine describes how a node appears in the first chart and in the node table.
type nodeLine struct {
	Name, Stroke, Dot string
	Samples           int
	Unknown           bool // the legend shows "unknown"
}

const nodeLinesScript = `charts[0].u.series.slice(1).map((s, i) => ({
  Name: s.label, Stroke: s.stroke(), Samples: charts[0].u.data[i + 1].filter((v) => v != null).length,
  Dot: getComputedStyle(document.querySelectorAll("tbody .dot")[i]).backgroundColor,
  Unknown: charts[0].plot.querySelectorAll(".u-value")[i + 1].textContent === "unknown",
}))`

// checkNodeDown stops the node with the lowest ID while the front page is open.
func checkNodeDown(b *browser, conn *switchableConn) {
	b.open("/console/")
	want := eval[[]nodeLine](b, nodeLinesScript)
	want[0].Samples, want[0].Unknown = 60, true
	conn.current.Store(newFakeConnWithNodesDown(1))
	state := eval[string](b, refreshScript+`.then(() => document.querySelector("h1 .state").textContent)`)
	if got := eval[[]nodeLine](b, nodeLinesScript); state != "degraded" || !reflect.DeepEqual(got, want) {
		b.t.Errorf("with a node down: got %s and %+v, want degraded and %+v", state, got, want)
	}
	checkLayout(b, "node-down", 1280, "light", "rgb(255, 255, 255)")
	conn.current.Store(newFakeConnWithNodesDown(2))
	checkLayout(b, "no-quorum", 390, "dark", "rgb(20, 23, 26)")
}

// checkAPIReference checks that Swagger UI sends the examples with an API key. Swagger UI is not part
// of the console, but testing it here avoids starting a second browser.
func checkAPIReference(b *browser) {
	b.open("/docs")
	got := eval[[]string](b, `(async () => {
	  const waitFor = async (selector) => {
	    while (!document.querySelector(selector)) await new Promise((resolve) => setTimeout(resolve, 20));
	    return document.querySelector(selector);
	  };
	  (await waitFor(".btn.authorize")).click();
	  const input = await waitFor(".auth-container input");
	  Object.getOwnPropertyDescriptor(HTMLInputElement.prototype, "value").set.call(input, "Bearer test-key");
	  input.dispatchEvent(new Event("input", { bubbles: true }));
	  (await waitFor(".modal-btn.authorize")).click();
	  (await waitFor(".btn-done")).click();
	  const responses = [];
	  for (const id of ["#operations-Graph-Graph_ListEdges", "#operations-Graph-Graph_BatchCountEdges"]) {
	    (await waitFor(id + " .opblock-summary-control")).click();
	    await waitFor(id + " :is(input[value]:not([value='']), textarea:not(:empty))");
	    (await waitFor(id + " .execute")).click();
	    responses.push((await waitFor(id + " .live-responses-table .highlight-code")).textContent.replace(/\s/g, ""));
	  }
	  return responses;
	})()`)
	// The fake repeats the vertex of the first request, and returns one count for each list of the second.
	for i, want := range []string{`"dst":{"type":"note","id":"7"}`, `"counts":["1234"]`} {
		if !strings.Contains(got[i], want) {
			b.t.Errorf("Swagger UI shows the response %.200q, want it to contain %q", got[i], want)
		}
	}
	if first := eval[string](b, `document.querySelector(".opblock").id`); first != "operations-Graph-Graph_AddEdge" {
		b.t.Errorf("the first operation is %s, want AddEdge", first)
	}
	b.saveScreenshot("docs")
}
