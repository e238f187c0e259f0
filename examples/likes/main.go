// Likes is the example of a like service in clients/go/README.md. Start Liana with "make run", then:
//
//	go run ./examples/likes
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/lianadb/liana/clients/go/client"
)

func main() { log.Fatal(run()) }

func run() error {
	addrs := flag.String("liana", "127.0.0.1:7400", "comma-separated addresses of the Liana nodes")
	listen := flag.String("listen", "127.0.0.1:8080", "address to serve HTTP on")
	dailyLimit := flag.Int64("daily-limit", 100, "maximum number of new likes per user per day")
	timeout := flag.Duration("timeout", 5*time.Second, "time limit of a request")
	flag.Parse()

	c, err := client.New(client.Config{Addrs: strings.Split(*addrs, ",")})
	if err != nil {
		return err
	}
	defer c.Close()

	l, err := net.Listen("tcp", *listen)
	if err != nil {
		return err
	}
	fmt.Printf("listening on http://%s\n", l.Addr())
	server := http.Server{
		Handler:           http.TimeoutHandler(routes(c, *dailyLimit), *timeout, "the request timed out\n"),
		ReadHeaderTimeout: *timeout,
	}
	return server.Serve(l)
}

// A handler serves a request of the user me, and returns a value to send as JSON.
type handler func(r *http.Request, s *client.Session, me client.Vertex) (any, error)

func handle(c *client.Client, h handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		user := r.Header.Get("X-User") // Replace this with your authentication.
		if user == "" {
			http.Error(w, "the X-User header is missing", http.StatusUnauthorized)
			return
		}

		switch result, err := h(r, c.HTTPSession(w, r), client.V("user", user)); {
		case err == nil, errors.Is(err, client.ErrInversePending): // The write is durable.
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(result)
		case errors.Is(err, client.ErrQuotaExceeded):
			http.Error(w, "you have reached your daily limit", http.StatusTooManyRequests)
		case errors.Is(err, client.ErrVertexInactive):
			http.Error(w, "the note or user was removed", http.StatusGone)
		case errors.Is(err, client.ErrInvalid):
			http.Error(w, err.Error(), http.StatusBadRequest)
		default:
			log.Printf("%s: %v", r.Pattern, err)
			http.Error(w, "the service is unavailable", http.StatusServiceUnavailable)
		}
	}
}
