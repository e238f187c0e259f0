package console_test

import (
	"context"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/fetch"
	"github.com/chromedp/chromedp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/console"
	"github.com/lianadb/liana/server/node"
)

// user operates a browser, and answers its password dialog.
type user struct {
	t       *testing.T
	ctx     context.Context
	answers chan string // the passwords for the next dialogs; without one, the user cancels
}

func startUser(t *testing.T) *user {
	u := &user{t, console.StartBrowser(t, "status of 401", "status of 403"), make(chan string, 8)}
	err := chromedp.Listen(u.ctx, func(event any) {
		// A listener must not block. The calls fail only if the page has been left.
		switch e := event.(type) {
		case *fetch.EventRequestPaused:
			go chromedp.Call(u.ctx, fetch.ContinueRequest, fetch.ContinueRequestParams{RequestID: e.RequestID})
		case *fetch.EventAuthRequired:
			go chromedp.Call(u.ctx, fetch.ContinueWithAuth,
				fetch.ContinueWithAuthParams{RequestID: e.RequestID, AuthChallengeResponse: u.answer()})
		}
	})
	if err == nil {
		_, err = chromedp.Call(u.ctx, fetch.Enable, fetch.EnableParams{HandleAuthRequests: new(true)})
	}
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func (u *user) answer() *fetch.AuthChallengeResponse {
	select {
	case password := <-u.answers:
		return &fetch.AuthChallengeResponse{
			Response: fetch.AuthChallengeResponseResponseProvideCredentials, Username: "me", Password: password,
		}
	default:
		return &fetch.AuthChallengeResponse{Response: fetch.AuthChallengeResponseResponseCancelAuth}
	}
}

func (u *user) eval(script string) string {
	u.t.Helper()
	result, err := chromedp.Run(u.ctx, chromedp.Evaluate[string](script, chromedp.EvalAwaitPromise))
	if err != nil {
		u.t.Fatal(err)
	}
	return result
}

// open loads a URL. The browser must ask for each of the passwords.
func (u *user) open(url string, passwords ...string) {
	u.t.Helper()
	for _, p := range passwords {
		u.answers <- p
	}
	if _, err := chromedp.Run(u.ctx, chromedp.Navigate(url)); err != nil {
		u.t.Fatal(err)
	}
	if n := len(u.answers); n > 0 {
		u.t.Fatalf("%s: the browser did not ask for %d of the passwords", url, n)
	}
}

// follow is like open, for the link with the given text.
func (u *user) follow(text string, passwords ...string) {
	u.t.Helper()
	u.open(u.eval(`[...document.links].find((a) => a.textContent === "`+text+`").href`), passwords...)
}

// sees checks the text of the page, and the name of the key in its header.
func (u *user) sees(key string, texts ...string) {
	u.t.Helper()
	page := u.eval(`document.body.innerText`)
	for _, text := range texts {
		if !strings.Contains(page, text) {
			u.t.Fatalf("the page lacks %q:\n%s", text, page)
		}
	}

	title := u.eval(`document.querySelector("#account a")?.title ?? ""`)
	if got, _, _ := strings.Cut(strings.TrimPrefix(title, "Signed in with the key "), " "); got != key {
		u.t.Fatalf("the header names the key %q, want %q", got, key)
	}
}

// keyAdmin manages the keys of a node.
type keyAdmin struct {
	t    *testing.T
	ctx  context.Context
	auth pb.AuthClient
}

// startNodeWithKeys returns the URL of the console of a node that has an admin key.
func startNodeWithKeys(t *testing.T) (string, *keyAdmin) {
	cfg := node.DefaultConfig()
	cfg.DataDir = t.TempDir()
	cfg.GRPCAddr, cfg.HTTPAddr, cfg.RESPAddr = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.Disk.ReserveBytes = 0 // Temporary file systems are often smaller than the default reserve.
	cfg.Host.Logger = node.NewLogger(cfg, t.Output())

	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	if err := n.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}

	conn, err := grpc.NewClient(n.Info().GRPCAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })

	admin := &keyAdmin{t, t.Context(), pb.NewAuthClient(conn)}
	secret := admin.create(&pb.CreateKeyRequest{Name: "admin", Role: "admin"}).GetSecret()
	admin.ctx = metadata.AppendToOutgoingContext(admin.ctx, "authorization", "Bearer "+secret)
	return "http://" + n.Info().HTTPAddr + "/console/", admin
}

func (a *keyAdmin) create(req *pb.CreateKeyRequest) *pb.CreateKeyResponse {
	a.t.Helper()
	key, err := a.auth.CreateKey(a.ctx, req)
	if err != nil {
		a.t.Fatal(err)
	}
	return key
}

func TestSignInWithBrowser(t *testing.T) {
	u := startUser(t)
	url, admin := startNodeWithKeys(t)
	likes := admin.create(&pb.CreateKeyRequest{Name: "likes", Role: "read", EdgeTypes: []string{"like"}})
	scraper := admin.create(&pb.CreateKeyRequest{Name: "scraper", Role: "metrics"})
	ann := admin.create(&pb.CreateKeyRequest{Name: "ann", Role: "read"})
	bob := admin.create(&pb.CreateKeyRequest{Name: "bob", Role: "read"})

	u.open(url)
	u.sees("", "Sign in again")

	// A key that cannot open the console gets the reason, and can be replaced.
	u.follow("Sign in again", "mistyped", likes.GetSecret())
	u.sees("likes", "cannot open the console", "limited to the edge types like")
	u.follow("Sign in with another key", scraper.GetSecret())
	u.sees("scraper", "cannot open the console", "has the role metrics")
	u.follow("Sign in with another key", ann.GetSecret())
	u.sees("ann", "Requests in the last minute", "Live")

	u.follow("Change key", bob.GetSecret())
	u.follow("Jobs")
	u.sees("bob", "Finished in the last 24 hours", "Live")

	// A refresh with a revoked key must not open the dialog, which would take this answer.
	if _, err := admin.auth.RevokeKey(admin.ctx, &pb.RevokeKeyRequest{Id: bob.GetKey().GetId()}); err != nil {
		t.Fatal(err)
	}
	u.answers <- ann.GetSecret()
	page := u.eval(console.RefreshScript + `.then(() => document.body.innerText)`)
	u.sees("", "Sign in again", "Paused")
	if strings.Contains(page, "Finished") || strings.Contains(page, "no longer responds") {
		t.Fatalf("with a revoked key, the page shows data or an outage:\n%s", page)
	}

	u.follow("Sign in again")
	u.sees("ann", "Finished in the last 24 hours", "Live")
}
