package console

import (
	"net/http"
	"net/url"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Challenge is the WWW-Authenticate header that makes a browser ask for an API key.
const Challenge = `Basic realm="Enter a Liana API key as the password"`

// refreshHeader marks the requests of console.js. They get no Challenge, because the browser would hold the response
// back until the user has answered, and the old data would stay on the screen.
const refreshHeader = "Liana-Refresh"

const changeKeyPath = "/console/change-key"

// changeKeyLink returns the URL at which the browser forgets the given key and asks for another one.
func changeKeyLink(key string) string {
	return changeKeyPath + "?" + url.Values{"from": {key}}.Encode()
}

// serveChangeKey rejects the key that the URL names, because a browser forgets a password only if the server rejects
// it. Any other valid key is sent on to the front page.
func (c *Console) serveChangeKey(pages []page) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		key, err := c.cfg.Admit(r)
		switch {
		case key == "" && err != nil:
		case key != "" && key == r.URL.Query().Get("from"):
			err = status.Errorf(codes.Unauthenticated, "you have signed out of the key %s", key)
		default:
			w.Header().Set("Cache-Control", "no-store")
			http.Redirect(w, r, frontPath, http.StatusSeeOther)
			return
		}

		c.render(w, r, layoutData{page: pages[0], Pages: pages, SignIn: frontPath}, err)
	})
}
