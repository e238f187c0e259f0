package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/lianatest"
)

func newService(t *testing.T, dailyLimit int64) http.Handler {
	c, err := client.New(client.Config{Addrs: []string{lianatest.Start(t).Addr}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return routes(c, dailyLimit)
}

func send(service http.Handler, user, method, path string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, nil)
	r.Header.Set("X-User", user)
	service.ServeHTTP(w, r)
	return w
}

func readFile(t *testing.T, name string) string {
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

const guide = "../../clients/go/README.md"

// TestDocumentedRequests sends the requests in the guide and expects the documented responses.
func TestDocumentedRequests(t *testing.T) {
	const day = 24 * time.Hour
	if left := time.Until(time.Now().Truncate(day).Add(day)); left < time.Minute {
		time.Sleep(left) // The daily limit must not reset during the test.
	}
	service := newService(t, 2)
	call := regexp.MustCompile(`(?m)^call (\w+) (\w+) '?([^' \n]+)'?\s+# → (.*)$`)
	steps := call.FindAllStringSubmatch(readFile(t, guide), -1)
	if len(steps) < 12 {
		t.Fatalf("found %d requests, want at least 12", len(steps))
	}
	for _, step := range steps {
		user, method, path, want := step[1], step[2], step[3], step[4]+"\n"
		w := send(service, user, method, path)
		// An author's total is updated asynchronously.
		for start := time.Now(); strings.HasPrefix(path, "/authors/") && w.Body.String() != want &&
			time.Since(start) < time.Minute; {
			time.Sleep(10 * time.Millisecond)
			w = send(service, user, method, path)
		}
		if w.Body.String() != want {
			t.Errorf("%s\ngot %s", step[0], w.Body)
		}
		if method != "GET" && w.Code == http.StatusOK && len(w.Result().Cookies()) != 1 {
			t.Errorf("%s %s did not set the session cookie", method, path)
		}
	}
}

func TestPagesAndErrors(t *testing.T) {
	service := newService(t, 100)
	for i := range 21 {
		send(service, "1", "PUT", fmt.Sprintf("/notes/%d/like", i))
	}
	next := regexp.MustCompile(`"next":"(.*?)"`).FindStringSubmatch(send(service, "1", "GET",
		"/me/likes").Body.String())[1]
	for _, test := range []struct {
		user, path string
		code       int
		body       string
	}{
		{"1", "/me/likes?page=" + next, 200, `{"next":"","notes":["0"]}`},
		{"1", "/feed", 200, "[]"},
		{"1", "/feed?note=x", 400, "vertices.ids[0]"},
		{"1", "/me/likes?page=x", 400, "page_token"},
		{"", "/feed", 401, "X-User"},
	} {
		w := send(service, test.user, "GET", test.path)
		if w.Code != test.code || !strings.Contains(w.Body.String(), test.body) {
			t.Errorf("%s: got %d %s, want %d %s", test.path, w.Code, w.Body, test.code, test.body)
		}
	}
}

func TestGuideQuotesTheCode(t *testing.T) {
	handlers := readFile(t, "handlers.go")
	if n := strings.Count(handlers, "\n"); n >= 100 {
		t.Errorf("handlers.go has %d lines, but an example should have fewer than 100", n)
	}
	code := handlers + readFile(t, "main.go") + readFile(t, "handlers_test.go")
	for _, block := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(readFile(t, guide), -1) {
		for part := range strings.SplitSeq(block[1], "\n\n") {
			if !strings.Contains(code, part) {
				t.Errorf("this part of the guide is not in the code:\n%s", part)
			}
		}
	}
}
