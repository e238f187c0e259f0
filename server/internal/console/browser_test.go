package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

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
// Security Policy fails the test.
func startBrowser(t *testing.T, baseURL string) *browser {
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
			t.Errorf("unexpected browser message: %s", text)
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
	media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: theme}}}
	if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media); err != nil {
		b.t.Fatal(err)
	}
}

func (b *browser) saveScreenshot(name string) {
	b.t.Helper()
	if dir := os.Getenv("LIANA_SCREENSHOTS"); dir != "" {
		if err := os.WriteFile(filepath.Join(dir, name+".png"), run(b, chromedp.FullScreenshot(100)), 0o644); err != nil {
			b.t.Fatal(err)
		}
	}
}

// Set LIANA_SCREENSHOTS to a directory to save a screenshot of every page.
func TestPagesInBrowser(t *testing.T) {
	conn := newFakeConn()
	gateway, err := web.New(web.Config{
		Conn: conn, Console: New(conn, func(err error) { t.Error(err) }).Handler(), IOTimeout: time.Minute,
		Authenticate: func(*http.Request) error { return nil }, ReserveBytes: func(int) error { return nil },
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
		checkLayout(b, width, "dark", "rgb(20, 23, 26)")
		checkLayout(b, width, "light", "rgb(255, 255, 255)")
	}
	checkHeatMapCursor(b)
	checkRefresh(b)
	checkAPIReference(b)
}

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
    UnnamedControls: all("a, button, input, canvas[tabindex], meter, progress, [role=region]").filter((e) => !hasName(e)).length,
  };
})()`

func checkLayout(b *browser, width int64, theme, background string) {
	b.emulate(width, theme)
	for _, page := range []struct {
		name, path, title string
		canvases          int
	}{
		{"cluster", "", "Cluster", 3},
		{"explore", "explore?vertex=note:7&list=like:in", "Explore", 0},
		{"jobs", "jobs", "Jobs", 0},
		{"caches", "caches", "Caches", 0},
		{"heat", "heat", "Heat map", 2},
	} {
		name := fmt.Sprintf("%s-%d-%s", page.name, width, theme)
		b.open("/console/" + page.path)
		want := pageState{Title: page.title + " · Liana", Background: background, Canvases: page.canvases, DrawnCanvases: page.canvases}
		if got := eval[pageState](b, pageStateScript); got != want {
			b.t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
		b.saveScreenshot(name)
	}
}

func checkHeatMapCursor(b *browser) {
	b.open("/console/heat")
	got := eval[string](b, `(() => {
	  const map = document.querySelector("canvas");
	  map.focus();
	  for (const key of ["ArrowDown", "ArrowLeft"]) map.dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true }));
	  return document.querySelector("output").textContent;
	})()`)
	if want := "slots 16 to 31 (shard 0): "; !strings.Contains(got, want) {
		b.t.Errorf("heat map cursor shows %q, want it to contain %q", got, want)
	}
}

func checkRefresh(b *browser) {
	b.open("/console/")
	if got := eval[int](b, `refresh().then(() => document.querySelectorAll("canvas").length)`); got != 3 {
		b.t.Errorf("got %d charts after a refresh, want 3", got)
	}
	warnings := eval[int](b, `(async () => {
	  window.fetch = () => Promise.reject(new Error("injected"));
	  for (let i = 0; i < 3; i++) await refresh();
	  return document.getElementById("now").textContent.split("server unreachable").length - 1;
	})()`)
	if warnings != 1 {
		b.t.Errorf("got %d warnings after three failed refreshes, want 1", warnings)
	}
}

// checkAPIReference checks that Swagger UI can send a request. Swagger UI is not part of the
// console, but testing it here avoids starting a second browser.
func checkAPIReference(b *browser) {
	b.open("/docs")
	got := eval[string](b, `(async () => {
	  const waitFor = async (selector) => {
	    while (!document.querySelector(selector)) await new Promise((resolve) => setTimeout(resolve, 20));
	    return document.querySelector(selector);
	  };
	  for (const button of ['[data-path="/v1/schema"]', ".try-out__btn", ".execute"]) (await waitFor(button)).click();
	  return (await waitFor(".live-responses-table .highlight-code")).textContent;
	})()`)
	if !strings.Contains(got, "likes_received") {
		b.t.Errorf("Swagger UI shows the response %q, want the schema", got)
	}
	b.saveScreenshot("docs")
}
