package spring

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"
)

// oldNote is the path of a note whose likes are moving from a table to Liana.
const oldNote = "/migrating/notes/900"

// change sends a request that has no result, and returns an error unless it succeeds.
func (u *user) change(method, path string) error {
	resp, body, err := u.send(method, path)
	if err == nil && resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: got %s: %s", method, path, resp.Status, body)
	}
	return err
}

// startInMode replaces the service with one that has a mode of docs/migration.md.
func (s *system) startInMode(t *testing.T, mode string) {
	// The service stops in order, as in a deployment. H2 may lose its last commits after repeated kills.
	if s.Running() {
		must(t, s.Cmd.Process.Signal(syscall.SIGTERM))
		<-s.Exited()
	}

	args := append(slices.Clone(s.args), "--likes.migration-mode="+mode, "--likes.copy-timeout=1m")
	s.service = startService(t, args...)
}

func (s *system) hasOldLike(t *testing.T, user int) bool {
	return strings.Contains(s.cluster.CLI(t, "edge", "list", "note:900", "like", "--in", "--limit", "100"),
		fmt.Sprintf("user:%d ", user))
}

func (s *system) testDualWrites(t *testing.T) {
	s.startInMode(t, "COPY")
	must(t, s.user("").change("PUT", oldNote))

	// Each user sends two likes and two unlikes at once.
	for id := 1; id <= 20; id++ {
		u := s.user(fmt.Sprint(id))
		var requests errgroup.Group
		for _, method := range []string{"PUT", "DELETE", "PUT", "DELETE"} {
			requests.Go(func() error { return u.change(method, oldNote+"/like") })
		}
		must(t, requests.Wait())

		poll.UntilSuccess(t, "Liana equals the table", func() error {
			return u.expect("GET", oldNote+"/like", fmt.Sprintf(`{"liked": %t}`, s.hasOldLike(t, id)))
		})
	}

	must(t, s.user("21").change("PUT", oldNote+"/like"))
	poll.Until(t, "the like is copied", func() bool { return s.hasOldLike(t, 21) })
	must(t, s.user("").change("DELETE", oldNote))
	poll.Until(t, "the deletion has cascaded", func() bool { return !s.hasOldLike(t, 21) })

	// A failure of Liana fails a request only once users read from it.
	const like = "/migrating/notes/901/like"
	must(t, s.user("").change("PUT", "/migrating/notes/901"))
	s.cluster.CLI(t, "vertex", "hide", "user:22", "--wait")
	must(t, s.user("22").change("PUT", like))

	s.startInMode(t, "BOTH")
	if s.user("22").change("PUT", like) == nil {
		t.Error("a like that Liana has rejected was acknowledged")
	}
	reader := s.user("23")
	must(t, reader.change("PUT", like))
	must(t, reader.expect("GET", like, `{"liked": true}`))
}
