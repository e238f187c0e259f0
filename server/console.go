package server

import (
	"context"
	"net/http"

	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/console"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// consolePageKey marks the context of the calls that load a page of the console. The page has counted toward the rate
// limit of its key as one request. Its calls do not count again, because one page makes dozens of them at once.
type consolePageKey struct{}

func (s *Server) newConsole() http.Handler {
	pages := console.New(console.Config{
		Conn:  s.inproc,
		Admit: s.admitConsolePage,
		HasCache: func() bool {
			a := s.attached.Load()
			return a != nil && a.Cache != nil
		},
		LogError: func(err error) { s.log.Error("console request failed", "error", err) },
	}).Handler()

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pages.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), consolePageKey{}, true)))
	})
}

// admitConsolePage implements console.Config.Admit.
func (s *Server) admitConsolePage(r *http.Request) (key string, _ error) {
	caller, err := s.admitPage(r, auth.Read)
	if caller != nil && caller.HasKey() {
		key = caller.String()
	}
	if err != nil {
		v := rpcerr.Classify(err)
		return key, status.Error(v.Code, v.Message)
	}
	return key, nil
}
