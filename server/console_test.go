package server

import (
	"net/http"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/auth"
)

func TestConsolePageCountsAsOneRequest(t *testing.T) {
	r := newTestEnv(t, nil)
	key, secret := auth.GenerateKey(auth.Key{Name: "slow", Role: auth.Read, Rate: 1})
	k := newKeyring(t, r.Server)
	k.keys = append(k.keys, key)
	k.install(t, r.Server)
	get := func(path string) httpResponse {
		return doHTTP(t, r.Server, "GET", path, "", "Authorization", "Bearer "+secret)
	}

	// The limit allows one request at once. The page makes two calls, and its files must not count either.
	for _, path := range []string{"static/console.css", "explore?key=a", "static/console.js"} {
		if got := get("/console/" + path); got.code != http.StatusOK {
			t.Errorf("%s: got status %d, want 200", path, got.code)
		}
	}

	for range 100 {
		if got := get("/console/explore?key=a"); got.code == http.StatusTooManyRequests {
			if !strings.Contains(got.text, "1 requests per second") {
				t.Errorf("the page does not name the limit: %s", got.text)
			}
			return
		}
	}
	t.Error("the rate limit does not apply to pages")
}
