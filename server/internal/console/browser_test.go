package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/lianadb/liana/server/testenv"
)

// browser is a Chromium without a window, spoken to by its DevTools protocol.
type browser struct {
	t    *testing.T
	conn *websocket.Conn
	last int
	// complaints are errors of scripts, of the console, and what the policy has refused.
	complaints []string
	events     map[string]int
}

func startBrowser(t *testing.T) *browser {
	t.Helper()
	path := testenv.Program(t, "chromium")
	dir := t.TempDir()
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--disable-dev-shm-usage", "--remote-debugging-port=0", "--user-data-dir=" + dir, "about:blank",
	}
	if os.Geteuid() == 0 {
		args = append([]string{"--no-sandbox"}, args...) // it does not start as root with one
	}
	cmd := exec.Command(path, args...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	b := &browser{t: t, events: map[string]int{}}
	t.Cleanup(func() {
		if b.conn != nil {
			b.call("Browser.close", nil, nil) // ends its other processes too
			b.conn.CloseNow()
		} else {
			_ = cmd.Process.Kill()
		}
		_ = cmd.Wait()
	})
	b.connect(dir)
	return b
}

// connect finds the address in a file that the browser writes when it listens.
func (b *browser) connect(dir string) {
	b.t.Helper()
	var lines []string
	for end := time.Now().Add(time.Minute); len(lines) < 2; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			b.t.Fatal("chromium does not listen")
		}
		text, _ := os.ReadFile(filepath.Join(dir, "DevToolsActivePort"))
		lines = strings.Split(strings.TrimSpace(string(text)), "\n")
	}
	conn, _, err := websocket.Dial(context.Background(), "ws://127.0.0.1:"+lines[0]+lines[1], nil)
	if err != nil {
		b.t.Fatal(err)
	}
	conn.SetReadLimit(64 << 20)
	b.conn = conn
}

// message is an answer or an event.
type message struct {
	ID     int
	Method string
	Params json.RawMessage
	Result json.RawMessage
	Error  *struct{ Message string }
}

// tab is a page in the browser.
type tab struct {
	*browser
	session string
}

func (b *browser) call(method string, params, result any) { b.send("", method, params, result) }

func (p *tab) call(method string, params, result any) {
	p.t.Helper()
	p.send(p.session, method, params, result)
}

// send makes a call and notes the events that come before its answer.
func (b *browser) send(session, method string, params, result any) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	b.last++
	id := b.last
	request, err := json.Marshal(map[string]any{"id": id, "method": method, "params": params, "sessionId": session})
	if session == "" {
		request, err = json.Marshal(map[string]any{"id": id, "method": method, "params": params})
	}
	if err == nil {
		err = b.conn.Write(ctx, websocket.MessageText, request)
	}
	for err == nil {
		var m message
		if m, err = b.receive(ctx); err != nil || m.ID != id {
			continue
		}
		if m.Error != nil {
			b.t.Fatalf("%s: %s", method, m.Error.Message)
		}
		if result != nil {
			err = json.Unmarshal(m.Result, result)
		}
		break
	}
	if err != nil {
		b.t.Fatalf("%s: %v", method, err)
	}
}

func (b *browser) receive(ctx context.Context) (m message, err error) {
	_, text, err := b.conn.Read(ctx)
	if err == nil {
		err = json.Unmarshal(text, &m)
	}
	b.events[m.Method]++
	switch m.Method {
	case "Runtime.exceptionThrown", "Runtime.consoleAPICalled", "Log.entryAdded":
		b.complaints = append(b.complaints, string(m.Params))
	}
	return m, err
}

func (b *browser) open() *tab {
	b.t.Helper()
	var target struct{ TargetID string }
	var session struct{ SessionID string }
	b.call("Target.createTarget", map[string]any{"url": "about:blank"}, &target)
	b.call("Target.attachToTarget", map[string]any{"targetId": target.TargetID, "flatten": true}, &session)
	p := &tab{b, session.SessionID}
	for _, domain := range []string{"Page", "Runtime", "Log"} {
		p.call(domain+".enable", nil, nil)
	}
	return p
}

func (p *tab) load(url string) {
	p.t.Helper()
	before := p.events["Page.loadEventFired"]
	p.call("Page.navigate", map[string]any{"url": url}, nil)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for p.events["Page.loadEventFired"] == before {
		if _, err := p.receive(ctx); err != nil {
			p.t.Fatalf("%s: %v", url, err)
		}
	}
}

// eval is what an expression gives, as JSON would have it.
func (p *tab) eval(expression string, result any) {
	p.t.Helper()
	var answer struct {
		Result           struct{ Value json.RawMessage }
		ExceptionDetails json.RawMessage
	}
	p.call("Runtime.evaluate", map[string]any{"expression": expression, "returnByValue": true, "awaitPromise": true}, &answer)
	if err := json.Unmarshal(answer.Result.Value, result); err != nil || answer.ExceptionDetails != nil {
		p.t.Fatalf("%s: %s, %v", expression, answer.ExceptionDetails, err)
	}
}

// look is what a page looks like from within.
type look struct {
	Title, Background string
	Charts, Lines     int  // canvases, and those on which something was drawn
	Wide              bool // it scrolls sideways as a whole
	Small             int  // texts below 11 px
	Nameless          int  // what can be used and has no name
	Problem           string
}

const lookScript = `(() => {
  const drawn = [...document.querySelectorAll("canvas")].filter((c) => {
    const data = c.getContext("2d").getImageData(0, 0, c.width, c.height).data;
    return data.some((v) => v !== 0);
  });
  const used = [...document.querySelectorAll("a, button, input, canvas[tabindex], meter, progress, [role=region]")];
  const named = (e) => (e.getAttribute("aria-label") || e.textContent.trim() || (e.labels && e.labels.length) ||
    document.getElementById(e.getAttribute("aria-labelledby")) || e.querySelector("img[alt]:not([alt=''])"));
  const texts = [...document.querySelectorAll("main *")].filter((e) => e.childNodes.length && [...e.childNodes].some((n) => n.nodeType === 3 && n.data.trim()));
  return {
    Title: document.title, Background: getComputedStyle(document.body).backgroundColor,
    Charts: document.querySelectorAll("canvas").length, Lines: drawn.length,
    Wide: document.documentElement.scrollWidth > innerWidth,
    Small: texts.filter((e) => e.tagName !== "SCRIPT" && e.tagName !== "title" && parseFloat(getComputedStyle(e).fontSize) < 11).length,
    Nameless: used.filter((e) => !named(e)).length,
    Problem: (document.querySelector(".problem") || { textContent: "" }).textContent,
  };
})()`

// Every page, on a desk and on a phone, by day and by night. With LIANA_SCREENSHOTS=DIR it
// leaves pictures there.
func TestPagesInABrowser(t *testing.T) {
	b := startBrowser(t)
	c := New(newFake(), func(err error) { t.Error(err) })
	server := httptest.NewServer(c.Handler())
	defer server.Close()
	p := b.open()
	pictures := os.Getenv("LIANA_SCREENSHOTS")
	backgrounds := map[string]string{"light": "rgb(255, 255, 255)", "dark": "rgb(20, 23, 26)"}
	for _, width := range []int{1280, 390} {
		for theme, background := range backgrounds {
			p.call("Emulation.setDeviceMetricsOverride", map[string]any{"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 600}, nil)
			p.call("Emulation.setEmulatedMedia", map[string]any{"features": []map[string]string{{"name": "prefers-color-scheme", "value": theme}}}, nil)
			for name, page := range map[string]struct {
				path   string
				charts int
			}{
				"cluster": {"", 3}, "explore": {"explore?vertex=note:7&list=like:in", 0}, "jobs": {"jobs", 0}, "caches": {"caches", 0}, "heat": {"heat", 2},
			} {
				what := fmt.Sprintf("%s-%d-%s", name, width, theme)
				p.load(server.URL + "/console/" + page.path)
				var got look
				p.eval(lookScript, &got)
				if got.Charts != page.charts || got.Lines != page.charts || got.Background != background || got.Problem != "" || !strings.HasSuffix(got.Title, "Liana") {
					t.Errorf("%s: %+v", what, got)
				}
				if got.Wide || got.Small > 0 || got.Nameless > 0 {
					t.Errorf("%s is too wide, has small text or something without a name: %+v", what, got)
				}
				if pictures != "" {
					p.picture(filepath.Join(pictures, what+".png"))
				}
			}
		}
	}
	p.load(server.URL + "/console/heat")
	var told string
	p.eval(`(() => {
	  const map = document.querySelector("canvas");
	  map.focus();
	  for (const key of ["ArrowDown", "ArrowLeft"]) map.dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true }));
	  return document.querySelector("output").textContent;
	})()`, &told)
	if !strings.Contains(told, "slots 16 to 31 (shard 0): ") {
		t.Errorf("the cursor of the heat map tells %q", told)
	}
	// A page that looks again draws anew.
	p.load(server.URL + "/console/")
	var lines int
	p.eval(`look().then(() => document.querySelectorAll("canvas").length)`, &lines)
	if lines != 3 {
		t.Errorf("%d charts after the page has looked again", lines)
	}
	var notes int
	p.eval(`(async () => {
	  window.fetch = () => Promise.reject(new Error("planted"));
	  for (let i = 0; i < 3; i++) await look();
	  return document.getElementById("now").textContent.split("does not answer").length - 1;
	})()`, &notes)
	if notes != 1 {
		t.Errorf("a page that gets no answer says so %d times", notes)
	}
	for _, c := range b.complaints {
		t.Errorf("complaint: %s", c)
	}
}

// picture takes the whole page.
func (p *tab) picture(file string) {
	p.t.Helper()
	var shot struct{ Data []byte }
	p.call("Page.captureScreenshot", map[string]any{"captureBeyondViewport": true}, &shot)
	if err := os.WriteFile(file, shot.Data, 0o644); err != nil {
		p.t.Fatal(err)
	}
}
